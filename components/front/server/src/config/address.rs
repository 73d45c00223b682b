//! Addresses in a configuration: where a process listens, and where others reach it.

use std::net::IpAddr;

use super::ConfigError;

/// Where others reach a process that listens at `own`.
pub(crate) fn advertised<'a>(own: &'a str, advertised: &'a str) -> &'a str {
    if advertised.is_empty() { own } else { advertised }
}

/// Where others reach the status of a process that has its status at `own` and is reached at `main`.
pub(crate) fn advertised_status(own: &str, advertised: &str, main: &str) -> String {
    match (own.rsplit_once(':'), main.rsplit_once(':')) {
        (Some((host, port)), Some((reached, _))) if advertised.is_empty() && is_everywhere(host) => {
            format!("{reached}:{port}")
        }
        _ => self::advertised(own, advertised).to_owned(),
    }
}

/// Checks the four addresses of a process: where it listens, where others reach it, and both for its status.
pub(crate) fn check(section: &str, addresses: [&str; 4]) -> Result<(), ConfigError> {
    for (key, value) in ["addr", "advertise-addr", "status-addr", "advertise-status-addr"].into_iter().zip(addresses) {
        let (host, _) = parts(value).ok_or_else(|| malformed(&format!("{section}.{key}"), value))?;
        if key.starts_with("advertise") && is_everywhere(host) {
            let problem = format!("must be set: others cannot connect to {value}; give this machine's address or name");
            return Err(ConfigError::value(format!("{section}.{key}"), problem));
        }
    }
    let [own, _, status, _] = addresses;
    if own == status && !own.ends_with(":0") {
        let problem = format!("is {status:?}, which is {section}.addr as well: give another port");
        return Err(ConfigError::value(format!("{section}.status-addr"), problem));
    }
    Ok(())
}

/// Checks addresses of others.
pub(crate) fn check_endpoints(key: &str, endpoints: &[String]) -> Result<(), ConfigError> {
    if endpoints.is_empty() {
        return Err(ConfigError::value(key, "is empty, must have one host:port at least"));
    }
    let wrong = endpoints.iter().find(|endpoint| parts(endpoint).is_none());
    wrong.map_or(Ok(()), |wrong| Err(malformed(key, wrong)))
}

/// Host and port.
fn parts(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let is_bracketed = host.starts_with('[') && host.ends_with(']');
    let is_fine = !host.is_empty() && !host.contains('/') && (is_bracketed || !host.contains(':'));
    Some((host, port.parse().ok()?)).filter(|_| is_fine)
}

fn malformed(key: &str, value: &str) -> ConfigError {
    let problem = match value.rsplit_once(':') {
        Some((host, port)) if host.parse::<std::net::Ipv6Addr>().is_ok() => {
            format!("is {value:?}, must be [{host}]:{port}")
        }
        _ => format!("is {value:?}, must be host:port without a scheme"),
    };
    ConfigError::value(key, problem)
}

/// Whether a host stands for every address of the machine. A connection to such a host reaches the own machine.
fn is_everywhere(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.parse::<IpAddr>().is_ok_and(|host| host.is_unspecified())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn checked(own: &str, advertise: &str, status: &str, advertise_status: &str) -> Result<String, String> {
        let main = advertised(own, advertise);
        let side = advertised_status(status, advertise_status, main);
        check("server", [own, main, status, &side])
            .map(|()| format!("{main} {side}"))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_process_is_reached_where_it_listens_or_where_it_says() {
        for (given, expected) in [
            (["a:1", "", "a:2", ""], "a:1 a:2"),
            (["0.0.0.0:1", "b:1", "0.0.0.0:2", ""], "b:1 b:2"),
            (["0.0.0.0:1", "b:1", "0.0.0.0:2", "c:3"], "b:1 c:3"),
            (["[::]:1", "[fe80::1]:1", "[::]:2", ""], "[fe80::1]:1 [fe80::1]:2"),
            (["127.0.0.1:0", "", "127.0.0.1:0", ""], "127.0.0.1:0 127.0.0.1:0"),
        ] {
            let [own, advertise, status, advertise_status] = given;
            assert_eq!(checked(own, advertise, status, advertise_status).unwrap(), expected, "{given:?}");
        }
    }

    #[test]
    fn unreachable_addresses_are_refused() {
        let everywhere = checked("a:1", "", "a:2", "0.0.0.0:2").unwrap_err();
        assert!(everywhere.contains("server.advertise-status-addr"), "{everywhere}");
        for (own, advertise, status, named) in [
            ("0.0.0.0:1", "", "a:2", "server.advertise-addr"),
            ("[::]:1", "", "a:2", "server.advertise-addr"),
            ("a:1", "0.0.0.0:1", "a:2", "server.advertise-addr"),
            ("::1:20160", "", "a:2", "[::1]:20160"),
            ("http://a:1", "", "a:2", "server.addr"),
            ("a", "", "a:2", "server.addr"),
            ("a:99999", "", "a:2", "server.addr"),
            (":1", "", "a:2", "server.addr"),
            ("a:1", "", "a:1", "server.status-addr"),
        ] {
            let error = checked(own, advertise, status, "").unwrap_err();
            assert!(error.contains(named), "{own} {advertise} {status}: {error}");
        }
        assert!(check_endpoints("pd", &[]).is_err());
        assert!(check_endpoints("pd", &["a:1".to_owned(), "b".to_owned()]).is_err());
        assert!(check_endpoints("pd", &["a:1".to_owned()]).is_ok());
    }
}
