//! Watches (change feeds): the changes of a range of keys, exactly once and in the order of their commits.
//!
//! The problem is that commits do not become visible in the order of their timestamps. For example, a transaction locks
//! `a` and takes the commit timestamp 90. Before it writes that version, another transaction commits `b` at 100. A feed
//! that delivered `b` at once would later have to deliver `a` out of order, or skip it. So a watch delivers changes
//! only up to a *resolved timestamp* (resolved ts): a timestamp at or below which nothing more can commit in the range.
//! Here the lock on `a` keeps the resolved ts below 90 until its transaction has ended. The API and the code call a
//! resolved ts a *mark*.
//!
//! The MVCC versions on disk are the feed. A watch pulls them from the leaders of its range, so the stores buffer
//! nothing for a slow watch, and a [`Cursor`] resumes at any store. `docs/internals/design/feeds.md` has the rules.
//!
//! Invariants:
//! - A resolved ts comes after all changes up to that timestamp, and before all later changes. It never decreases
//!   (W13).
//! - A watch that cannot show a change ends with an error. It never skips a change (W14).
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
