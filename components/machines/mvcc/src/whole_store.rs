//! Reads of a store's local data that need no leadership of a region.
//!
//! Watches read their values in this way. So does the *last known* read: when a `serializable` read of etcd gets no
//! answer from the cluster, the gateway takes the newest version that its own store has (E4).

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use engine::StateRead;
use layer::{Alarm, Caller, Local, ReadError, Room, Turn, Waker};
use proto::kvrpcpb::{Context, GetRequest, GetResponse};
use types::{ColumnFamily, Instant, RegionDescriptor, RequestError, Timestamp};

use crate::key;
use crate::message::Request;
use crate::versions::{Version, Versions};

const LAST_KNOWN_SOURCE: &str = "raftyard_last_known";

/// The stand-in for the store in a read outside of any region. Such a read runs in one piece, and never waits.
struct WholeStore(RefCell<Room>);

struct NoWait;

impl Alarm for NoWait {
    fn set(self: Arc<Self>, _: Instant) {}
}

impl Caller for WholeStore {
    fn now(&self) -> Instant {
        Instant::ORIGIN
    }

    fn is_background(&self) -> bool {
        false
    }

    fn is_long(&self) -> bool {
        true
    }

    fn waker(&self) -> Waker {
        Waker::new(Arc::new(NoWait))
    }

    fn take_room(&self, bytes: usize) -> Result<(), RequestError> {
        self.0.borrow_mut()(bytes)
    }
}

pub(crate) fn read<T>(data: &dyn StateRead, room: Room, work: impl FnOnce(&Turn<'_>) -> T) -> T {
    work(&Turn::new(&RegionDescriptor::default(), data, &WholeStore(RefCell::new(room))))
}

/// Returns a request for a store's newest value of a key, which may be stale by any time (E4). The call must name no
/// region.
pub fn last_known_request(key: Bytes) -> Request {
    let context = Some(Context { request_source: LAST_KNOWN_SOURCE.to_owned(), ..Default::default() });
    GetRequest { context, key, version: Timestamp::MAX.0, need_commit_ts: true }.into()
}

pub(crate) fn wants_last_known(request: &GetRequest) -> bool {
    request.context.as_ref().is_some_and(|context| context.request_source == LAST_KNOWN_SOURCE)
}

/// Returns the newest local value of a key that has no lock. Each stored version was the true value at some time. But
/// "not found" proves nothing: the replica may just have been cleared for a raft snapshot.
pub(crate) fn last_known(store: &dyn Local, key: &[u8], room: Room) -> Result<GetResponse, ReadError> {
    let row = key::encode(key);
    let unknown = GetResponse { not_found: true, ..Default::default() };
    let Some(data) = store.region_at(&row).and_then(|_| store.snapshot()) else { return Ok(unknown) };
    read(&*data, room, |turn| match Versions(turn).visible(&row, Timestamp::MAX)?.filter(Version::has_value) {
        Some(Version { commit_ts, record }) if turn.get(ColumnFamily::Lock, &row)?.is_none() => {
            let value = Versions(turn).value(&row, record)?;
            turn.take_room(value.len())?;
            Ok(GetResponse { value, commit_ts: commit_ts.0, ..Default::default() })
        }
        _ => Ok(unknown),
    })
}
