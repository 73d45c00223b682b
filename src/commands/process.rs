//! A process with one node: from its start until it shall end.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use observe::Logging;
use runtime::spawn::{Spawner, ThreadSpawner};
use server::config::Config;
use server::{NodeError, Setback};
use slog::error;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use types::{ErrorCode, Remedy};

use super::signals::Signals;
use super::{Failure, greeting};
use crate::waiting::poll;

/// How long a start goes on after the process was asked to end, so that a node that is about to serve stops gracefully.
const START_GRACE: Duration = Duration::from_secs(1);

/// The greeting waits at least so long after the start, so that it stands behind the lines of the log.
const GREETING_PAUSE: Duration = Duration::from_millis(300);

/// A node that has not caught up after this time greets all the same: it may wait for other stores.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// What the process needs to know of its node.
pub struct Observed<N> {
    /// Gets the reason when the node cannot go on.
    pub failures: fn(&N) -> watch::Receiver<Option<String>>,
    /// Whether its start is over.
    pub has_caught_up: fn(&N) -> bool,
    /// The line that says how to connect.
    pub greeting: fn(&N, &Config) -> String,
    /// What an operator can do about a failed start.
    pub remedies: fn(&Setback, &Config) -> Vec<Remedy>,
    /// The settings for that line, and for the remedies.
    pub config: Config,
}

/// Why a node shall end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeEnd {
    /// The process got this signal.
    Signal(&'static str),
    /// The node cannot go on.
    Failed(String),
}

/// The signals of the process. It listens once, so that no signal is lost between two starts.
///
/// # Errors
/// When threads cannot be had.
pub fn listen(logging: &Logging) -> Result<Signals, NodeError> {
    Signals::listen(logging.logger(), logging.reopen()).map_err(NodeError::Runtime)
}

/// Runs a node until it shall end, or cannot go on. A log file has the reason when the node cannot start; where the log
/// goes to standard error, the reason stands there once. See [`run_started`].
///
/// # Errors
/// As `run_started`.
pub fn run_node<N: Send + 'static>(
    logging: &Logging,
    signals: &Signals,
    start: impl FnOnce() -> Result<N, NodeError> + Send + 'static,
    observed: &Observed<N>,
) -> Result<Option<(N, NodeEnd)>, Failure> {
    run_started(signals, start, observed).inspect_err(|failure| {
        if logging.reopen().is_some() {
            error!(logging.logger(), "the start failed"; "reason" => %failure);
        }
    })
}

/// Starts a node and waits until it shall end, or cannot go on. `None` when the process was asked to end while the node
/// was still starting: a start may wait for others without end, and can be broken off anywhere.
///
/// # Errors
/// When the node cannot start, or threads cannot be had.
fn run_started<N: Send + 'static>(
    signals: &Signals,
    start: impl FnOnce() -> Result<N, NodeError> + Send + 'static,
    observed: &Observed<N>,
) -> Result<Option<(N, NodeEnd)>, Failure> {
    let no_threads = |error| Failure::from(NodeError::Runtime(error));
    // The node is handled outside of it: ending a node blocks.
    let waiting = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_threads)?;
    let (sender, mut started) = oneshot::channel();
    let start = move || {
        // The receiver is gone when the process ends.
        let _ = sender.send(start());
    };
    ThreadSpawner.spawn("start", Box::new(start)).map_err(no_threads)?;
    let started = waiting.block_on(async {
        tokio::select! {
            started = &mut started => Some(started),
            _ = signals.wait() => timeout(START_GRACE, &mut started).await.ok(),
        }
    });
    let node = match started {
        None => return Ok(None),
        Some(Ok(Ok(node))) => node,
        Some(Ok(Err(error))) => {
            let remedies = Setback::of(&error).map(|setback| (observed.remedies)(&setback, &observed.config));
            return Err(Failure::from(error).with_remedies(remedies.unwrap_or_default()));
        }
        Some(Err(_)) => return Err(Failure::failed("the start panicked: see above", ErrorCode("RY-CLI-005"))),
    };
    let mut failures = (observed.failures)(&node);
    let end = waiting.block_on(async {
        tokio::select! {
            name = signals.wait() => NodeEnd::Signal(name),
            Ok(reason) = failures.wait_for(Option::is_some) => NodeEnd::Failed(reason.clone().unwrap_or_default()),
            never = greet(&node, observed) => match never {},
        }
    });
    Ok(Some((node, end)))
}

async fn greet<N>(node: &N, observed: &Observed<N>) -> Infallible {
    poll(GREETING_TIMEOUT, async || (observed.has_caught_up)(node), |has_caught_up| *has_caught_up).await;
    sleep(GREETING_PAUSE).await;
    greeting::print(&(observed.greeting)(node, &observed.config));
    pending().await
}
