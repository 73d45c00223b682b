//! Retries the requests to S3 through minutes of errors. The client's own retries are off: they end within seconds, and
//! leave uploads out.

use std::error::Error;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use object_store::client::HttpError;
use runtime::clock::entropy_seed;
use tokio::time::{Instant, sleep, timeout};
use types::backoff::Backoff;

/// The first try of a transfer gets the time for this rate.
const BYTES_PER_SECOND: f64 = (512 << 10) as f64;
const NOTICE_PAUSE: Duration = Duration::from_secs(10);

/// The times of the retries. Tests shorten them.
#[derive(Clone, Copy)]
pub(super) struct Times {
    /// A request is repeated for so long.
    pub(super) timeout: Duration,
    /// The same while no connection was ever made, because the address may be wrong.
    pub(super) first_contact: Duration,
    /// The time of a first try, beside the time for its bytes. It doubles after each try that uses it up.
    pub(super) answer: Duration,
    pub(super) first_pause: Duration,
    pub(super) longest_pause: Duration,
}

impl Times {
    pub(super) const REAL: Self = Self {
        timeout: Duration::from_secs(15 * 60),
        first_contact: Duration::from_secs(30),
        answer: Duration::from_secs(20),
        first_pause: Duration::from_millis(200),
        longest_pause: Duration::from_secs(10),
    };
}

/// Why a try has failed.
pub(super) enum TryError {
    /// Another try would fail too.
    Final(io::Error),
    /// No connection was made.
    Unreachable(String),
    /// Another try may succeed.
    Transient(String),
}

impl From<object_store::Error> for TryError {
    fn from(error: object_store::Error) -> Self {
        let causes = || std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
        let http = causes().find_map(|cause| cause.downcast_ref::<reqwest::Error>());
        let is_broken = causes().any(|cause| cause.is::<HttpError>())
            && !http.is_some_and(|http| http.is_builder() || http.is_redirect());
        let is_unreachable = http.is_some_and(reqwest::Error::is_connect);
        // Only the last cause tells a refused connection from a bad certificate.
        let mut words = error.to_string();
        if let Some(last) = causes().last().map(ToString::to_string).filter(|last| !words.contains(last)) {
            words = format!("{words}: {last}");
        }
        match error {
            object_store::Error::NotFound { .. } => Self::Final(io::Error::new(io::ErrorKind::NotFound, words)),
            object_store::Error::AlreadyExists { .. } => {
                Self::Final(io::Error::new(io::ErrorKind::AlreadyExists, words))
            }
            _ if is_unreachable => Self::Unreachable(words),
            _ if is_broken || has_transient_status(&words) => Self::Transient(words),
            _ => Self::Final(io::Error::other(words)),
        }
    }
}

/// The client tells the status of an answer only in its words.
fn has_transient_status(words: &str) -> bool {
    let status = words.split_once("status code: ").and_then(|(_, rest)| rest.get(..3)?.parse().ok());
    match status {
        // The service lacks a feature, such as conditional writes.
        Some(501) => false,
        Some(408 | 429 | 500..600) => true,
        // S3 says so of an upload that has stalled, or that the network has spoiled.
        Some(400) => ["RequestTimeout", "IncompleteBody", "BadDigest"].iter().any(|code| words.contains(code)),
        _ => false,
    }
}

/// What the requests of one folder share.
pub(super) struct Retries {
    times: Times,
    listener: Option<fn(&str)>,
    has_connected: AtomicBool,
    told: Mutex<Option<Instant>>,
}

impl Retries {
    pub(super) fn new(times: Times, listener: Option<fn(&str)>) -> Self {
        Self { times, listener, has_connected: AtomicBool::new(false), told: Mutex::new(None) }
    }

    /// Tries a request that moves so many bytes, until it has an outcome or its time is over.
    pub(super) async fn run<T, F>(&self, bytes: usize, request: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = Result<T, TryError>>,
    {
        let began = Instant::now();
        let mut pauses = Backoff::new(self.times.first_pause, self.times.longest_pause, entropy_seed());
        let mut limit = self.times.answer + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND);
        loop {
            let outcome = timeout(limit, request()).await.unwrap_or_else(|_| {
                let error = TryError::Transient(format!("a request has not ended within {} s", limit.as_secs()));
                // The network may be slow, and not broken.
                limit *= 2;
                Err(error)
            });
            self.has_connected.fetch_or(!matches!(outcome, Err(TryError::Unreachable(_))), Ordering::Relaxed);
            let cause = match outcome {
                Ok(answer) => return Ok(answer),
                Err(TryError::Final(error)) => return Err(error),
                Err(TryError::Unreachable(cause) | TryError::Transient(cause)) => cause,
            };
            let has_connected = self.has_connected.load(Ordering::Relaxed);
            let allowed = if has_connected { self.times.timeout } else { self.times.first_contact };
            let Some(left) = allowed.checked_sub(began.elapsed()) else {
                return Err(io::Error::other(format!(
                    "all tries of {} s have failed: {cause}",
                    began.elapsed().as_secs()
                )));
            };
            self.tell(left, &cause);
            sleep(pauses.pause().min(left)).await;
        }
    }

    fn tell(&self, left: Duration, cause: &str) {
        let (Some(listener), Ok(mut told)) = (self.listener, self.told.lock()) else { return };
        if told.is_none_or(|told| told.elapsed() >= NOTICE_PAUSE) {
            *told = Some(Instant::now());
            let cause = cause.replace(char::is_control, " ");
            listener(&format!("a request to S3 has failed, and is repeated for up to {} s: {cause}", left.as_secs()));
        }
    }
}
