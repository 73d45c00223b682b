//! Checks that read the workspace as text, and wait for no build.

#![allow(missing_docs, clippy::unwrap_used)]

mod circles;
mod crates;
mod documents;
mod errors;
mod instructions;
mod layers;
mod package;
mod programs;
mod protocol;
mod scenarios;
mod simulator;
mod suites;
