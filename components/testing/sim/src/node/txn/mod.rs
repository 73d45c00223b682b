//! The parts of a process in a transactional cluster.
//!
//! Reading order: `mix` (the choices for a run), `shared`, `message` and `port` (calls and their mishaps), `server`
//! with `spy`, `local` and `kept` (stores), `oracle`, `watchers`, `quotas`.

pub(crate) mod kept;
mod local;
pub(crate) mod message;
pub(crate) mod mix;
pub(crate) mod oracle;
pub(crate) mod port;
pub(crate) mod procedure;
pub(crate) mod quotas;
pub(crate) mod server;
pub(crate) mod shared;
mod spy;
pub(crate) mod watchers;
