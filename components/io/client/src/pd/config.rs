//! What may be tuned about the coordinator's client.

use std::time::Duration;

use net::{Security, limits};

/// Endpoints and times.
#[derive(Clone, Debug)]
pub struct PdConfig {
    /// Where the coordinator's members listen, as `host:port` or with a scheme. One that answers is enough: it
    /// names the others.
    pub endpoints: Vec<String>,
    /// Longest wait for a connection.
    pub connect_timeout: Duration,
    /// Longest wait for one answer before the leader is looked for again.
    pub attempt_timeout: Duration,
    /// Longest wait for a call with all of its attempts.
    pub request_timeout: Duration,
    /// How often the client asks for the present members, and goes to their leader.
    pub refresh_period: Duration,
    /// Pause before the first repetition; it doubles with each further one.
    pub backoff_min: Duration,
    /// Longest pause between two attempts.
    pub backoff_max: Duration,
    /// Most region heartbeats that wait to be sent, and most orders that wait to be taken.
    pub heartbeat_queue: usize,
    /// How connections are protected: those to the coordinator, and those to stores that are found through it.
    pub security: Security,
    /// Whether only the endpoints can be reached. The server there forwards all calls, also those for stores.
    pub one_address: bool,
    /// Whether a refusal for a lack of rights counts as no answer. A store must outlast another server's wrong setting.
    pub retries_denials: bool,
    /// Whether the first endpoint that answers chooses the cluster, and not [all of them](crate::seeds).
    pub trusts_first: bool,
    /// The client's name in its calls to stores, in printable ASCII.
    pub name: Option<String>,
}

impl PdConfig {
    /// The defaults, for these endpoints.
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            connect_timeout: limits::CONNECT_TIMEOUT,
            attempt_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            refresh_period: Duration::from_secs(10),
            backoff_min: limits::BACKOFF_MIN,
            backoff_max: limits::BACKOFF_MAX,
            heartbeat_queue: 64 << 10,
            security: Security::plain(),
            one_address: false,
            retries_denials: false,
            trusts_first: false,
            name: None,
        }
    }
}
