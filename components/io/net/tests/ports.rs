//! Ports as strangers and friends find them: over real sockets, with certificates of all kinds.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use net::{Bounds, CertificateFiles, Connection, DialError, Port, Protocol, Security, connect};
use observe::{ConnectionMetrics, discard_logger};
use rcgen::{CertificateParams, date_time_ymd};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tempfile::TempDir;
use testkit::wait::{eventually, eventually_within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::certificates::{Authority, open};

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(30);

struct Served {
    address: String,
    metrics: ConnectionMetrics,
}

/// A port that gives back what it is told.
async fn echo(bounds: Bounds, security: Security) -> Served {
    serve(bounds, security, |port| port).await
}

async fn serve(bounds: Bounds, security: Security, change: impl FnOnce(Port) -> Port) -> Served {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, metrics) = (listener.local_addr().unwrap().to_string(), ConnectionMetrics::default());
    let mut port = change(Port::new(listener, bounds, security, metrics.clone(), discard_logger()));
    tokio::spawn(async move {
        loop {
            let (connection, _) = port.next().await;
            tokio::spawn(give_back(connection));
        }
    });
    Served { address, metrics }
}

async fn give_back(connection: Connection) {
    let (mut from, mut to) = tokio::io::split(connection);
    let _ends_with_the_client = tokio::io::copy(&mut from, &mut to).await;
}

async fn say(connection: &mut Connection, words: &[u8]) -> io::Result<Vec<u8>> {
    connection.write_all(words).await?;
    connection.flush().await?;
    let mut heard = vec![0; words.len()];
    connection.read_exact(&mut heard).await?;
    Ok(heard)
}

/// What a client is told that connects and says something.
async fn refusal(address: &str, security: &Security) -> String {
    match connect(address, Protocol::Frames, TIMEOUT, security).await {
        Err(error) => error.to_string(),
        Ok(mut connection) => say(&mut connection, b"hello").await.unwrap_err().to_string(),
    }
}

#[tokio::test]
async fn each_byte_counts_once() {
    let looks_at_prefaces = |port: Port| port.diverting(*b"not this", Arc::new(|_, _| unreachable!()));
    let served = serve(Bounds::clients(), Security::plain(), looks_at_prefaces).await;
    let mut connection = connect(&served.address, Protocol::Frames, TIMEOUT, &Security::plain()).await.unwrap();
    say(&mut connection, &[7; 100]).await.unwrap();
    assert_eq!((served.metrics.received_bytes.get(), served.metrics.sent_bytes.get()), (100, 100));
}

#[tokio::test]
async fn those_with_certificates_of_one_authority_speak() {
    let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
    let server = open(&authority.issue(dir.path(), "server", |_| {}));
    let client = open(&authority.issue(dir.path(), "client", |_| {}));
    let served = echo(Bounds::clients(), server).await;
    for protocol in [Protocol::Grpc, Protocol::Http, Protocol::Frames] {
        let mut connection = connect(&served.address, protocol, TIMEOUT, &client).await.unwrap();
        assert_eq!(say(&mut connection, &[7; 100_000]).await.unwrap(), [7; 100_000]);
    }
    assert_eq!(served.metrics.strangers.get(), 0);
}

#[tokio::test]
async fn each_wrong_certificate_is_named() {
    let (dir, authority, other) = (TempDir::new().unwrap(), Authority::new("ours"), Authority::new("theirs"));
    let server = authority.issue(dir.path(), "server", |_| {});
    let allowed = CertificateFiles { allowed_names: vec!["a friend".to_owned()], ..server.clone() };
    let served = echo(Bounds::clients(), open(&allowed)).await;

    let friend = open(&authority.issue(dir.path(), "a friend", |_| {}));
    let mut connection = connect(&served.address, Protocol::Frames, TIMEOUT, &friend).await.unwrap();
    assert_eq!(say(&mut connection, b"hello").await.unwrap(), b"hello");

    let stranger = authority.issue(dir.path(), "stranger", |_| {});
    let told = refusal(&served.address, &open(&stranger)).await;
    assert!(told.contains("of a name that is not allowed there"), "{told}");

    let foreign = other.issue(dir.path(), "foreign", |_| {});
    let told = refusal(&served.address, &open(&foreign)).await;
    assert!(
        told.contains("the other side's certificate is of no authority in") && told.contains("foreign.ca"),
        "{told}"
    );
    let foreign = CertificateFiles { ca: server.ca.clone(), ..foreign };
    let told = refusal(&served.address, &open(&foreign)).await;
    assert!(told.contains("of an authority that is unknown there") && told.contains("foreign.cert"), "{told}");

    let elsewhere = authority.issue(dir.path(), "elsewhere", |params| {
        params.subject_alt_names = CertificateParams::new(vec!["10.9.8.7".to_owned()]).unwrap().subject_alt_names;
    });
    let served = echo(Bounds::clients(), open(&elsewhere)).await;
    let told = refusal(&served.address, &friend).await;
    assert!(told.contains("the other side's certificate is for"), "{told}");
}

#[tokio::test]
async fn files_that_cannot_work_are_refused_at_once() {
    let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
    let refused = |files: CertificateFiles| Security::open(files, discard_logger()).unwrap_err().to_string();
    let good = authority.issue(dir.path(), "good", |_| {});
    let expired = authority.issue(dir.path(), "expired", |params| params.not_after = date_time_ymd(2020, 2, 29));
    let told = refused(expired);
    assert!(told.contains("expired.cert.pem: the certificate is expired since 2020-02-29"), "{told}");
    let early = authority.issue(dir.path(), "early", |params| params.not_before = date_time_ymd(2999, 1, 1));
    assert!(refused(early).contains("is not valid before 2999-01-01"));
    let other = authority.issue(dir.path(), "other", |_| {});
    let told = refused(CertificateFiles { key: other.key.clone(), ..good.clone() });
    assert!(told.contains("other.key.pem: the key is not that of the certificate in"), "{told}");
    let told = refused(CertificateFiles { ca: dir.path().join("missing"), ..good.clone() });
    assert!(told.contains("missing: it cannot be read"), "{told}");
    let endless = || "/dev/zero".into();
    for files in
        [CertificateFiles { ca: endless(), ..good.clone() }, CertificateFiles { key: endless(), ..good.clone() }]
    {
        let told = refused(files);
        assert!(told.contains("/dev/zero: it cannot be read: it is larger than 16 MiB"), "{told}");
    }
    let told = refused(CertificateFiles { cert: good.key.clone(), ..good.clone() });
    assert!(told.contains("good.key.pem: it holds no certificate"), "{told}");
    let told = refused(CertificateFiles { key: good.cert.clone(), ..good });
    assert!(told.contains("good.cert.pem: it does not hold a private key"), "{told}");
}

#[tokio::test]
async fn those_without_encryption_are_told_why() {
    let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
    let secure = open(&authority.issue(dir.path(), "server", |_| {}));
    let served = echo(Bounds::clients(), secure.clone()).await;
    for (words, expected) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "400 Bad Request"),
        (b"POST / HTTP/1.1\r\n\r\n", "400 Bad Request"),
        (b"PRI * HTTP/2.0\r\n\r\n", "TLS"),
    ] {
        let mut plain = TcpStream::connect(&served.address).await.unwrap();
        plain.write_all(words).await.unwrap();
        let mut heard = Vec::new();
        plain.read_to_end(&mut heard).await.unwrap();
        let heard = String::from_utf8_lossy(&heard);
        assert!(heard.contains(expected) && heard.contains("this port speaks TLS alone"), "{heard}");
    }
    eventually("both are counted", || served.metrics.strangers.get() >= 2).await;
    let plain = echo(Bounds::clients(), Security::plain()).await;
    let told = refusal(&plain.address, &secure).await;
    assert!(told.contains("the other side has no certificates"), "{told}");
    let url = format!("https://{}", plain.address);
    let unprotected = connect(&url, Protocol::Http, TIMEOUT, &Security::plain()).await.err().unwrap();
    assert_eq!(unprotected, DialError::Unprotected(url));
}

#[tokio::test]
async fn a_port_for_people_asks_for_no_certificate_and_knows_who_has_one() {
    let (dir, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
    let files = authority.issue(dir.path(), "server", |_| {});
    let operator = vec!["operator".to_owned()];
    for (allowed_names, name, is_allowed) in [
        (Vec::new(), Some("known"), true),
        (Vec::new(), None, false),
        (operator.clone(), Some("operator"), true),
        (operator.clone(), Some("prometheus"), false),
        (operator, None, false),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let security = open(&CertificateFiles { allowed_names, ..files.clone() });
        let mut port = Port::new(listener, Bounds::STATUS, security, ConnectionMetrics::default(), discard_logger());
        let client = async {
            match name {
                Some(name) => {
                    let security = open(&authority.issue(dir.path(), name, |_| {}));
                    let connection = connect(&address.to_string(), Protocol::Http, TIMEOUT, &security).await;
                    (Some(connection.unwrap()), None)
                }
                None => (None, Some(connect_as_a_probe(address, &files).await)),
            }
        };
        let both = tokio::time::timeout(TIMEOUT, async { tokio::join!(port.next(), client) }).await;
        let ((connection, _), _client) = both.unwrap_or_else(|_| panic!("{name:?} is kept out"));
        assert_eq!(connection.identity().certificate().is_some(), is_allowed, "{name:?}");
    }
}

/// Trusts the authority, and shows no certificate.
async fn connect_as_a_probe(
    address: SocketAddr,
    files: &CertificateFiles,
) -> tokio_rustls::client::TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(&files.ca).unwrap()).unwrap();
    #[expect(deprecated, reason = "the process has one provider of cryptography")]
    let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let stream = TcpStream::connect(address).await.unwrap();
    TlsConnector::from(Arc::new(config)).connect(address.ip().into(), stream).await.unwrap()
}

#[tokio::test]
async fn changed_certificates_are_read_again_and_broken_ones_are_not_used() {
    let (dir, first, second) = (TempDir::new().unwrap(), Authority::new("the same"), Authority::new("the same"));
    let served = echo(Bounds::clients(), open(&first.issue(dir.path(), "server", |_| {}))).await;
    let old = open(&first.issue(dir.path(), "old", |_| {}));
    let new = open(&second.issue(dir.path(), "new", |_| {}));
    let mut connection = connect(&served.address, Protocol::Frames, TIMEOUT, &old).await.unwrap();
    assert_eq!(say(&mut connection, b"hello").await.unwrap(), b"hello");

    std::fs::write(dir.path().join("server.cert.pem"), "half of a").unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    let mut still = connect(&served.address, Protocol::Frames, TIMEOUT, &old).await.unwrap();
    assert_eq!(say(&mut still, b"hello").await.unwrap(), b"hello");

    second.issue(dir.path(), "server", |_| {});
    let with_new = async || connect(&served.address, Protocol::Frames, TIMEOUT, &new).await;
    eventually_within(TIMEOUT, "the new certificate is used", with_new).await;
    assert!(connect(&served.address, Protocol::Frames, TIMEOUT, &old).await.is_err());
    assert_eq!(say(&mut connection, b"again").await.unwrap(), b"again", "what stands goes on");
}

#[tokio::test]
async fn surplus_connections_are_closed_at_once() {
    let served = echo(Bounds { connections: 1, ..Bounds::STATUS }, Security::plain()).await;
    let mut first = connect(&served.address, Protocol::Http, TIMEOUT, &Security::plain()).await.unwrap();
    say(&mut first, b"a").await.unwrap();
    let mut second = TcpStream::connect(&served.address).await.unwrap();
    let ended = second.read(&mut [0]).await;
    assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
    assert_eq!((served.metrics.open.get(), served.metrics.refused.get()), (1, 1));
    drop(first);
    eventually_within(TIMEOUT, "the slot is free again", async || refusal_or_echo(&served.address).await).await;
}

async fn refusal_or_echo(address: &str) -> io::Result<Vec<u8>> {
    let mut connection = connect(address, Protocol::Http, TIMEOUT, &Security::plain()).await.unwrap();
    say(&mut connection, b"a").await
}

#[tokio::test]
async fn the_silent_are_given_up() {
    let (first_silence, later) = (Duration::from_millis(50), Duration::from_millis(150));
    let bounds = Bounds { connections: 9, first_silence, silence: Some(later), strict: true };
    let served = echo(bounds, Security::plain()).await;
    for (words, limit) in [(&b"a"[..], later), (b"", first_silence)] {
        let (began, mut client) = (Instant::now(), TcpStream::connect(&served.address).await.unwrap());
        client.write_all(words).await.unwrap();
        let mut heard = Vec::new();
        client.read_to_end(&mut heard).await.unwrap();
        assert_eq!(heard, words);
        assert!(began.elapsed() + Duration::from_millis(10) >= limit, "{:?}", began.elapsed());
    }
}

#[tokio::test]
async fn a_preface_tells_the_use_of_a_connection() {
    let taken = |connection: Connection, _: SocketAddr| -> futures::future::BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut from, mut to) = tokio::io::split(connection);
            to.write_all(b"taken: ").await.unwrap();
            let _ends_with_the_client = tokio::io::copy(&mut from, &mut to).await;
        })
    };
    let served =
        serve(Bounds::clients(), Security::plain(), |port| port.diverting(*b"preface!", Arc::new(taken))).await;
    // A beginning that comes in pieces, and one that differs at its end.
    for (pieces, expected) in [
        (&[&b"pre"[..], b"face!", b"more"][..], &b"taken: more"[..]),
        (&[b"preface?"], b"preface?"),
        (&[b"pr", b"o"], b"pro"),
    ] {
        let mut client = TcpStream::connect(&served.address).await.unwrap();
        client.set_nodelay(true).unwrap();
        for piece in pieces {
            client.write_all(piece).await.unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut heard = vec![0; expected.len()];
        client.read_exact(&mut heard).await.unwrap();
        assert_eq!(heard, expected);
    }
}
