//! The authorizer and the changes of a policy, on seeded random input.

#![allow(missing_docs, clippy::unwrap_used)]

mod callers;
mod changes;
mod keys;
mod model;
mod moving;
mod quotas;
mod record;
mod shares;
mod support;
