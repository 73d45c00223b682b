//! Reads events that are older than the hub's ring, for one watcher.
//!
//! A task reads them and holds them, and the watcher's stream only borrows them. So a client that stops reading keeps
//! no memory, and stops no other fetch.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{self, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use layer::unless;
use txn::watch::{Limits, Start, WatchError, WatchOptions};
use types::KeyRange;

use super::hub::Hub;
use super::ring::{Assembly, Ring};
use crate::turns::Turn;
use crate::{records, revision};

/// The most fetches of a front that have events in memory.
const LANES: usize = 8;
/// A revision above this size and above the memory of a lane is *large*. Only one fetch at a time holds large
/// revisions.
const LARGE_BYTES: usize = 1 << 20;
/// How long a task holds its events. A slower client has them read again.
const HOLD: Duration = Duration::from_secs(5);
/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(250);

pub enum Fetched {
    /// The events from the watcher's position on. If they are gone, the watcher fetches again.
    Events(Weak<Ring>),
    /// The watcher can go on only at this revision: the history begins there, or the revision before it is too large.
    Compacted(i64),
}

/// A fetch at work. It ends when this is dropped.
pub struct Fetch {
    result: oneshot::Receiver<Fetched>,
    fetched: Option<Fetched>,
    _running: oneshot::Sender<()>,
}

impl Fetch {
    /// Reads the events of a client's range above a revision, until the hub's ring has the next ones or the memory is
    /// used.
    pub fn start(hub: &Arc<Hub>, keys: KeyRange, wants_previous: bool, after: i64) -> Self {
        let (running, ended) = oneshot::channel::<()>();
        let (sender, result) = oneshot::channel();
        let task = run(Arc::clone(hub), keys, wants_previous, after, sender);
        hub.context.host().spawn(unless(ended, task).map(drop));
        Self { result, fetched: None, _running: running }
    }

    pub fn poll(&mut self, context: &mut task::Context<'_>) -> Poll<&Fetched> {
        let fetched = match self.fetched.take() {
            Some(fetched) => fetched,
            None => task::ready!(self.result.poll_unpin(context)).unwrap_or(Fetched::Events(Weak::new())),
        };
        Poll::Ready(self.fetched.insert(fetched))
    }
}

async fn run(hub: Arc<Hub>, keys: KeyRange, wants_previous: bool, after: i64, sender: oneshot::Sender<Fetched>) {
    let host = hub.context.host();
    let _turn = hub.lanes.wait(hub.fetches.fetch_add(1, Ordering::Relaxed) % LANES).await;
    // A send fails only if the watcher is gone, and then this task ends too.
    match read(&hub, &keys, wants_previous, after).await {
        Ok(Read::Events(ring, _large_turn)) => {
            let ring = Arc::new(ring);
            let _ = sender.send(Fetched::Events(Arc::downgrade(&ring)));
            host.sleep(HOLD).await;
        }
        Ok(Read::TooLarge(revision)) => drop(sender.send(Fetched::Compacted(revision + 1))),
        Err(WatchError::HistoryGone { oldest }) => drop(sender.send(Fetched::Compacted(revision::of(oldest) + 1))),
        Err(_) => host.sleep(PAUSE).await,
    }
}

enum Read<'a> {
    /// With the turn for large revisions, if the events needed it.
    Events(Ring, Option<Turn<'a, usize>>),
    TooLarge(i64),
}

async fn read<'a>(hub: &'a Hub, keys: &KeyRange, wants_previous: bool, after: i64) -> Result<Read<'a>, WatchError> {
    let context = &hub.context;
    let max_bytes = context.config.ring_bytes.div_ceil(LANES);
    let limits = Limits { catch_up_bytes: max_bytes, batch_bytes: Limits::default().batch_bytes.min(max_bytes) };
    let options = WatchOptions::default().previous(true).limits(limits);
    let start = Start::After(revision::timestamp(after));
    let mut watch = context.client().watch(context.config.cluster, records::stored_range(keys), start, options).await?;
    let goal = hub.span().map_or(after, |(_, mark)| mark);
    watch.handle().want(revision::timestamp(goal));
    let mut ring = Ring::new(after);
    let max_revision_bytes = context.config.max_revision_bytes();
    let mut assembly = Assembly::new(max_revision_bytes, wants_previous);
    let mut large_turn = None;
    while ring.mark < goal && ring.bytes < max_bytes {
        let piece = assembly.take(watch.next().await.expect("a watch ends only after an error")?);
        let commits = piece.commits.iter().map(Arc::as_ref).chain(assembly.open());
        let (bytes, revision) = commits.map(|commit| (commit.bytes, commit.revision)).max().unwrap_or_default();
        if bytes > max_revision_bytes {
            return Ok(Read::TooLarge(revision));
        }
        if bytes > max_bytes.max(LARGE_BYTES) && large_turn.is_none() {
            large_turn = Some(hub.lanes.wait(LANES).await);
        }
        ring.push(piece)?;
    }
    Ok(Read::Events(ring, large_turn))
}
