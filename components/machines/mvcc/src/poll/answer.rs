//! The last step of a watch's `Poll`: fills the answer with values and locks.
//!
//! The step before has computed the resolved ts, has picked the versions from the store's in-memory journal, and has
//! taken a snapshot. The journal has only keys and timestamps, so this step reads the rest from that snapshot.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use layer::{ReadError, Room, Turn};
use parking_lot::Mutex;
use proto::kvrpcpb::LockInfo;
use proto::txn::{Change, PollResponse};
use types::ColumnFamily;

use super::resolve::{Resolved, Round, position};
use crate::errors::{lock_bytes, lock_info};
use crate::feed_reads::change_bytes;
use crate::history;
use crate::journal::{Listed, Recent};
use crate::record::Lock;
use crate::state::Mvcc;
use crate::versions::Versions;
use crate::{key, whole_store};

pub(super) fn read(mvcc: &Mvcc, round: &Round, resolved: Resolved, room: Room) -> Result<Box<PollResponse>, ReadError> {
    // Check the safe point after the snapshot. Each version that GC has removed from the snapshot then lies at or below
    // the safe point that the store knows now (T18, W14).
    let is_kept = history::encloses(&round.request.start_key, &round.request.end_key);
    let oldest = history::oldest(mvcc.safe_points(), is_kept);
    if round.needed() < oldest {
        return Ok(Box::new(PollResponse { oldest_ts: oldest.0, ..PollResponse::default() }));
    }
    if !round.request.is_held {
        mvcc.note_used(round.needed());
    }
    let data = Arc::clone(&resolved.data);
    let response = whole_store::read(&*data, room, |turn| fill(turn, round, resolved))?;
    Ok(Box::new(PollResponse { keeps_range_deletes: mvcc.keeps_range_deletes(), has_true_cover: true, ..response }))
}

fn fill(turn: &Turn<'_>, round: &Round, resolved: Resolved) -> Result<PollResponse, ReadError> {
    let Resolved { mut response, versions, has_more, change_bytes: mean_bytes, recent, .. } = resolved;
    for head in std::mem::take(&mut response.locks) {
        let stored =
            turn.get(ColumnFamily::Lock, &key::encode(&head.key))?.map(|lock| Lock::decode(&lock)).transpose()?;
        // The lock may have ended after the journal was updated, and before the snapshot was taken.
        if let Some(lock) = stored.filter(|lock| lock.start_ts.0 == head.lock_version) {
            let info = LockInfo { secondaries: Vec::new(), ..lock_info(&head.key, &lock) };
            turn.take_room(lock_bytes(&info))?;
            response.locks.push(info);
        }
    }
    let mut room = round.max_bytes();
    for (count, listed) in (1..).zip(&versions) {
        if let Some(change) = change(turn, &recent, listed, round.request.previous)? {
            turn.take_room(change_bytes(&change))?;
            room = room.saturating_sub(change_bytes(&change));
            response.changes.push(change);
        }
        let is_full = if count == versions.len() { has_more } else { room == 0 };
        if is_full {
            mean_bytes.store((round.max_bytes() - room) / count, Ordering::Relaxed);
            response.full = Some(position(listed)?);
            break;
        }
    }
    Ok(response)
}

fn change(
    turn: &Turn<'_>,
    recent: &Mutex<Recent>,
    listed: &Listed,
    previous: bool,
) -> Result<Option<Change>, ReadError> {
    if let Some(change) = recent.lock().get(listed, previous) {
        return Ok(Some(change));
    }
    let (commit_ts, row) = listed;
    let Some(version) = Versions(turn).at(row, *commit_ts)? else { return Ok(None) };
    let change = Versions(turn).change(row, version, previous)?;
    recent.lock().add(listed, previous, &change);
    Ok(Some(change))
}
