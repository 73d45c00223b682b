//! The folder against a small S3 server on loopback.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;
use std::time::Duration;

use futures::executor::block_on;
use runtime::spawn::{Spawner, ThreadSpawner};

use super::*;
use crate::directory::tests::check_contract;

const DATE: &str = "Last-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\nETag: \"1\"\r\n";

/// Only a broken build reaches this timeout.
const TIMES: Times = Times {
    timeout: Duration::from_secs(120),
    first_contact: Duration::from_secs(120),
    answer: Duration::from_secs(30),
    first_pause: Duration::from_micros(10),
    longest_pause: Duration::from_micros(100),
};

/// What becomes of one request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// It gets this status and body, and has no effect.
    Status(u16, &'static str),
    /// Its connection is reset.
    Reset,
    /// It takes effect, and its connection closes without an answer.
    LoseAnswer,
    /// It takes effect, and its answer never comes.
    Hang,
    /// It takes effect, and its connection closes before the last byte of the answer.
    Cut,
    /// The same, but the connection stays open.
    Stall,
}

/// The bucket `bucket`. The objects below `locked` need a checksum, and those below `careless` are overwritten.
#[derive(Default)]
struct Service {
    objects: BTreeMap<String, Vec<u8>>,
    /// For the next requests.
    faults: VecDeque<Fault>,
    hanging: Vec<TcpStream>,
}

fn serve() -> (String, Arc<Mutex<Service>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let objects = BTreeMap::from([("/bucket/orders/monday-2/other".to_owned(), b"other".to_vec())]);
    let service = Arc::new(Mutex::new(Service { objects, ..Service::default() }));
    let served = Arc::clone(&service);
    // A client may leave at any time.
    let work = move || listener.incoming().for_each(|stream| drop(served.lock().unwrap().take(stream.unwrap())));
    ThreadSpawner.spawn("s3", Box::new(work)).unwrap();
    (endpoint, service)
}

impl Service {
    fn take(&mut self, mut stream: TcpStream) -> io::Result<()> {
        let fault = self.faults.pop_front();
        if fault == Some(Fault::Reset) {
            // A socket that closes with unread bytes sends a reset.
            return stream.read_exact(&mut [0]);
        }
        let answer = answer(&stream, &mut self.objects, fault)?;
        let sent = match fault {
            Some(Fault::LoseAnswer | Fault::Hang) => 0,
            Some(Fault::Cut | Fault::Stall) => answer.len() - 1,
            _ => answer.len(),
        };
        stream.write_all(&answer[..sent])?;
        if matches!(fault, Some(Fault::Hang | Fault::Stall)) {
            self.hanging.push(stream);
        }
        Ok(())
    }
}

fn answer(stream: &TcpStream, objects: &mut BTreeMap<String, Vec<u8>>, fault: Option<Fault>) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |name: &str| head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let mut body = vec![0; header("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let words: Vec<&str> = head.iter().take(1).flat_map(|line| line.split(' ')).collect();
    let [method, path, _] = words[..] else { return Err(io::ErrorKind::UnexpectedEof.into()) };
    if let Some(Fault::Status(status, body)) = fault {
        return Ok(response(method, status, "", body.as_bytes()));
    }
    let (status, headers, body) = match (method, objects.get(path)) {
        _ if !header("authorization").is_some_and(|signed| signed.contains("Credential=tester/")) => {
            (403, String::new(), vec![])
        }
        ("GET", _) if path.contains("list-type=2") => (200, String::new(), list(path, objects).into()),
        ("PUT", _) if path.contains("/locked/") && header("x-amz-checksum-sha256").is_none() => {
            (400, String::new(), "InvalidRequest".into())
        }
        ("PUT", Some(_)) if header("if-none-match") == Some("*") && !path.contains("/careless/") => {
            (412, String::new(), vec![])
        }
        ("PUT", _) => {
            objects.insert(path.to_owned(), body);
            (200, DATE.to_owned(), vec![])
        }
        ("DELETE", _) => {
            objects.remove(path);
            (204, String::new(), vec![])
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
    Ok(response(method, status, &headers, &body))
}

fn response(method: &str, status: u16, headers: &str, body: &[u8]) -> Vec<u8> {
    let head = format!("HTTP/1.1 {status} -\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    [head.as_bytes(), if method == "HEAD" { &[] } else { body }].concat()
}

fn list(path: &str, objects: &BTreeMap<String, Vec<u8>>) -> String {
    let prefix =
        path.split(['?', '&']).find_map(|part| part.strip_prefix("prefix=")).unwrap_or_default().replace("%2F", "/");
    let keys = objects.keys().filter_map(|key| key.strip_prefix("/bucket/")).filter(|key| key.starts_with(&prefix));
    let row = |key: &str| match key[prefix.len()..].split_once('/').filter(|_| path.contains("delimiter=")) {
        Some((inner, _)) => format!("<CommonPrefixes><Prefix>{prefix}{inner}/</Prefix></CommonPrefixes>"),
        None => format!(
            "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"
        ),
    };
    format!("<ListBucketResult>{}</ListBucketResult>", keys.map(row).collect::<String>())
}

fn owned(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn folder_at(endpoint: &str, url: &str, options: &S3Options, times: Times) -> Result<S3, BackupError> {
    let environment = [
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "tester"),
        ("AWS_SECRET_ACCESS_KEY", "secret"),
        ("AWS_PAGER", "less"),
    ];
    S3::with(&owned(&environment), url, options, times)
}

fn folder(url: &str, settings: &[(&str, &str)]) -> Result<S3, BackupError> {
    folder_at(&serve().0, url, &S3Options { settings: owned(settings), ..S3Options::default() }, TIMES)
}

fn failing(times: Times) -> (S3, Arc<Mutex<Service>>) {
    let (endpoint, service) = serve();
    (folder_at(&endpoint, "s3://bucket/a", &S3Options::default(), times).unwrap(), service)
}

#[test]
fn a_prefix_is_a_folder() {
    for url in ["s3://bucket/orders/monday", "s3://bucket/orders/monday/"] {
        check_contract(&folder(url, &[]).unwrap());
    }
    assert!(!block_on(folder("s3://bucket", &[]).unwrap().is_empty()).unwrap());
}

/// Each kind of request meets these faults, and then succeeds.
fn outlast(faults: &[Fault], times: Times) {
    let (folder, service) = failing(times);
    let disturb = || {
        let mut service = service.lock().unwrap();
        assert_eq!(service.faults, [], "a request has not met its faults");
        service.faults.extend(faults);
    };
    disturb();
    assert!(block_on(folder.is_empty()).unwrap(), "{faults:?}");
    disturb();
    block_on(folder.put("file", "content".into())).unwrap();
    disturb();
    assert_eq!(block_on(folder.size("file")).unwrap(), 7, "{faults:?}");
    disturb();
    assert_eq!(block_on(folder.get("file", 7)).unwrap(), "content", "{faults:?}");
}

#[test]
fn requests_outlast_many_resets_lost_answers_and_errors_of_the_service() {
    let statuses = [500, 502, 503, 504, 408, 429].map(|status| Fault::Status(status, "SlowDown"));
    let faults = [&[Fault::Reset, Fault::LoseAnswer, Fault::Cut][..], &statuses].concat();
    for fault in &faults {
        outlast(&[*fault; 12], TIMES);
    }
    outlast(&faults.repeat(3), TIMES);
}

#[test]
fn requests_outlast_answers_that_hang() {
    outlast(&[Fault::Hang, Fault::Stall], Times { answer: Duration::from_millis(50), ..TIMES });
}

#[test]
fn an_upload_is_repeated_after_it_has_stalled_or_has_met_its_earlier_try() {
    for fault in [Fault::Status(400, "<Code>RequestTimeout</Code>"), Fault::Status(409, "ConditionalRequestConflict")] {
        let (folder, service) = failing(TIMES);
        service.lock().unwrap().faults.push_back(fault);
        block_on(folder.put("file", "content".into())).unwrap();
        assert_eq!(service.lock().unwrap().objects["/bucket/a/file"], b"content");
    }
}

#[test]
fn a_refusal_is_not_repeated() {
    for status in [301, 400, 401, 403, 501] {
        let (folder, service) = failing(TIMES);
        service.lock().unwrap().faults.extend([Fault::Status(status, "no"); 2]);
        block_on(folder.put("file", "content".into())).unwrap_err();
        block_on(folder.is_empty()).unwrap_err();
    }
    let without_http = folder("s3://bucket/a", &[("AWS_ALLOW_HTTP", "false")]);
    assert!(without_http.is_err_and(|error| error.to_string().contains("AWS_ALLOW_HTTP")));
}

#[test]
fn a_service_without_conditional_writes_gets_one_warning() {
    static TOLD: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let options =
        S3Options { on_trouble: Some(|line| TOLD.lock().unwrap().push(line.to_owned())), ..Default::default() };
    let (endpoint, _service) = serve();
    for (url, warnings) in [("s3://bucket/a", 0), ("s3://bucket/careless", 1)] {
        let folder = folder_at(&endpoint, url, &options, TIMES).unwrap();
        for file in ["one", "two"] {
            block_on(folder.put(file, Bytes::from("content"))).unwrap();
        }
        assert_eq!(*TOLD.lock().unwrap(), [UNCONDITIONAL].repeat(warnings));
    }
}

#[test]
fn the_last_error_is_told_and_ends_a_request_after_the_timeout() {
    static TOLD: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let options =
        S3Options { on_trouble: Some(|line| TOLD.lock().unwrap().push(line.to_owned())), ..Default::default() };
    let (endpoint, service) = serve();
    service.lock().unwrap().faults.extend([Fault::Status(503, "Slow\nDown"); 4]);
    let folder = |times| folder_at(&endpoint, "s3://bucket/a", &options, times).unwrap();
    let error = block_on(folder(Times { timeout: Duration::ZERO, ..TIMES }).is_empty()).unwrap_err().to_string();
    assert!(error.contains("all tries") && error.contains("503"), "{error}");
    block_on(folder(TIMES).is_empty()).unwrap();
    assert!(TOLD.lock().unwrap()[0].contains("Slow Down"));
}

#[test]
fn only_a_service_that_was_never_reached_is_given_up_early() {
    let times = Times { first_contact: Duration::ZERO, ..TIMES };
    let retries = Retries::new(times, None);
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let after_failures = |count: usize| {
        let mut outcomes = vec![Ok(())];
        outcomes.extend((0..count).map(|_| Err(TryError::Unreachable("refused".to_owned()))));
        let outcomes = Mutex::new(outcomes);
        runtime.block_on(retries.run(0, || std::future::ready(outcomes.lock().unwrap().pop().unwrap()))).is_ok()
    };
    assert_eq!([1, 0, 20].map(after_failures), [false, true, true]);

    // The service speaks no TLS, so no connection is made.
    let (endpoint, service) = serve();
    service.lock().unwrap().faults.push_back(Fault::Reset);
    let folder = folder_at(&endpoint.replace("http", "https"), "s3://bucket/a", &S3Options::default(), times).unwrap();
    assert!(block_on(folder.is_empty()).unwrap_err().to_string().contains("all tries"));
}

#[test]
fn uploads_have_a_checksum_unless_it_is_turned_off() {
    let put = |settings| block_on(folder("s3://bucket/locked", settings).unwrap().put("file", "content".into()));
    put(&[]).unwrap();
    assert!(put(&[("AWS_CHECKSUM_ALGORITHM", "none")]).unwrap_err().to_string().contains("InvalidRequest"));
}

#[test]
fn wrong_credentials_are_no_missing_file() {
    let error =
        block_on(folder("s3://bucket/a", &[("AWS_ACCESS_KEY_ID", "stranger")]).unwrap().size("file")).unwrap_err();
    assert!(error.kind() != io::ErrorKind::NotFound && error.to_string().contains("403"), "{error}");
}

#[test]
fn a_folder_without_a_bucket_or_credentials_is_refused_before_any_request() {
    for url in ["s3://", "s3:///a", "s3://user@host/a", "s3://bucket/a/../b", "s3://bucket/a//b"] {
        assert!(matches!(folder(url, &[]), Err(BackupError::Usage(_))), "{url}");
    }
    let refusal =
        |environment| S3::with(&owned(environment), "s3://bucket/a", &S3Options::default(), TIMES).err().unwrap();
    assert!(refusal(&[]).to_string().contains("no credentials"));
    let endpoint = serve().0;
    let container = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*endpoint), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "t")];
    assert!(refusal(&container).to_string().contains("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
}
