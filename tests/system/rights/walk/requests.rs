//! The requests of the main port whose messages are authorized, and the ways in which each one can travel.

use bytes::Bytes;
use prost::Message;
use proto::{backup, feed, kvrpcpb as kv, txn as layer};
use txn::{LeaseId, LeaseRecords};

use super::draw::{Draw, May};
use super::model::{Model, pick};
use crate::support::raft_message::Fields;

pub const BATCH: &str = "/tikvpb.Tikv/BatchCommands";
pub const LAYERS: &str = "/raftyard.txn.Layers/Call";
pub const FEED: &str = "/raftyard.feed.Feed/Watch";
pub const NOTICES: &str = "/raftyard.feed.Notices/Watch";

/// The prefixes of the spaces "default", "own" and "other". No user has the last one.
pub const SPACES: [&str; 3] = ["raftyard/leases/", "raftyard/spaces/own/", "raftyard/spaces/other/"];
/// Root has this lease in the last space.
pub const LEASE: LeaseId = LeaseId(7);

#[derive(Clone, Copy)]
pub struct Kind {
    pub name: &'static str,
    /// The service that has a call of this name, or none.
    service: &'static str,
    /// Its field in a batch, and its number in the layer of transactions. Zero for none.
    field: u64,
    pub tag: u8,
}

const fn tikv(name: &'static str, field: u64, tag: u8) -> Kind {
    Kind { name, service: "tikvpb.Tikv", field, tag }
}

const fn of_layer(name: &'static str, tag: u8) -> Kind {
    Kind { name, service: "", field: 0, tag }
}

pub const RAW: &[Kind] = &[
    tikv("RawGet", 13, 0),
    tikv("RawBatchGet", 14, 0),
    tikv("RawPut", 15, 0),
    tikv("RawBatchPut", 16, 0),
    tikv("RawDelete", 17, 0),
    tikv("RawBatchDelete", 18, 0),
    tikv("RawScan", 19, 0),
    tikv("RawDeleteRange", 20, 0),
    tikv("RawBatchScan", 21, 0),
    tikv("RawGetKeyTTL", 0, 0),
    tikv("RawCompareAndSwap", 0, 0),
    tikv("RawChecksum", 0, 0),
    tikv("SplitRegion", 0, 0),
    Kind { name: "Export", service: "raftyard.backup.Exports", field: 0, tag: 0 },
    Kind { name: "Import", service: "raftyard.backup.Exports", field: 0, tag: 0 },
    of_layer("NoticePoll", 0),
];

pub const TRANSACTIONAL: &[Kind] = &[
    tikv("KvGet", 1, 1),
    tikv("KvBatchGet", 7, 2),
    tikv("KvScan", 2, 3),
    tikv("KvPrewrite", 3, 4),
    tikv("KvCommit", 4, 5),
    tikv("KvBatchRollback", 8, 6),
    tikv("KvCleanup", 6, 7),
    tikv("KvTxnHeartBeat", 26, 8),
    tikv("KvCheckTxnStatus", 25, 9),
    tikv("KvCheckSecondaryLocks", 33, 10),
    tikv("KvResolveLock", 10, 11),
    tikv("KvScanLock", 9, 12),
    tikv("KvPessimisticLock", 23, 13),
    tikv("KVPessimisticRollback", 24, 14),
    of_layer("Validate", 16),
    of_layer("Gc", 17),
    of_layer("Detect", 18),
    of_layer("Waits", 19),
    of_layer("Changes", 20),
    of_layer("News", 21),
    of_layer("Poll", 22),
    of_layer("RangeLock", 23),
    of_layer("Command", 24),
    of_layer("Procedure", 24),
    of_layer("Group", 25),
    of_layer("Seal", 28),
    of_layer("Retire", 26),
    of_layer("Renewal", 27),
    of_layer("Turn", 27),
    of_layer("Seat", 29),
];

/// These wait for each lock in their range.
pub const RANGE_DELETES: &[Kind] = &[tikv("KvDeleteRange", 12, 15), tikv("UnsafeDestroyRange", 0, 0)];

pub fn all() -> impl Iterator<Item = Kind> {
    [RAW, TRANSACTIONAL, RANGE_DELETES].concat().into_iter()
}

/// Each request to a region has its context in field 1.
pub fn addressed(context: &kv::Context, message: &[u8]) -> Vec<u8> {
    [&Fields::default().bytes(1, &context.encode_to_vec()).0[..], message].concat()
}

impl Kind {
    /// Draws a request. Gives the path and the message for each of its ways: alone, in a batch, in a call of the layer,
    /// and in both.
    pub fn draw(self, draw: &mut Draw, context: &kv::Context) -> Vec<(String, Vec<u8>)> {
        let body = if self.tag == 0 { raw(self.name, draw) } else { transactional(self.name, draw) };
        let batch = |field: u64, message: &[u8]| {
            (BATCH.to_owned(), Fields::default().bytes(1, &Fields::default().bytes(field, message).0).number(2, 1).0)
        };
        let mut ways = Vec::new();
        if !self.service.is_empty() {
            ways.push((format!("/{}/{}", self.service, self.name), addressed(context, &body)));
        }
        if self.field != 0 {
            ways.push(batch(self.field, &addressed(context, &body)));
        }
        if self.tag != 0 || ways.is_empty() {
            let (name, request) = if self.tag == 0 { ("raw", body) } else { ("txn", [body, vec![self.tag]].concat()) };
            let context = (!["News", "Poll", "NoticePoll"].contains(&self.name)).then(|| context.clone());
            let call = message!(layer::LayerRequest { context, layer: name.to_owned(), request: request.into() });
            ways.extend([batch(1000, &call.encode_to_vec()), (LAYERS.to_owned(), call.encode_to_vec())]);
        }
        ways
    }
}

macro_rules! encoded {
    ($($fields:tt)*) => { message!($($fields)*).encode_to_vec() };
}

fn ranges(draw: &mut Draw, may: May) -> Vec<kv::KeyRange> {
    draw.some(|draw| key_range(draw.range(may)))
}

fn key_range((start_key, end_key): (Bytes, Bytes)) -> kv::KeyRange {
    kv::KeyRange { start_key, end_key }
}

/// The requests that the layer of transactions does not have.
fn raw(name: &str, draw: &mut Draw) -> Vec<u8> {
    let reverse = draw.flag();
    match name {
        "RawGet" | "RawGetKeyTTL" => encoded!(kv::RawGetRequest { key: draw.key(Model::gets) }),
        "RawBatchGet" => encoded!(kv::RawBatchGetRequest { keys: draw.some_keys(Model::gets) }),
        "RawPut" => {
            let ttl = pick(&mut draw.rng, &[0, 0, 86_400]);
            encoded!(kv::RawPutRequest { key: draw.key(Model::writes), value: draw.value(), ttl })
        }
        "RawBatchPut" => {
            let pairs = draw.some(|draw| message!(kv::KvPair { key: draw.key(Model::writes), value: draw.value() }));
            encoded!(kv::RawBatchPutRequest { pairs })
        }
        "RawDelete" => encoded!(kv::RawDeleteRequest { key: draw.key(Model::writes) }),
        "RawBatchDelete" => encoded!(kv::RawBatchDeleteRequest { keys: draw.some_keys(Model::writes) }),
        "RawCompareAndSwap" => {
            encoded!(kv::RawCasRequest { key: draw.key(Model::writes), value: draw.value(), previous_not_exist: true })
        }
        "RawScan" => {
            let (start_key, end_key) = draw.scan(reverse);
            encoded!(kv::RawScanRequest { start_key, end_key, reverse, limit: 100 })
        }
        "RawBatchScan" => {
            let ranges = draw.some(|draw| key_range(draw.scan(reverse)));
            // Such a range may end at the start of the next one.
            if ranges.iter().rev().skip(1).any(|range| range.end_key.is_empty()) {
                draw.verdict = None;
            }
            encoded!(kv::RawBatchScanRequest { ranges, reverse, each_limit: 100 })
        }
        "RawDeleteRange" | "UnsafeDestroyRange" => range_delete(draw),
        "RawChecksum" => encoded!(kv::RawChecksumRequest { ranges: ranges(draw, Model::reads) }),
        "Export" => {
            let (start, end) = draw.range(Model::reads);
            let export = message!(backup::Export { start, end, at: Some(Default::default()), with_ends: true });
            encoded!(backup::ExportRequest { export: Some(export) })
        }
        "NoticePoll" => {
            let (start_key, end_key) = draw.range(Model::reads);
            encoded!(layer::NoticePoll { start_key, end_key })
        }
        "Import" => {
            draw.note(Some(false));
            let pair = backup::Pair { key: draw.any_key(), value: draw.value() };
            encoded!(backup::ImportRequest { pairs: vec![pair], ends_ms: vec![0] })
        }
        "SplitRegion" => {
            draw.note(Some(false));
            encoded!(kv::SplitRegionRequest { split_keys: vec![draw.any_key()], is_raw_kv: true })
        }
        _ => panic!("{name} has no message"),
    }
}

/// All three range deletes have these fields.
fn range_delete(draw: &mut Draw) -> Vec<u8> {
    let (start_key, end_key) = draw.range(Model::clears);
    encoded!(kv::DeleteRangeRequest { start_key, end_key })
}

fn mutations(draw: &mut Draw, operations: &[kv::Op]) -> Vec<kv::Mutation> {
    let mut keys = draw.some_keys(Model::writes);
    keys.sort();
    keys.dedup();
    let mutation = |key: Bytes| {
        let op = pick(&mut draw.rng, operations);
        let value = if op == kv::Op::Put { draw.value() } else { Bytes::new() };
        message!(kv::Mutation { op: op as i32, key, value })
    };
    keys.into_iter().map(mutation).collect()
}

/// Without keys, a request is about all locks of its transaction (J9).
fn keys_or_none(draw: &mut Draw) -> Vec<Bytes> {
    if draw.strays && draw.flag() { Vec::new() } else { draw.some_keys(Model::writes) }
}

/// The user's locks expire at once, and no request waits for a lock.
fn transactional(name: &str, draw: &mut Draw) -> Vec<u8> {
    let now = draw.now;
    let start_version = draw.begun();
    match name {
        "KvGet" => encoded!(kv::GetRequest { key: draw.key(Model::gets), version: now }),
        "KvBatchGet" => encoded!(kv::BatchGetRequest { keys: draw.some_keys(Model::gets), version: now }),
        "KvScan" => {
            let reverse = draw.flag();
            let (start_key, end_key) = draw.scan(reverse);
            // This shows the values in root's locks.
            let context = draw.flag().then(|| message!(kv::Context { committed_locks: draw.foreign.clone() }));
            encoded!(kv::ScanRequest { context, start_key, end_key, reverse, limit: 100, version: now })
        }
        "KvPrewrite" => {
            let mutations = mutations(draw, &[kv::Op::Put, kv::Op::Put, kv::Op::Del, kv::Op::Lock]);
            let primary_lock = if draw.flag() { mutations[0].key.clone() } else { draw.key(Model::writes) };
            let use_async_commit = draw.rng.one_in(4);
            let secondaries = if use_async_commit { draw.some_keys(Model::writes) } else { Vec::new() };
            encoded!(kv::PrewriteRequest {
                mutations,
                primary_lock,
                secondaries,
                use_async_commit,
                try_one_pc: draw.flag(),
                start_version: draw.begin(),
                lock_ttl: 1,
            })
        }
        "KvPessimisticLock" => encoded!(kv::PessimisticLockRequest {
            mutations: mutations(draw, &[kv::Op::PessimisticLock]),
            primary_lock: draw.key(Model::writes),
            start_version: draw.begin(),
            for_update_ts: now,
            lock_ttl: 1,
            wait_timeout: -1,
            return_values: true,
        }),
        "KvCommit" => {
            encoded!(kv::CommitRequest { keys: draw.some_keys(Model::writes), start_version, commit_version: now })
        }
        "KvBatchRollback" => encoded!(kv::BatchRollbackRequest { keys: draw.some_keys(Model::writes), start_version }),
        "KvCleanup" => encoded!(kv::CleanupRequest { key: draw.key(Model::writes), start_version }),
        "KvTxnHeartBeat" => encoded!(kv::TxnHeartBeatRequest { primary_lock: draw.key(Model::writes), start_version }),
        "KvCheckTxnStatus" => encoded!(kv::CheckTxnStatusRequest {
            primary_key: draw.key(Model::writes),
            lock_ts: start_version,
            caller_start_ts: now,
            current_ts: pick(&mut draw.rng, &[now, u64::MAX]),
            rollback_if_not_exist: draw.flag(),
            verify_is_primary: draw.flag(),
        }),
        "KvCheckSecondaryLocks" => {
            encoded!(kv::CheckSecondaryLocksRequest { keys: draw.some_keys(Model::writes), start_version })
        }
        "KvResolveLock" => {
            let keys = keys_or_none(draw);
            let commit_version = pick(&mut draw.rng, &[0, now]);
            let txn_infos = vec![message!(kv::TxnInfo { txn: start_version, status: commit_version })];
            let start_version = pick(&mut draw.rng, &[0, start_version]);
            encoded!(kv::ResolveLockRequest { keys, start_version, commit_version, txn_infos })
        }
        "KVPessimisticRollback" => {
            encoded!(kv::PessimisticRollbackRequest { keys: keys_or_none(draw), start_version, for_update_ts: now })
        }
        "KvScanLock" => {
            let (start_key, end_key) = draw.range(Model::reads);
            encoded!(kv::ScanLockRequest { start_key, end_key, max_version: now })
        }
        "KvDeleteRange" => range_delete(draw),
        _ => of_our_clients(name, draw),
    }
}

fn of_our_clients(name: &str, draw: &mut Draw) -> Vec<u8> {
    let (now, after_ts) = (draw.now, draw.since);
    match name {
        "Validate" => {
            encoded!(layer::ValidateRequest { ranges: ranges(draw, Model::reads), start_ts: after_ts, commit_ts: now })
        }
        "Changes" => {
            let (start_key, end_key) = draw.range(Model::reads);
            encoded!(layer::ChangesRequest {
                start_key,
                end_key,
                after_ts,
                after_key: draw.flag().then(|| draw.any_key()),
                at_ts: now,
                wants_previous: draw.flag(),
                is_snapshot: draw.flag(),
                max_bytes: 1 << 20,
            })
        }
        "News" => {
            let (start_key, end_key) = draw.range(Model::reads);
            encoded!(layer::NewsRequest { start_key, end_key, after_ts })
        }
        "Poll" => {
            let (start_key, end_key) = draw.range(Model::reads);
            encoded!(layer::PollRequest { start_key, end_key, after_ts, previous: true })
        }
        "RangeLock" => {
            let ranges = vec![key_range(draw.range(Model::clears))];
            // The store leaves out what lies beyond WRITE (J13).
            draw.verdict = Some(true);
            encoded!(layer::RangeLockRequest { owner: 1, ranges, is_shared: true })
        }
        "Command" => {
            let mutations = mutations(draw, &[kv::Op::Put, kv::Op::Del]);
            let mut keys = Vec::from_iter(mutations.iter().map(|mutation| mutation.key.clone()));
            if draw.flag() {
                keys = vec![draw.key(Model::gets)];
            }
            encoded!(layer::CommandRequest { mutations, keys, start_ts: now })
        }
        "Procedure" => procedure(draw).encode_to_vec(),
        "Group" => {
            let commands = vec![procedure(draw)];
            draw.note(Some(false));
            encoded!(layer::GroupRequest { commands })
        }
        "Retire" => encoded!(layer::RetireRequest { start_ts: now, ranges: ranges(draw, Model::reads) }),
        "Renewal" => {
            encoded!(layer::RenewalRequest { key: draw.key(Model::writes), ttl_ms: 1000, reaper: 0, epoch: 0 })
        }
        "Turn" => {
            let key = draw.key(Model::writes);
            draw.note(Some(false));
            encoded!(layer::RenewalRequest { key, ttl_ms: 1000, reaper: 1, epoch: 0 })
        }
        "Gc" | "Detect" | "Seal" | "Seat" | "Waits" => {
            draw.note(Some(name == "Waits"));
            Vec::new()
        }
        _ => panic!("{name} has no message"),
    }
}

/// A procedure on foreign records, which often names a key of the user instead. The store declines it without a word,
/// so only the dump can tell (J13).
fn procedure(draw: &mut Draw) -> layer::CommandRequest {
    let procedure = pick(&mut draw.rng, &[1, 2, 2, 3, 4, 5]);
    let lease_prefix = Bytes::from(if procedure == 4 { "etcd/l/" } else { SPACES[2] });
    let argument = match procedure {
        1 => [draw.now, 86_400_000].map(u64::to_be_bytes).concat(),
        4 => super::etcd_requests::foreign_swap().encode_to_vec(),
        _ => LEASE.0.to_be_bytes().to_vec(),
    };
    let record = LeaseRecords::new(lease_prefix.clone()).countdown(LEASE);
    let keys = vec![if draw.rng.one_in(4) { record } else { draw.key(Model::writes) }];
    draw.verdict = None;
    message!(layer::CommandRequest {
        procedure,
        argument: argument.into(),
        lease_prefix,
        keys,
        start_ts: draw.now,
        is_renewal: draw.flag(),
        has_credit: procedure == 5,
    })
}

pub fn feed_watch(draw: &mut Draw) -> feed::WatchRequest {
    let (start_key, end_key) = draw.range(Model::reads);
    let start = Some(feed::watch_request::Start::Snapshot(true));
    message!(feed::WatchRequest { start_key, end_key, start, previous: true })
}

pub fn notices_watch(draw: &mut Draw) -> feed::NoticesRequest {
    let (start_key, end_key) = draw.range(Model::reads);
    message!(feed::NoticesRequest { start_key, end_key, with_pairs: true })
}
