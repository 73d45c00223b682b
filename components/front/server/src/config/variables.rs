//! The variables of the environment that are no settings, and warnings about variables that are nearly right.

use super::{ENVIRONMENT_PREFIX, defaults};

/// A directory of `raftyard cert`.
pub const CERTS_DIR: &str = "RAFTYARD_CERTS_DIR";
/// The file of the trusted authorities.
pub const CA_PATH: &str = "RAFTYARD_CA_PATH";
/// The file of the certificate.
pub const CERT_PATH: &str = "RAFTYARD_CERT_PATH";
/// The file of its key.
pub const KEY_PATH: &str = "RAFTYARD_KEY_PATH";

const PROGRAM: &str = "RAFTYARD";

/// Each variable, with the spellings that people guess: without the program's name, and without underscores.
const SPELLINGS: [(&str, &[&str]); 5] = [
    (CERTS_DIR, &["CERTSDIR", "CERTS", "TLSDIR"]),
    (CA_PATH, &["CAPATH", "SECURITYCAPATH", "TLSCAPATH", "CA", "CAFILE", "CACERT"]),
    (CERT_PATH, &["CERTPATH", "SECURITYCERTPATH", "TLSCERTPATH", "CERT", "CERTFILE"]),
    (KEY_PATH, &["KEYPATH", "SECURITYKEYPATH", "TLSKEYPATH"]),
    ("RAFTYARD_PD", &["PD", "ENDPOINTS"]),
];

/// A sentence for each of the variables that has no effect, and is nearly the name of one that has. `has_settings` says
/// whether the command reads `RAFTYARD__SECTION__KEY`.
///
/// Other names get no warning: Kubernetes sets `RAFTYARD_SERVICE_HOST` and the like, and scripts have variables of
/// their own.
pub fn warnings<'a>(names: impl IntoIterator<Item = &'a str>, has_settings: bool) -> Vec<String> {
    let is_read =
        |name: &str| name.starts_with(ENVIRONMENT_PREFIX) || SPELLINGS.iter().any(|(right, _)| name == *right);
    let warning = |name: &str| {
        let right = meant(name, has_settings)?;
        Some(format!("the variable {} has no effect: did you mean {right}?", name.escape_debug()))
    };
    names.into_iter().filter(|name| !is_read(name)).filter_map(warning).collect()
}

fn meant(name: &str, has_settings: bool) -> Option<String> {
    let given = squeezed(name);
    // Nearly all variables end here, before the list of the settings is made.
    if strsim::damerau_levenshtein(&given[..given.len().min(PROGRAM.len())], PROGRAM) > 2 {
        return None;
    }
    let own = SPELLINGS
        .iter()
        .flat_map(|(right, spellings)| spellings.iter().map(|spelling| ((*spelling).to_owned(), (*right).to_owned())));
    let settings = if has_settings { settings() } else { Vec::new() };
    let near = own.chain(settings).filter_map(|(spelling, right)| {
        let errors = strsim::damerau_levenshtein(&given, &format!("{PROGRAM}{spelling}"));
        // In a short name, one other letter makes another word.
        (errors <= (spelling.len() / 5).min(2)).then_some((errors, right))
    });
    near.min_by_key(|(errors, _)| *errors).map(|(_, right)| right)
}

/// The spellings of all settings, each with its variable. The keys of `[server]` are flags too, so people leave that
/// section out.
fn settings() -> Vec<(String, String)> {
    let mut spellings = Vec::new();
    for (section, keys) in &defaults() {
        for key in keys.as_table().into_iter().flat_map(toml::Table::keys) {
            let right = format!("{ENVIRONMENT_PREFIX}{section}__{key}").replace('-', "_").to_uppercase();
            spellings.extend((section == "server").then(|| (squeezed(key), right.clone())));
            spellings.push((squeezed(&format!("{section}{key}")), right));
        }
    }
    spellings
}

/// Only the letters and digits of ASCII, in capitals.
fn squeezed(name: &str) -> String {
    name.chars().filter(char::is_ascii_alphanumeric).map(|letter| letter.to_ascii_uppercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_is_nearly_right_gets_the_right_one() {
        for (name, right) in [
            ("RAFTYARD_SECURITY_CA_PATH", CA_PATH),
            ("RAFTYARD_CAPATH", CA_PATH),
            ("RAFTYRAD_CERT_PATH", CERT_PATH),
            ("RAFTYARD_KEY_PTAH", KEY_PATH),
            ("RAFTYARD_CERT_DIR", CERTS_DIR),
            ("raftyard_pd", "RAFTYARD_PD"),
            ("RAFTYARD_LOG_LEVEL", "RAFTYARD__LOG__LEVEL"),
            ("RAFTYARD_SERVER__ADDR", "RAFTYARD__SERVER__ADDR"),
            ("RAFTYARD_DATA_DIR", "RAFTYARD__SERVER__DATA_DIR"),
        ] {
            assert_eq!(warnings([name], true), [format!("the variable {name} has no effect: did you mean {right}?")]);
        }
        assert!(warnings(["RAFTYARD_LOG_LEVEL"], false).is_empty());
    }

    #[test]
    fn right_names_and_those_of_others_get_no_warning() {
        let mut names = Vec::from_iter(
            [
                CA_PATH,
                CERTS_DIR,
                "RAFTYARD__SECURITY__CA_PATH",
                "RAFTYARD",
                "RAFTYARD_PID",
                "RAFTYARD_VERSION",
                "PATH",
                "Ü",
                "",
            ]
            .map(str::to_owned),
        );
        for service in ["RAFTYARD", "RAFTYARD_PD", "RAFTYARD_ETCD", "RAFTYARD_STATUS", "RAFTYARD_SERVER", "RAFTYARD_0"]
        {
            for ending in
                ["SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_GRPC", "PORT", "PORT_20160_TCP", "PORT_80_TCP_ADDR"]
            {
                names.push(format!("{service}_{ending}"));
            }
        }
        assert_eq!(warnings(names.iter().map(String::as_str), true), Vec::<String>::new());
    }
}
