//! Random requests for the etcd port (J15).

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as pb};

use super::draw::{Draw, May};
use super::model::{Model, pick};

pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";

/// No grant on keys of this port has the first one.
pub const KEYS: [&str; 10] = ["0", "a", "a/1", "a/2", "a0", "b/1", "b/2", "c/1", "c/2", "z"];
pub const BOUNDS: [&str; 8] = ["a/", "a/2", "a0", "b/", "b0", "c/", "c/1", "c0"];

/// A lease, and whether the user may use it.
pub type Lease = (i64, Option<bool>);

pub fn stored(key: &str) -> Bytes {
    format!("etcd/k/{key}").into()
}

pub fn operation(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Changes and shows a key that no user may write.
pub fn foreign_swap() -> pb::TxnRequest {
    let put = message!(pb::PutRequest { key: KEYS[0].into(), prev_kv: true });
    message!(pb::TxnRequest { success: vec![operation(Request::RequestPut(put))] })
}

fn swaps(model: &Model, key: &[u8]) -> bool {
    model.reads(key) && model.writes_at_etcd(key)
}

fn of_write(shows_previous: bool) -> May {
    if shows_previous { swaps } else { Model::writes_at_etcd }
}

fn key(draw: &mut Draw, may: May) -> Bytes {
    draw.part(|draw| {
        let key = pick(&mut draw.rng, &KEYS);
        (Bytes::from(key), Some(may(&draw.model, &stored(key))))
    })
}

/// A key and a `range_end`.
fn range(draw: &mut Draw, may: May) -> (Bytes, Bytes) {
    if draw.rng.one_in(3) {
        return (key(draw, may), Bytes::new());
    }
    draw.part(|draw| {
        let [start, end] = [(); 2].map(|()| if draw.rng.one_in(5) { "\0" } else { pick(&mut draw.rng, &BOUNDS) });
        let stored_end = if end == "\0" { Bytes::from("etcd/k0") } else { stored(end) };
        ((Bytes::from(start), Bytes::from(end)), draw.model.all(&stored(start), &stored_end, may))
    })
}

fn lease(draw: &mut Draw, leases: &[Lease]) -> i64 {
    let (id, verdict) = pick(&mut draw.rng, leases);
    draw.note(verdict);
    id
}

fn get(draw: &mut Draw) -> pb::RangeRequest {
    let (key, range_end) = range(draw, Model::reads);
    let sort_order = pick(&mut draw.rng, &[0, 1, 2]);
    message!(pb::RangeRequest { key, range_end, sort_order, serializable: draw.flag(), count_only: draw.rng.one_in(5) })
}

fn put(draw: &mut Draw, leases: &[Lease]) -> pb::PutRequest {
    let prev_kv = draw.flag();
    let lease = if draw.rng.one_in(3) { lease(draw, leases) } else { 0 };
    let ignore_value = draw.rng.one_in(4);
    let value = if ignore_value { Bytes::new() } else { draw.value() };
    message!(pb::PutRequest { key: key(draw, of_write(prev_kv)), value, lease, prev_kv, ignore_value })
}

fn delete(draw: &mut Draw) -> pb::DeleteRangeRequest {
    let prev_kv = draw.flag();
    let (key, range_end) = range(draw, of_write(prev_kv));
    pb::DeleteRangeRequest { key, range_end, prev_kv }
}

fn txn(draw: &mut Draw, leases: &[Lease], depth: u32) -> pb::TxnRequest {
    let mut whole = pb::TxnRequest::default();
    if draw.flag() {
        let (key, range_end) = range(draw, Model::reads);
        whole.compare.push(message!(pb::Compare { key, range_end, result: pick(&mut draw.rng, &[0, 1]) }));
    }
    for _ in 0..=draw.rng.below(2) {
        let request = match draw.rng.below(5) {
            0 | 1 if depth < 3 => Request::RequestTxn(txn(draw, leases, depth + 1)),
            2 => Request::RequestPut(put(draw, leases)),
            3 => Request::RequestDeleteRange(delete(draw)),
            _ => Request::RequestRange(get(draw)),
        };
        let branch = if draw.rng.one_in(3) { &mut whole.failure } else { &mut whole.success };
        branch.push(operation(request));
    }
    whole
}

pub fn watch(draw: &mut Draw, start_revision: i64) -> pb::WatchRequest {
    let (key, range_end) = range(draw, Model::reads);
    let create = message!(pb::WatchCreateRequest { key, range_end, start_revision, prev_kv: true });
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// The path and the message of a request. The first lease is the user's, and the second one has the first key.
pub fn any(draw: &mut Draw, leases: &[Lease]) -> (&'static str, Vec<u8>) {
    match draw.rng.below(20) {
        0..=2 => ("/etcdserverpb.KV/Range", get(draw).encode_to_vec()),
        3..=5 => ("/etcdserverpb.KV/Put", put(draw, leases).encode_to_vec()),
        6 => ("/etcdserverpb.KV/DeleteRange", delete(draw).encode_to_vec()),
        7 => ("/etcdserverpb.Lease/LeaseRevoke", pb::LeaseRevokeRequest { id: lease(draw, leases) }.encode_to_vec()),
        8 => {
            let renewal = pb::LeaseKeepAliveRequest { id: lease(draw, leases) };
            ("/etcdserverpb.Lease/LeaseKeepAlive", renewal.encode_to_vec())
        }
        // A grant of an id that exists must not give the lease to the user.
        9 | 10 => (GRANT, pb::LeaseGrantRequest { id: pick(&mut draw.rng, leases).0, ttl: 86_400 }.encode_to_vec()),
        11 => {
            let question = pb::LeaseTimeToLiveRequest { id: leases[1].0, keys: draw.flag() };
            draw.note(Some(!question.keys || draw.model.reads(&stored(KEYS[0]))));
            ("/etcdserverpb.Lease/LeaseTimeToLive", question.encode_to_vec())
        }
        12 => ("/v3lockpb.Lock/Unlock", pb::UnlockRequest { key: key(draw, Model::writes_at_etcd) }.encode_to_vec()),
        13 => {
            let (name, start, end) = pick(&mut draw.rng, &[("a", "a/", "a0"), ("b", "b/", "b0"), ("c", "c/", "c0")]);
            draw.note(draw.model.all(&stored(start), &stored(end), Model::reads));
            ("/v3electionpb.Election/Leader", pb::LeaderRequest { name: name.into() }.encode_to_vec())
        }
        _ => (TXN, txn(draw, leases, 0).encode_to_vec()),
    }
}
