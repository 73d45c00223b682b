//! The folder against a small S3 server on loopback.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use futures::executor::block_on;
use runtime::spawn::{Spawner, ThreadSpawner};

use super::*;
use crate::directory::tests::check_contract;

const DATE: &str = "Last-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\nETag: \"1\"\r\n";

/// Serves the bucket `bucket`. It stores the file `shaky`, and then reports a failure.
fn serve() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let mut objects = BTreeMap::from([("/bucket/orders/monday-2/other".to_owned(), b"other".to_vec())]);
    let work = move || listener.incoming().for_each(|stream| answer(&stream.unwrap(), &mut objects));
    ThreadSpawner.spawn("s3", Box::new(work)).unwrap();
    endpoint
}

fn answer(mut stream: &TcpStream, objects: &mut BTreeMap<String, Vec<u8>>) {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let mut body = vec![0; header("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let [method, path, _] = head[0].split(' ').collect::<Vec<_>>()[..] else { panic!("{head:?}") };
    let (status, headers, body) = match (method, objects.get(path)) {
        _ if !header("authorization").is_some_and(|signed| signed.contains("Credential=tester/")) => {
            (403, String::new(), vec![])
        }
        ("GET", _) if path.contains("list-type=2") => (200, String::new(), list(path, objects).into()),
        ("PUT", Some(_)) if header("if-none-match") == Some("*") => (412, String::new(), vec![]),
        ("PUT", _) => {
            objects.insert(path.to_owned(), body);
            (if path.ends_with("shaky") { 503 } else { 200 }, DATE.to_owned(), vec![])
        }
        (_, None) => (404, String::new(), vec![]),
        ("HEAD", Some(object)) => (200, DATE.to_owned(), object.clone()),
        (_, Some(object)) => {
            let last = header("range")
                .unwrap()
                .strip_prefix("bytes=0-")
                .unwrap()
                .parse::<usize>()
                .unwrap()
                .min(object.len() - 1);
            (206, format!("{DATE}Content-Range: bytes 0-{last}/{}\r\n", object.len()), object[..=last].to_vec())
        }
    };
    write!(stream, "HTTP/1.1 {status} -\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n", body.len())
        .unwrap();
    stream.write_all(if method == "HEAD" { &[] } else { &body }).unwrap();
}

fn list(path: &str, objects: &BTreeMap<String, Vec<u8>>) -> String {
    let prefix =
        path.split(['?', '&']).find_map(|part| part.strip_prefix("prefix=")).unwrap_or_default().replace("%2F", "/");
    let keys = objects.keys().filter_map(|key| key.strip_prefix("/bucket/")).filter(|key| key.starts_with(&prefix));
    let row = |key| {
        format!("<Contents><Key>{key}</Key><Size>1</Size><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>")
    };
    format!("<ListBucketResult>{}</ListBucketResult>", keys.map(row).collect::<String>())
}

fn folder(url: &str, key: &str) -> Result<S3, BackupError> {
    let settings = [
        ("AWS_ENDPOINT_URL", &*serve()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", key),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    S3::with(AmazonS3Builder::new(), url, &S3Options { settings, ..S3Options::default() })
}

#[test]
fn a_prefix_is_a_folder() {
    for url in ["s3://bucket/orders/monday", "s3://bucket/orders/monday/"] {
        check_contract(&folder(url, "tester").unwrap());
    }
    assert!(!block_on(folder("s3://bucket", "tester").unwrap().is_empty()).unwrap());
}

#[test]
fn a_repeated_write_that_meets_its_own_file_succeeds() {
    block_on(folder("s3://bucket/a", "tester").unwrap().put("shaky", "content".into())).unwrap();
}

#[test]
fn wrong_credentials_are_no_missing_file() {
    let error = block_on(folder("s3://bucket/a", "stranger").unwrap().size("file")).unwrap_err();
    assert!(error.kind() != io::ErrorKind::NotFound && error.to_string().contains("403"), "{error}");
}

#[test]
fn a_folder_without_a_bucket_or_credentials_is_refused_before_any_request() {
    for url in ["s3://", "s3:///a", "s3://user@host/a", "s3://bucket/a/../b", "s3://bucket/a//b"] {
        assert!(matches!(folder(url, "tester"), Err(BackupError::Usage(_))), "{url}");
    }
    let refusal = S3::with(AmazonS3Builder::new(), "s3://bucket/a", &S3Options::default()).err().unwrap();
    assert!(refusal.to_string().contains("no credentials"), "{refusal}");
}
