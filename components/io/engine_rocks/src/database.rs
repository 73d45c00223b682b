//! An open database, which is not closed while the process exits.
//!
//! The exit destroys RocksDB's static objects, while other threads still run. A close on such a thread then locks a
//! destroyed mutex, and aborts the process. Any thread may drop the last handle of an engine, also a thread of the
//! embedding program. So the exit waits for the closes that have begun, and later ones are left out. For the data that
//! is a crash, which loses no acknowledged write.

use std::ops::Deref;
use std::sync::Once;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rocksdb::DB;

/// A close may hang with its disk, and the process must end all the same.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

static CLOSES: Mutex<Closes> = Mutex::new(Closes { running: 0, are_over: false });
static CLOSED: Condvar = Condvar::new();

struct Closes {
    running: usize,
    /// The exit has begun.
    are_over: bool,
}

/// `None` only while it is dropped.
pub(crate) struct Database(Option<DB>);

impl From<DB> for Database {
    fn from(db: DB) -> Self {
        static HANDLER: Once = Once::new();
        // After the first open, which has made the static objects: the exit calls the newest handler first.
        // SAFETY: the handler does not unwind, and uses only statics without a destructor.
        HANDLER.call_once(|| _ = unsafe { libc::atexit(end_closes) });
        Self(Some(db))
    }
}

extern "C" fn end_closes() {
    let mut closes = CLOSES.lock();
    closes.are_over = true;
    CLOSED.wait_while_for(&mut closes, |closes| closes.running > 0, EXIT_TIMEOUT);
}

impl Deref for Database {
    type Target = DB;

    fn deref(&self) -> &DB {
        self.0.as_ref().expect("the database is closed by drop alone")
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        let mut closes = CLOSES.lock();
        if closes.are_over {
            return std::mem::forget(self.0.take());
        }
        closes.running += 1;
        drop(closes);
        self.0 = None;
        CLOSES.lock().running -= 1;
        CLOSED.notify_all();
    }
}
