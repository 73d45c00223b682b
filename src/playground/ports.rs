//! Where the processes of the playground listen: at ports that are easy to remember where those are free, else
//! anywhere.

use server::NodeError;
use server::config::Config;

/// An address at any free port.
pub const ANY: &str = "127.0.0.1:0";

/// The coordinator's address for clients and stores.
pub const COORDINATOR: &str = "127.0.0.1:2379";

/// The coordinator's address for status requests.
pub const COORDINATOR_STATUS: &str = "127.0.0.1:2381";

/// The default address of a server, which the examples for clients name.
pub const SERVER: &str = "127.0.0.1:20160";

/// The etcd port of the first store, which those examples name too.
pub const ETCD: &str = "127.0.0.1:2479";

/// The address of a store for clients and other stores; stores are counted from 1.
pub fn store(number: usize) -> String {
    format!("127.0.0.1:{}", 20160 + number)
}

/// The address of a store for status requests.
pub fn store_status(number: usize) -> String {
    format!("127.0.0.1:{}", 20180 + number)
}

/// The etcd port of a store, if that of the first store is `first`. Any other text stays, so that the store's check
/// names it.
pub fn etcd(first: &str, number: usize) -> String {
    match first.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse::<u16>().ok()?))) {
        Some((host, port @ 1..)) => format!("{host}:{}", usize::from(port) + number - 1),
        _ => first.to_owned(),
    }
}

/// Those of the usual addresses of a coordinator and `stores` stores that are not among the `actual` ones, because
/// others use them.
pub fn in_use_by_others(stores: usize, actual: &[&str]) -> Vec<String> {
    let usual = [COORDINATOR, COORDINATOR_STATUS].map(str::to_owned).into_iter();
    let usual = usual.chain((1..=stores).flat_map(|number| [store(number), store_status(number)]));
    usual.filter(|address| !actual.contains(&address.as_str())).collect()
}

/// Starts a process; whichever of its addresses is taken is replaced by one at any free port.
///
/// # Errors
/// Those of `start`.
pub fn start_at_free_ports<T>(
    config: &mut Config,
    may_move_etcd: bool,
    mut start: impl FnMut(&Config) -> Result<T, NodeError>,
) -> Result<T, NodeError> {
    loop {
        let result = start(config);
        let Err(NodeError::Listen { address: taken, .. }) = &result else { return result };
        // An etcd port of the user's own choice stays.
        if may_move_etcd && config.etcd.addr == *taken && taken != ANY {
            ANY.clone_into(&mut config.etcd.addr);
            continue;
        }
        let Config { server, coordinator, .. } = config;
        let addresses =
            [&mut server.addr, &mut server.status_addr, &mut coordinator.addr, &mut coordinator.status_addr];
        // The error stays when the address is at any port already.
        let Some(address) = addresses.into_iter().find(|address| **address == *taken && *address != ANY) else {
            return result;
        };
        ANY.clone_into(address);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io;

    use super::*;

    fn taken(address: &str) -> NodeError {
        NodeError::Listen { address: address.to_owned(), source: io::ErrorKind::AddrInUse.into() }
    }

    #[test]
    fn only_addresses_that_are_taken_are_replaced() {
        let mut config = Config::default();
        config.server.addr = store(1);
        config.server.status_addr = store_status(1);
        let started = start_at_free_ports(&mut config, false, |config| match config.server.status_addr.as_str() {
            ANY => Ok(config.server.addr.clone()),
            address => Err(taken(address)),
        });
        assert_eq!(started.unwrap(), store(1));
        assert_eq!(config.server.status_addr, ANY);
    }

    #[test]
    fn an_etcd_port_of_the_users_choice_stays() {
        for may_move in [true, false] {
            let mut config = Config::default();
            config.etcd.addr = etcd(ETCD, 2);
            let start = |config: &Config| if config.etcd.addr == ANY { Ok(()) } else { Err(taken(&config.etcd.addr)) };
            assert_eq!(start_at_free_ports(&mut config, may_move, start).is_ok(), may_move);
        }
    }

    #[test]
    fn the_manual_names_the_usual_ports() {
        let page = include_str!("../../docs/clients.md");
        let usual = page.matches(SERVER).count() + page.matches(ETCD).count();
        assert_eq!(usual, page.matches("127.0.0.1:").count());
    }

    #[test]
    fn what_others_use_is_told() {
        let one = store(1);
        let status = store_status(1);
        assert!(in_use_by_others(1, &[COORDINATOR, COORDINATOR_STATUS, &one, &status]).is_empty());
        let moved = in_use_by_others(1, &["127.0.0.1:40000", COORDINATOR_STATUS, "127.0.0.1:40001", &status]);
        assert_eq!(moved, [COORDINATOR.to_owned(), one]);
    }

    #[test]
    fn a_machine_without_any_free_port_is_an_error() {
        let mut tries = 0;
        let result = start_at_free_ports(&mut Config::default(), false, |config| {
            tries += 1;
            Err::<(), _>(taken(&config.server.addr))
        });
        assert!(result.is_err());
        assert_eq!(tries, 2, "once at the port asked for, once at any");
    }
}
