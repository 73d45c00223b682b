//! The audit log: lines about administrators' commands, changes of the RBAC policy, refusals and failed logins. They go
//! to the server's log, whatever its level is.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use observe::AUDIT;
use parking_lot::Mutex;
use slog::{Logger, info, o, warn};
use tokio::runtime::Handle;
use tokio::time::sleep;

use super::Admitted;

/// Repeats of a refusal are counted for this time, and then reported in one line.
const PERIOD: Duration = Duration::from_secs(10);
/// In one period, at most `MAX_CALLERS` callers get lines of their own, and each gets at most `MAX_LINES`. The limit is
/// for each caller, so that one who floods the audit log does not hide the others.
const MAX_CALLERS: usize = 256;
const MAX_LINES: usize = 16;
/// A line shows at most this many characters of a request's path.
const MAX_CALL_CHARS: usize = 100;

pub(super) struct Audit {
    logger: Logger,
    /// Runs the timer that ends a period. The handle is kept because a refusal may come from a thread of the store,
    /// which is outside of Tokio.
    runtime: Option<Handle>,
    /// The refusals of this period, by the name and the IP address of their caller.
    refusals: Mutex<BTreeMap<(String, Option<IpAddr>), Refusals>>,
}

#[derive(Default)]
struct Refusals {
    /// The pairs of a request's path and a cause that have got a line in this period.
    told: Vec<(String, String)>,
    /// The number of refusals in this period that have got no line.
    untold: u64,
}

impl Audit {
    pub(super) fn new(logger: Logger) -> Arc<Self> {
        Arc::new(Self { logger, runtime: Handle::try_current().ok(), refusals: Mutex::default() })
    }

    pub(super) fn change(&self, by: &Admitted, change: &dyn Display) {
        info!(self.logger_of(by), #AUDIT, "audit: rights changed"; "change" => %change);
    }

    pub(super) fn command(&self, by: &Admitted, method: &str) {
        info!(self.logger_of(by), #AUDIT, "audit: command"; "method" => method);
    }

    pub(super) fn refusal(self: &Arc<Self>, of: &Admitted, cause: &dyn Display) {
        let mut caller = (name(of), of.caller.address.map(|address| address.ip()));
        let line = (call(of), cause.to_string());
        let mut all = self.refusals.lock();
        if all.is_empty()
            && let Some(runtime) = &self.runtime
        {
            runtime.spawn(Arc::clone(self).sum_up());
        }
        if all.len() >= MAX_CALLERS && !all.contains_key(&caller) {
            caller = ("(other callers)".to_owned(), None);
        }
        let refusals = all.entry(caller).or_default();
        if refusals.told.len() == MAX_LINES || refusals.told.contains(&line) {
            refusals.untold += 1;
        } else {
            refusals.told.push(line);
            warn!(self.logger_of(of), #AUDIT, "audit: refused"; "cause" => %cause);
        }
    }

    /// Waits for the end of the period, and logs for each caller how many refusals have got no line.
    async fn sum_up(self: Arc<Self>) {
        sleep(PERIOD).await;
        let all = std::mem::take(&mut *self.refusals.lock());
        for ((name, machine), refusals) in all.into_iter().filter(|(_, refusals)| refusals.untold > 0) {
            warn!(self.logger, #AUDIT, "audit: refused again";
                "caller" => name, "address" => machine.map(|ip| ip.to_string()), "times" => refusals.untold);
        }
    }

    fn logger_of(&self, admitted: &Admitted) -> Logger {
        let address = admitted.caller.address.map(|address| address.to_string());
        self.logger.new(o!("caller" => name(admitted), "address" => address, "call" => call(admitted)))
    }
}

fn name(admitted: &Admitted) -> String {
    admitted.rights.user().map_or_else(|| admitted.caller.identity.to_string(), str::to_owned)
}

fn call(admitted: &Admitted) -> String {
    admitted.call.path().chars().take(MAX_CALL_CHARS).collect()
}
