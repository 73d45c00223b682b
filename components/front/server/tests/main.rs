//! The tests of `server` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

#[path = "../../../io/net/tests/certificates.rs"]
mod certificates;
mod driven;
mod embedded;
mod nodes;
mod pd;
mod services;
