//! A watch whose steps the checkers see.

use bytes::Bytes;
use txn::Client;
use txn::watch::{self, Batch, ByteWatch, Cursor, Order, Start, WatchError, WatchOptions};
use types::{KeyRange, StoreId, Timestamp};

use crate::check::txn::TxnEvent;
use crate::observation::Event;
use crate::observation::recorder::Recorder;
use crate::observation::trace::Kind;
use crate::observation::watch::{Change, Origin, Part, WatchEvent};
use crate::setup::shape::CLUSTER;

const GAVE: Kind = Kind { name: "watch gives", numbers: "watch changes mark" };

/// A cursor as a program stores it, and the number of its batch.
#[derive(Clone, Debug)]
pub(crate) struct Saved {
    batch: u64,
    cursor: Bytes,
}

/// A [`Start`], with a cursor that the checkers know.
#[derive(Clone, Debug)]
pub(crate) enum WatchStart {
    Now,
    Snapshot,
    After(Timestamp),
    Behind(Saved),
}

pub(crate) struct ObservedWatch {
    number: u64,
    recorder: Recorder,
    pub(crate) watch: ByteWatch,
}

impl ObservedWatch {
    pub(crate) async fn open(
        client: &Client,
        recorder: &Recorder,
        range: KeyRange,
        from: WatchStart,
        options: WatchOptions,
    ) -> Result<Self, WatchError> {
        let number = recorder.number_request();
        let has_previous = options.previous;
        let start = match &from {
            WatchStart::Now => Start::Now,
            WatchStart::Snapshot => Start::Snapshot,
            WatchStart::After(at) => Start::After(*at),
            WatchStart::Behind(saved) => Start::Resume(Cursor::from_bytes(&saved.cursor).expect("the cursor is whole")),
        };
        recorder.explain(|| format!("watch {number} opens: {range:?} {start:?} {options:?}"));
        let opened = client.watch(CLUSTER, range.clone(), start, options).await;
        let origin = match (from, &opened) {
            // The opening has timed out.
            (_, Err(error @ WatchError::Failed(_))) | (WatchStart::Now | WatchStart::Snapshot, Err(error)) => {
                return Err(error.clone());
            }
            (WatchStart::Now, Ok(watch)) => Origin::After(watch.start()),
            (WatchStart::Snapshot, Ok(watch)) => Origin::Snapshot(watch.start()),
            (WatchStart::After(at), _) => Origin::After(at),
            (WatchStart::Behind(saved), _) => Origin::Behind(saved.batch),
        };
        tell(recorder, WatchEvent::Opened { watch: number, range, origin, has_previous });
        let watch = opened.inspect_err(|error| tell_end(recorder, number, error))?;
        Ok(Self { number, recorder: recorder.clone(), watch })
    }

    pub(crate) async fn next(&mut self) -> Result<(Batch, Saved), WatchError> {
        let Self { number, recorder, watch } = self;
        let next = watch.next().await.expect("a watch ends only after an error");
        let batch = next.inspect_err(|error| tell_end(recorder, *number, error))?;
        let saved = Saved { batch: recorder.number_request(), cursor: batch.cursor.to_bytes() };
        let part = match batch.order {
            _ if batch.is_snapshot => Part::Snapshot,
            Order::Commit => Part::Commits,
            _ => Part::Window,
        };
        recorder.note(0, GAVE, &[*number, batch.changes.len() as u64, batch.resolved.map_or(0, Timestamp::get)]);
        recorder.explain(|| format!("{batch:?}"));
        let changes = batch.changes.iter().cloned().map(change_of).collect();
        tell(recorder, WatchEvent::Gave { watch: *number, batch: saved.batch, part, changes, mark: batch.resolved });
        Ok((batch, saved))
    }
}

fn change_of(watch::Change { key, value, start, commit, previous, .. }: watch::Change) -> Change {
    let previous = previous.map(|previous| (previous.value, previous.commit));
    Change { key, start_ts: start, commit_ts: commit, value, previous }
}

fn tell_end(recorder: &Recorder, watch: u64, error: &WatchError) {
    recorder.tell(0, "watch ends", format!("{watch}: {error:?}"));
    tell(recorder, WatchEvent::Ended { watch, error: error.clone() });
}

/// Also a dead process tells: its cursors may be saved already.
fn tell(recorder: &Recorder, event: WatchEvent) {
    recorder.observe(StoreId(0), Event::Txn(TxnEvent::Watch(event)));
}
