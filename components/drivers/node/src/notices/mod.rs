//! Watches of raw keys: the reader, which servers run too, and a member's cluster as its source.

mod member;
mod reader;

pub(crate) use member::watch_at_member;
pub use reader::{Notice, Source, watch};
