//! The tests of `server` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod driven;
mod embedded;
mod nodes;
mod pd;
mod services;
