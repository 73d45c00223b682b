//! What released versions wrote is opened by this one, and every key is there.
//!
//! `format-1` and its like hold data directories, packed, each with a table of what wrote them. Each test unpacks some,
//! reads all that they must hold, writes more, and reads everything again behind a restart. Raw data then get TTL
//! turned on.

pub mod archive;
mod embedded;
mod features;
mod finish;
mod hosted;
mod level_2;
mod processes;
