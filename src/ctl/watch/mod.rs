//! `raftyard ctl watch`: a JSON line for each change of a range. A server runs the reader, so a read-only certificate
//! is enough.
//!
//! Invariant: first the lines, then the cursor file, then the hold (W20). After a crash at any point, a restart repeats
//! lines and skips none.
//!
//! Reading order: `args`, this file, `lines`, `cursor_file`; for raw clusters `raw`.

mod args;
mod cursor_file;
mod lines;
mod raw;

use std::future::pending;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use client::feed::{FeedError, RemoteWatch};
use parking_lot::Mutex;
use proto::feed::watch_request::Start;
use proto::feed::{WatchRequest, WatchResponse};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};
use txn::watch::Cursor;
use types::{ClusterKind, KeyRange, Timestamp};

pub use self::args::WatchArgs;
use self::cursor_file::CursorFile;
use self::lines::Lines;
use super::output::{Output, printable};
use super::{AdminClient, CtlArgs, CtlError, data};

/// The least time between two writes of the cursor file, each of which waits for the disk.
const SAVE_PAUSE: Duration = Duration::from_millis(50);
/// The least time between two moves of the hold, each of which is a write of the coordinator.
const HOLD_PAUSE: Duration = Duration::from_secs(2);
/// The time between two reads that keep the history.
const HISTORY_PAUSE: Duration = Duration::from_secs(1);
/// How long a watch stands still before the command says why.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How often an open cluster is asked for its kind.
const KIND_PAUSE: Duration = Duration::from_millis(200);
/// After a signal, a command that is blocked by its output ends after this time, with this status.
const LAST_WAIT: Duration = Duration::from_secs(3);
const STATUS_TERMINATED: i32 = 143;

/// Watches until a signal, a closed output, or an error that no other server would mend. The runtime needs a worker.
pub async fn run(args: &CtlArgs, admin: &AdminClient, output: Output, wanted: &WatchArgs) -> Result<(), CtlError> {
    let range = wanted.range.parse(output.keys)?;
    let (file, saved) = wanted.cursor_file.as_deref().map(CursorFile::open).transpose()?.unzip();
    let start = first_start(wanted, saved.flatten(), &range, output)?;
    let pd = data::connect(args, args.timeout()).await?;
    // Before the wait for the kind: the first transaction decides the kind, and must be shown.
    let began = pd.timestamps(1).await?;
    let (kind, has_waited) = wait_for_kind(admin).await?;
    if kind == ClusterKind::Raw {
        return raw::run(args, pd, output, wanted, range).await;
    }
    let client = client::layer::transactions(pd.clone());
    tokio::spawn(data::etcd_keys::tell_watcher(admin.clone(), client.clone(), range.clone()));
    let lines = Lines::new(output.keys, wanted.marks)?;
    let written = Arc::default();
    tokio::spawn(keep_history(client, Arc::clone(&written), Arc::clone(&lines.has_moved)));
    let request = WatchRequest {
        start_key: range.start,
        end_key: range.end,
        start: start.or(has_waited.then_some(Start::AfterTs(began.get()))),
        previous: wanted.previous,
        any_order: wanted.any_order,
    };
    let watcher = Watcher {
        watch: RemoteWatch::new(pd, args.pd.clone(), request, began),
        lines,
        written,
        file,
        wanted,
        unsaved: None,
        unheld: None,
        held: Bytes::new(),
        next_save: Instant::now(),
        next_hold: Instant::now(),
    };
    watcher.run(Trouble::new(args), wanted.once.then_some(began)).await
}

/// Keeps the history of the written lines while the output takes lines (W14). The server is megabytes ahead of a slow
/// output, and cannot tell it from one that has stopped.
async fn keep_history(client: txn::Client, written: Arc<Mutex<Bytes>>, has_moved: Arc<AtomicBool>) {
    loop {
        sleep(HISTORY_PAUSE).await;
        let is_read = has_moved.swap(false, Ordering::Relaxed);
        let cursor = Cursor::from_bytes(&written.lock());
        if let Some(cursor) = cursor.ok().filter(|_| is_read) {
            client.keep_history(&cursor).await;
        }
    }
}

/// A saved cursor wins over the flags, so that a restart needs no other command line.
fn first_start(
    wanted: &WatchArgs,
    saved: Option<Cursor>,
    range: &KeyRange,
    output: Output,
) -> Result<Option<Start>, CtlError> {
    match saved {
        Some(cursor) if cursor.range() != range => Err(CtlError::Usage(format!(
            "the cursor file is for the keys from {}, and not from {}: give the range of its first run, or another file",
            output.keys.range(cursor.range()),
            output.keys.range(range)
        ))),
        Some(cursor) => Ok(Some(Start::Cursor(cursor.to_bytes()))),
        None if wanted.snapshot => Ok(Some(Start::Snapshot(true))),
        None => Ok(wanted.after.map(Start::AfterTs)),
    }
}

/// A request to a store would decide an open cluster for life (T21). Gives the kind, and whether the cluster was open.
async fn wait_for_kind(admin: &AdminClient) -> Result<(ClusterKind, bool), CtlError> {
    let mut kind = admin.kind().await?;
    let was_open = kind == ClusterKind::Open;
    if was_open {
        eprintln!("waiting: the cluster is new, and its first write decides whether it is raw or transactional");
    }
    while kind == ClusterKind::Open {
        sleep(KIND_PAUSE).await;
        kind = admin.kind().await.unwrap_or(kind);
    }
    let has_watches = kind == ClusterKind::TXN || kind == ClusterKind::Raw;
    if has_watches { Ok((kind, was_open)) } else { Err(CtlError::NoTransactions(kind)) }
}

struct Watcher<'a> {
    watch: RemoteWatch,
    lines: Lines,
    /// The cursor behind the written lines.
    written: Arc<Mutex<Bytes>>,
    file: Option<CursorFile>,
    wanted: &'a WatchArgs,
    /// The cursor behind the written lines, until the file has it.
    unsaved: Option<Bytes>,
    /// The cursor in the file, until the hold has moved there.
    unheld: Option<Bytes>,
    /// The cursor at which the hold was last set.
    held: Bytes,
    next_save: Instant,
    next_hold: Instant,
}

impl Watcher<'_> {
    /// With `until`, it ends at the first mark from that timestamp on.
    async fn run(mut self, mut trouble: Trouble, until: Option<Timestamp>) -> Result<(), CtlError> {
        let mut signal = pin!(next_signal()?);
        let mut closed = pin!(lines::closed());
        let outcome = loop {
            let next = tokio::select! {
                next = self.watch.next() => next,
                () = sleep_until(self.next_save), if self.unsaved.is_some() => {
                    self.save(false).await?;
                    continue;
                }
                () = &mut signal => break Ok(()),
                () = &mut closed => return Ok(()),
            };
            match trouble.judge(next) {
                Ok(None) => {}
                Ok(Some(response)) => {
                    match self.lines.write(&response) {
                        // The reader may have missed these lines, so their cursor is not saved.
                        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                        written => written?,
                    }
                    *self.written.lock() = response.cursor.clone();
                    self.unsaved = self.file.is_some().then_some(response.cursor);
                    // The first response has no changes. So the file has a cursor before the first line.
                    if Instant::now() >= self.next_save {
                        self.save(false).await?;
                    }
                    if until.is_some_and(|until| response.resolved_ts >= until.get()) {
                        break Ok(());
                    }
                }
                Err(error) => break Err(error.into()),
            }
        };
        let saved = self.save(true).await;
        outcome.and(saved)
    }

    async fn save(&mut self, is_last: bool) -> Result<(), CtlError> {
        if let Some((file, cursor)) = self.file.as_mut().zip(self.unsaved.take()) {
            // First: after a power cut, the cursor must not be ahead of the lines in a file.
            self.lines.sync()?;
            file.save(&cursor)?;
            self.unheld = Some(cursor);
            self.next_save = Instant::now() + SAVE_PAUSE;
        }
        // A watch that stands still repeats its cursor. Its hold must then run out, or the disks would fill.
        let moved = self.unheld.clone().filter(|cursor| *cursor != self.held);
        let due = self.wanted.hold.as_ref().zip(moved).filter(|_| is_last || Instant::now() >= self.next_hold);
        let Some((name, cursor)) = due else { return Ok(()) };
        // Last: a hold that is ahead of the file would let the history of the file's cursor go.
        match self.watch.hold(name, cursor.clone(), self.wanted.hold_for).await {
            Ok(true) => {
                self.held = cursor;
                self.next_hold = Instant::now() + HOLD_PAUSE;
            }
            Err(error) if is_last || !error.is_retryable() => return Err(error.into()),
            // The next save tries again.
            Ok(false) | Err(_) => {}
        }
        Ok(())
    }
}

/// Tells people why a watch stands still, and decides when to give up.
struct Trouble {
    timeout: Duration,
    has_timeout: bool,
    /// Of the last response that has moved the watch.
    cursor: Bytes,
    since: Option<Instant>,
    is_told: bool,
    /// Whether all servers so far were of an earlier release.
    is_all_earlier: bool,
    misses_range_deletes: bool,
}

impl Trouble {
    fn new(args: &CtlArgs) -> Self {
        Self {
            timeout: args.timeout(),
            has_timeout: args.has_timeout,
            cursor: Bytes::new(),
            since: None,
            is_told: false,
            is_all_earlier: true,
            misses_range_deletes: false,
        }
    }

    /// The response of a try, if it has one. An error ends the command.
    fn judge(&mut self, next: Result<WatchResponse, FeedError>) -> Result<Option<WatchResponse>, FeedError> {
        let Some(response) = self.bear(next)? else { return Ok(None) };
        if response.misses_range_deletes && !self.misses_range_deletes {
            self.misses_range_deletes = true;
            eprintln!("warning: this watch misses range deletes: set txn.range-deletes = \"versions\" at all stores");
        }
        if !response.stall.is_empty() {
            self.note(&response.stall);
        } else if response.cursor != self.cursor {
            // A repeated cursor is no progress.
            self.cursor = response.cursor.clone();
            self.note_progress();
        }
        Ok(Some(response))
    }

    /// `None` after a failure that another try may mend.
    fn bear<T>(&mut self, next: Result<T, FeedError>) -> Result<Option<T>, FeedError> {
        self.is_all_earlier &= matches!(next, Err(FeedError::EarlierRelease { .. }));
        if let Some(error) = next.as_ref().err().filter(|error| error.is_retryable()) {
            let waited = self.note(&error.to_string());
            if waited < self.timeout || !(self.has_timeout || self.is_all_earlier) {
                return Ok(None);
            }
        }
        next.map(Some)
    }

    fn note_progress(&mut self) {
        if self.is_told {
            eprintln!("the watch goes on");
        }
        self.since = None;
        self.is_told = false;
    }

    /// Gives for how long the watch has stood still.
    fn note(&mut self, reason: &str) -> Duration {
        let waited = self.since.get_or_insert_with(Instant::now).elapsed();
        if waited >= STALL_TIMEOUT && !self.is_told {
            eprintln!("waiting: {}", printable(reason));
            self.is_told = true;
        }
        waited
    }
}

/// Ends at SIGINT or SIGTERM. A task waits for them, because the command may be blocked by its output.
fn next_signal() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let (tell, told) = oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        let _ = tell.send(());
        sleep(LAST_WAIT).await;
        std::process::exit(STATUS_TERMINATED);
    });
    Ok(async {
        if told.await.is_err() {
            pending().await
        }
    })
}
