//! Watches: the changes of a range of keys, exactly once and in the order of their commits.
//!
//! The versions on disk are the feed. A watch pulls them from the leaders of its range, so a slow watch costs the
//! stores no buffer, and a [`Cursor`] resumes at any store. `docs/internals/design/feeds.md` has the rules.
//!
//! Invariants:
//! - A mark R follows all changes up to R, and precedes all others. Marks never go back (W13).
//! - A watch that cannot show a change ends with an error. It never skips (W14).
//! - Nothing runs while no caller reads the watch.
//!
//! Reading order: `cursor`, `hold`, `spare`, `options`, `batch`, `handle`; then `round`, `locks`, `pages`,
//! `stores`, `polls`, `check`, `reader`, `stream`, `typed`.

mod batch;
mod check;
mod cursor;
mod handle;
mod hold;
mod locks;
mod options;
mod pages;
mod polls;
mod reader;
mod round;
mod spare;
mod stores;
mod stream;
mod typed;

pub use self::batch::{Batch, Change, Previous, Stall};
pub use self::cursor::Cursor;
pub use self::handle::{WatchHandle, WatchStatus};
pub use self::hold::{HOLD_PREFIX, Hold};
#[doc(hidden)]
pub use self::locks::Locks;
pub use self::options::{Limits, Order, Start, WatchOptions};
pub use self::spare::Spare;
pub use self::stream::ByteWatch;
pub use self::typed::Watch;
pub use crate::error::WatchError;
pub use crate::pending::WatchOperation;
