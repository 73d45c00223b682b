#![allow(clippy::unwrap_used)]

use std::fs;
use std::os::unix::fs::PermissionsExt;

use clap::Parser;
use net::{CertificateFiles, Security};
use types::seed::Seed;

use super::*;

#[derive(Parser)]
struct Flags {
    #[command(flatten)]
    args: CertArgs,
}

fn now() -> u64 {
    SystemWallClock.unix_ms() / 1000
}

fn cert(home: &Path, now: u64, words: &[&str]) -> Result<String, String> {
    let flags = Flags::try_parse_from([&["cert", "--certs-dir", home.to_str().unwrap()], words].concat());
    make(&flags.map_err(|error| error.to_string())?.args, now).map_err(|error| error.to_string())
}

/// The certificate in `directory`, judged by the authority in `home`.
fn open(home: &Path, directory: &Path, holder: Holder) -> Security {
    let [_, cert, key] = holder.paths(directory);
    Security::open(CertificateFiles { ca: home.join("ca.pem"), cert, key, allowed_names: Vec::new() }, None).unwrap()
}

fn contents(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut paths: Vec<PathBuf> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), fs::read(path).unwrap_or_default())).collect()
}

#[test]
fn later_certificates_come_from_the_same_authority_and_end_before_it() {
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().join("new/certs");
    let now = now();
    cert(&home, now, &["create", "10.0.0.1:20160,DB1.example.com", "*.pods.local"]).unwrap();
    let first = open(&home, &home, Holder::Server);
    let key = rcgen::KeyPair::from_pem(&fs::read_to_string(&Holder::Server.paths(&home)[2]).unwrap()).unwrap();
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256, "some clients take no other curve");
    for address in ["10.0.0.1:1", "db1.example.com:1", "a.pods.local:1", "localhost:1", "127.0.0.1:1", "[::1]:1"] {
        first.for_server(address).unwrap();
    }
    assert!(first.for_server("10.0.0.4:1").is_err());
    assert!(open(&home, &home, Holder::Client).for_server("localhost:1").is_err(), "a client is no server");
    assert_eq!(first.expires_at(), Some(now + 730 * DAY_SECONDS));

    let said = cert(&home, now + 3600, &["server", "fourth", "10.0.0.4", "--days", "3650"]).unwrap();
    let fourth = open(&home, &home.join("fourth"), Holder::Server).for_server("10.0.0.4:1").unwrap();
    let end = now + LIFE_DAYS * DAY_SECONDS;
    assert_eq!(fourth.expires_at(), Some(end));
    assert!(said.contains(&observe::day(std::time::Duration::from_secs(end))), "{said}");
    assert_eq!(contents(&home.join("fourth")).len(), 3, "the key of the authority stays at home");
    assert!(cert(&home, end, &["client", "late"]).unwrap_err().contains("has expired"));
    for key in ["ca-key.pem", "server-key.pem", "client-key.pem", "fourth/server-key.pem"] {
        assert_eq!(fs::metadata(home.join(key)).unwrap().permissions().mode() & 0o777, 0o600, "{key}");
    }
}

#[test]
fn a_refused_command_changes_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let [home, other] = ["certs", "other"].map(|name| directory.path().join(name));
    assert!(cert(&home, now(), &["client", "app"]).unwrap_err().contains("raftyard cert create"));
    fs::create_dir(&home).unwrap();
    for place in [&home, &other] {
        cert(place, now(), &["create"]).unwrap();
    }
    cert(&home, now(), &["client", "app"]).unwrap();
    let all = || [directory.path(), &home, &home.join("app")].map(contents);
    let before = all();
    for words in [&["create"][..], &["client", "app", "--read-only"], &["server", "app", "a"]] {
        assert!(cert(&home, now(), words).unwrap_err().contains("never overwritten"), "{words:?}");
    }
    for name in ["ca.pem", "../app", ".", "", &"x".repeat(46)] {
        assert!(cert(&home, now(), &["client", name]).is_err(), "{name}");
    }
    assert_eq!(all(), before);

    fs::copy(other.join("ca.pem"), home.join("ca.pem")).unwrap();
    assert!(cert(&home, now(), &["client", "next"]).unwrap_err().contains("was not made by"));
}

#[test]
fn an_empty_directory_name_means_the_default_and_a_dot_is_refused() {
    let flags = Flags::try_parse_from(["cert", "--certs-dir", "", "create"]).unwrap();
    assert_eq!(flags.args.certs_dir, Path::new("certs"));
    assert!(cert(Path::new("."), now(), &["create"]).unwrap_err().contains("choose another name"));
}

#[test]
fn hosts_without_sense_are_refused() {
    for text in
        ["", "0.0.0.0:20160", "[::]:1", "https://a", "a b", "10.0.0", "10.0.0.256", "*", "*.com", "a..b", "bücher.de"]
    {
        assert!(names::host(text).is_err(), "{text}");
    }
    for (text, host) in [("::1", "::1"), ("[fe80::1]:20160", "fe80::1"), ("[fe80::1]", "fe80::1"), ("a_1:7", "a_1")] {
        assert_eq!(names::host(text).as_deref(), Ok(host));
    }
}

#[test]
fn each_accepted_host_is_one_that_tls_takes() {
    const PARTS: [&str; 12] = ["a", "Z", "7", "10.0.0.1", ".", ".", "-", "_", ":80", "[", "]", "::1"];
    let text = |round: u64| -> String {
        (0..=round % 4).map(|place| PARTS[Seed(1).hash(&[round, place]) as usize % PARTS.len()]).collect()
    };
    let texts: Vec<String> = (0..400).map(text).collect();
    let hosts: std::collections::BTreeSet<String> = texts.iter().filter_map(|text| names::host(text).ok()).collect();
    assert!(hosts.len() > 10, "{hosts:?}");
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path().join("certs");
    cert(&home, now(), &["create", &Vec::from_iter(hosts.clone()).join(",")]).unwrap();
    let security = open(&home, &home, Holder::Server);
    for host in hosts {
        let address = if host.contains(':') { format!("[{host}]:1") } else { format!("{host}:1") };
        security.for_server(&address).unwrap();
    }
}

#[test]
fn a_renewed_certificate_keeps_the_name_of_its_user() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().join("certs");
    cert(&home, now(), &["create"]).unwrap();
    cert(&home, now(), &["client", "shop"]).unwrap();
    assert!(cert(&home, now(), &["client", "shop"]).unwrap_err().contains("--out"));
    cert(&home, now(), &["client", "shop", "--out", "renewed"]).unwrap();
    assert_eq!(open(&home, &home.join("renewed"), Holder::Client).name().as_deref(), Some("shop"));
}
