//! A peer in its mailboxes.

pub(crate) mod deferred;
pub(crate) mod rest;
pub(crate) mod unwritten;
