//! Records the calls of one client process, so that the failure of a run can say where a client is stuck.
//!
//! An example of such a report: `etcd client 2 is in "lock" since 188.7s; its last failure: "lock": no leader`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use types::Instant;

/// The calls that a client has begun and not ended, and its last failure.
#[derive(Default)]
pub(super) struct CallLog {
    /// The name and the start of each open call, by the call's number.
    open: BTreeMap<u64, (String, Instant)>,
    next_number: u64,
    /// A client that repeats a failing call is stuck too, and only the error says why.
    last_failure: Option<String>,
}

/// One call in a [`CallLog`]. The call leaves the log when this value is dropped.
pub(super) struct OpenCall {
    log: Arc<Mutex<CallLog>>,
    number: u64,
}

impl OpenCall {
    pub(super) fn begin(log: &Arc<Mutex<CallLog>>, name: String, now: Instant) -> Self {
        let mut calls = log.lock();
        let number = calls.next_number;
        calls.next_number += 1;
        calls.open.insert(number, (name, now));
        Self { log: Arc::clone(log), number }
    }

    pub(super) fn fail(self, error: &dyn fmt::Display) {
        let mut calls = self.log.lock();
        calls.last_failure = Some(format!("{:?}: {error}", calls.open[&self.number].0));
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.log.lock().open.remove(&self.number);
    }
}

impl fmt::Display for CallLog {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let open = Vec::from_iter(self.open.values().map(|(name, start)| format!("in {name:?} since {start}")));
        if open.is_empty() {
            write!(out, "is between two calls")?;
        } else {
            write!(out, "is {}", open.join(", and "))?;
        }
        match &self.last_failure {
            Some(failure) => write!(out, "; its last failure: {failure}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_log_names_the_open_calls_and_the_last_failure() {
        let log = Arc::default();
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let watch = OpenCall::begin(&log, "watch".to_owned(), at(1));
        OpenCall::begin(&log, "lock".to_owned(), at(2)).fail(&"no leader");
        assert_eq!(log.lock().to_string(), r#"is in "watch" since 1.000000s; its last failure: "lock": no leader"#);
        drop(watch);
        assert_eq!(log.lock().to_string(), r#"is between two calls; its last failure: "lock": no leader"#);
    }
}
