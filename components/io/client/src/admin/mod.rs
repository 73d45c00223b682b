//! Asks a running cluster over HTTP, for `raftyard ctl`, the playground and the status page.
//!
//! [`AdminClient`] sends one request to the coordinator or to a store. [`Gathered`] sends the same request to many
//! stores. [`Watch`] polls all processes, makes a new client's first calls over gRPC, lets the crate `overview` judge
//! their answers, and caches the verdict for a moment. While the coordinator is down, the verdict rests on the stores'
//! answers alone. Requests and answers have borders as they are stored, and [`Borders`] converts them; the verdict has
//! plain keys.
//!
//! A request that changes something is sent again only when it surely had no effect. Everything runs on the caller's
//! runtime.

mod activity;
mod auth;
mod balance;
mod borders;
mod cluster;
mod error;
mod gathered;
mod hosting;
mod kind;
mod probe;
mod reach;
mod trial;
mod usage;
mod watch;

pub use auth::{AUTH_PATH, AuthState};
pub use borders::Borders;
pub use cluster::{AdminClient, NOT_HOSTED, read};
pub use error::{AskError, Whom};
pub use gathered::{Gathered, signed};
pub use hosting::{Founding, MoveIn};
pub use probe::{STATUS_TIMEOUT, annotate, mark_regions, mark_stores};
pub use watch::Watch;
