//! The numbers of all connections.

use std::time::Duration;

/// How long a connection may take to be made, once the addresses of its host are known.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the first lookup of a host may take. The C library waits 5 s for each silent name server, and has up to
/// three.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a later lookup is waited for, before the addresses of the last one are used.
pub const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

/// Most hosts whose addresses are remembered.
pub const MAX_HOSTS: usize = 4096;

/// How long one address of a host is tried alone, before the next one is tried beside it (RFC 8305).
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Pause before a connection that failed is tried again; it doubles with each further one, up to the second. A store
/// that comes back is a follower again within about that time.
pub const BACKOFF_MIN: Duration = Duration::from_millis(20);
/// Longest pause between two tries.
pub const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How often a connection is probed on which nothing comes.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// How long a probe may stay unanswered before the connection is given up.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long an accepted connection may say nothing. Each side probes the other, so one that is silent for longer is
/// gone.
pub const SILENCE: Duration = Duration::from_secs(30);

/// How long a new connection may take for its first bytes, its certificate included.
pub const FIRST_SILENCE: Duration = Duration::from_secs(10);

/// What may be sent on one stream of HTTP/2, and on all of its connection, before the other side says that it was
/// taken: a round trip of 50 ms then lets 160 MiB through in a second, and twice that.
pub const STREAM_WINDOW_BYTES: u32 = 8 << 20;
/// The same for all streams of a connection together.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Most calls on one connection at a time. Calls that wait for a region without a quorum must leave capacity for
/// others.
pub const MAX_CALLS: u32 = 64 << 10;

/// Most calls of one connection that the client has cancelled before the server saw them; one more ends the connection.
/// Clients with short deadlines cancel all their calls while a store stalls.
pub const MAX_CANCELLED_CALLS: usize = 16 << 10;
