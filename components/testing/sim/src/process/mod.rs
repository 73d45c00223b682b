//! How the processes of the nodes start, work, talk and end.

pub(crate) mod agent;
pub(crate) mod delivery;
pub(crate) mod hosting;
pub(crate) mod joining;
pub(crate) mod serving;
pub(crate) mod stores;
pub(crate) mod streams;
