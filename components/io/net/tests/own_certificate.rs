//! What a process finds out about its own certificate: at its start, and at a renewal.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use net::{CertificateFiles, Security};
use observe::{Registry, closure_logger};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, IsCa, date_time_ymd};
use tempfile::TempDir;
use testkit::wait::eventually;

use crate::certificates::{Authority, open};

const ADDRESS: &str = "127.0.0.1:20160";

/// Made by OpenSSL 3.0 with `openssl x509 -req` and no extensions.
const VERSION_1: &str = include_str!("version-1.pem");

fn as_server(files: &CertificateFiles) -> Result<Security, String> {
    Security::open(files.clone(), None)
        .and_then(|security| security.for_server(ADDRESS))
        .map_err(|error| error.to_string())
}

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn valid(params: &mut CertificateParams, from: u64, to: u64) {
    params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(from);
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(to);
}

/// A server's security, and a count of the lines in its log that have some words.
fn logging(files: &CertificateFiles) -> (Security, impl Fn(&str) -> usize + use<>) {
    let lines = Arc::new(Mutex::new(Vec::<String>::new()));
    let logged = Arc::clone(&lines);
    let logger = closure_logger(slog::Level::Info, move |_, line| logged.lock().unwrap().push(line.to_owned()));
    let security = Security::open(files.clone(), logger).unwrap().for_server(ADDRESS).unwrap();
    (security, move |words: &str| lines.lock().unwrap().iter().filter(|line| line.contains(words)).count())
}

#[test]
fn a_certificate_that_others_would_refuse_is_refused_with_the_reason() {
    let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
    let other = CertificateParams::new(vec!["other.test".to_owned()]).unwrap().subject_alt_names;
    let good = authority.issue(dir.path(), "good", |params| params.extended_key_usages = vec![ServerAuth, ClientAuth]);
    as_server(&good).unwrap();
    let old = CertificateFiles { cert: dir.path().join("old.cert.pem"), ..good.clone() };
    std::fs::write(&old.cert, VERSION_1).unwrap();
    let foreign = CertificateFiles { ca: good.ca, ..Authority::new("theirs").issue(dir.path(), "foreign", |_| {}) };
    let issue = |name, change: &dyn Fn(&mut CertificateParams)| authority.issue(dir.path(), name, change);
    for (files, reason, serves_a_client) in [
        (issue("server", &|params| params.extended_key_usages = vec![ServerAuth]), "lacks clientAuth", false),
        (issue("client", &|params| params.extended_key_usages = vec![ClientAuth]), "lacks serverAuth", true),
        (issue("other", &|params| params.subject_alt_names = other.clone()), "does not name 127.0.0.1", true),
        (issue("nameless", &|params| params.subject_alt_names.clear()), "its subjectAltName has: none", true),
        (issue("ca", &|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)), "(CA:TRUE)", false),
        (old, "is of X.509 version 1", false),
        (foreign, "is of no authority in", true),
    ] {
        let told = as_server(&files).unwrap_err();
        assert!(told.contains(".cert.pem: the certificate ") && told.contains(reason), "{told}");
        assert_eq!(Security::open(files, None).is_ok(), serves_a_client, "{told}");
    }
}

#[tokio::test]
async fn a_renewal_that_others_would_refuse_is_not_taken() {
    let (dir, authority, end) = (TempDir::new().unwrap(), Authority::new("ours"), now() + 1_000);
    let (security, count) = logging(&authority.issue(dir.path(), "server", |params| valid(params, 0, end)));
    authority.issue(dir.path(), "server", |params| params.subject_alt_names.clear());
    eventually("the renewal is refused", || {
        assert_eq!(security.expires_at(), Some(end));
        count("the last ones stay") > 0
    })
    .await;
    assert_eq!(count("renew the certificate"), 1);
}

#[tokio::test]
async fn a_renewal_that_came_too_early_is_taken_when_its_time_has_come() {
    let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
    let (security, count) = logging(&authority.issue(dir.path(), "server", |_| {}));
    let (begin, end) = (now() + 4, now() + 10_000_000);
    authority.issue(dir.path(), "server", |params| valid(params, begin, end));
    eventually("the renewal is taken", || security.expires_at() == Some(end)).await;
    assert!(now() >= begin);
    assert!(count("the last ones stay") <= 1, "one state of the files is one line in the log");
    assert_eq!(count("renew the certificate"), 0);
}

#[test]
fn the_metric_shows_the_first_end_up_to_the_authority() {
    let (dir, authority, registry) = (TempDir::new().unwrap(), Authority::new("ours"), Registry::new());
    let shown = |security: Security| {
        security.show_in(&registry, None);
        let text = registry.gather_text();
        let mut values =
            text.lines().filter_map(|line| line.strip_prefix("raftyard_certificate_expiry_timestamp_seconds "));
        values.next().unwrap().parse::<f64>().unwrap()
    };
    assert_eq!(shown(Security::plain()), f64::INFINITY);
    assert_eq!(shown(open(&authority.issue(dir.path(), "a", |params| valid(params, 0, 9_000_000_000)))), 9e9);
    let outlives = authority.issue(dir.path(), "b", |params| params.not_after = date_time_ymd(9000, 1, 1));
    assert_eq!(shown(open(&outlives)), CertificateParams::default().not_after.unix_timestamp() as f64);
}
