//! Tests of the crate as a whole, by its public names.

#![allow(clippy::unwrap_used)]

mod golden;
