//! Random requests of a user under random grants (J9 to J15).
//!
//! Each value of root names its key. No answer may have such a value beyond the user's READ, and root's dump may show
//! no change beyond its WRITE. The model also says which requests must pass, and which must be refused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use proto::{etcdserverpb as pb, feed, kvrpcpb as kv};
use raftyard::{ConnectOptions, connect_with};
use rights::{Key, Right, Scope};
use txn::{LeaseId, LeaseRecords};
use types::KeyRange;
use types::range::HexKey;
use types::seed::{Rng, Seed};
use xxhash_rust::xxh3::xxh3_128;

use super::draw::Draw;
use super::etcd_requests::{self, stored};
use super::model::{Model, pick};
use super::peer::{Peer, Reply};
use super::requests::{self, Kind, LEASE, SPACES, addressed};
use crate::rights::{ADMIN, Guarded, STORE, etcd_prefix, prefix, raw, transactional};
use crate::support::settings::{seed, short_or_long};
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

type Dump = BTreeMap<Bytes, Bytes>;

const KEYS: [&str; 14] =
    ["\0", "a", "a/", "a/1", "a/2", "a/2\0", "a0", "b/1", "b/2", "c/1", "c/2", "etcd/x", "raftyard/x", "z"];
/// The grants on ranges begin and end at these keys.
const BOUNDS: [&str; 8] = ["", "a/", "a/2", "a0", "b/", "b0", "c/1", "c0"];
/// Root never writes these keys, so a forged reservation would create them.
const ABSENT: [&str; 5] = ["a/absent", "b/absent", "c/absent", "etcd/k/absent", "raftyard/absent"];
const DAY_MS: u64 = 86_400_000;

fn marked(key: &[u8]) -> Bytes {
    format!("marked-{}-", HexKey(key)).into()
}

/// The value of `r/id`.
fn countdown(ttl_ms: u64, left_ms: u64, now: u64) -> Vec<u8> {
    [vec![1], [ttl_ms, left_ms, now, now].map(u64::to_be_bytes).concat()].concat()
}

fn random_grants(rng: &mut Rng, space: Option<&str>) -> Vec<(Right, Scope)> {
    let mut grants = BTreeMap::new();
    let rights = [Right::Read, Right::Write, Right::ReadWrite];
    let between = |rng: &mut Rng, bounds: &[&'static str]| {
        let at = rng.below(bounds.len() as u64 - 1) as usize;
        (Key(bounds[at].into()), Key(pick(rng, &bounds[at + 1..bounds.len().min(at + 3)]).into()))
    };
    for _ in 0..3 {
        let (start, end) = between(rng, &BOUNDS);
        grants.insert(Scope::Range(start, end), pick(rng, &rights));
    }
    match rng.below(8) {
        0 => grants.insert(Scope::All, pick(rng, &rights)),
        1 | 2 => grants.insert(KeyRange::new("s", "").into(), pick(rng, &rights)),
        _ => None,
    };
    grants.insert(prefix(pick(rng, &["a/", "b/", "c/"])), Right::ReadWrite);
    if let Some(space) = space {
        grants.insert(Scope::Leases(space.to_owned()), Right::ReadWrite);
        for _ in 0..3 {
            let (start, end) = between(rng, &etcd_requests::BOUNDS);
            let end = if rng.one_in(3) { Key(pick(rng, &["", "\0"]).into()) } else { end };
            grants.insert(Scope::Etcd(start, end), pick(rng, &rights));
        }
        grants.insert(etcd_prefix(pick(rng, &["a/", "b/", "c/"])), Right::ReadWrite);
    }
    grants.into_iter().map(|(scope, right)| (right, scope)).collect()
}

/// One server with one region, and rights on.
struct Scene {
    guarded: Guarded,
    root: Peer,
    context: kv::Context,
    /// How often each outcome was seen.
    counts: parking_lot::Mutex<BTreeMap<String, usize>>,
}

impl Scene {
    async fn start(shape: ClusterShape) -> Self {
        let guarded = Guarded::start(shape).await;
        guarded.enable().await;
        let region = guarded.cluster.routes().await.remove(0).descriptor;
        let context = message!(kv::Context { region_id: region.id.0, region_epoch: Some(region.epoch.into()) });
        Self { root: Peer::named(&guarded, ADMIN, guarded.address(0)), guarded, context, counts: Default::default() }
    }

    async fn ask<A: Message + Default>(&self, peer: &Peer, call: &str, request: impl Message) -> A {
        peer.ask(&format!("/tikvpb.Tikv/{call}"), &addressed(&self.context, &request.encode_to_vec())).await
    }

    fn count(&self, outcome: &str, times: usize) {
        *self.counts.lock().entry(outcome.to_owned()).or_default() += times;
    }

    /// A search that is always refused, or never, shows nothing.
    fn assert_frequent(&self, least: &[(&str, usize)]) {
        let counts = self.counts.lock();
        println!("{counts:#?}");
        for (outcome, least) in least {
            assert!(counts.get(*outcome).is_some_and(|count| count >= least), "{outcome:?} is rare");
        }
        self.guarded.cluster.assert_no_panic();
    }
}

/// A new user with its grants.
struct Round<'a> {
    scene: &'a Scene,
    name: String,
    user: Peer,
    draw: Draw,
    watches: Vec<Reply>,
}

impl<'a> Round<'a> {
    /// A user has a space of leases unless the cluster is raw.
    async fn begin(scene: &'a Scene, number: u64, space: Option<&str>) -> Self {
        let mut rng = Rng::new(Seed(seed()).hash(&[number]));
        let model = Model { grants: random_grants(&mut rng, space), lease_prefix: space.map(|_| SPACES[0]) };
        println!("CHAOS_SEED={}, round {number}: {model:?}", seed());
        let name = format!("user-{number}");
        scene.guarded.user_with(&name, &model.grants).await;
        let mut keys = KEYS.map(Bytes::from).to_vec();
        if space.is_some() {
            keys.extend(etcd_requests::KEYS.map(stored));
            for space in SPACES {
                keys.extend(["k/12345678a/1", "o/b/1", "o/z", "q/x"].map(|rest| Bytes::from(format!("{space}{rest}"))));
            }
        }
        let bounds = BOUNDS.into_iter().chain(SPACES).chain(["etcd/k/", "etcd/k0"]).map(Bytes::from).collect();
        let user = Peer::named(&scene.guarded, &name, scene.guarded.address(0));
        Self { scene, name, user, draw: Draw::new(rng, model, keys, bounds), watches: Vec::new() }
    }

    /// The verdict on all that was drawn since the last one.
    fn verdict(&mut self) -> Option<bool> {
        self.draw.verdict.replace(true)
    }

    fn check(&self, group: &str, request: &str, verdict: Option<bool>, reply: &Reply) {
        let text = reply.text();
        for rest in text.split("marked-").skip(1) {
            // The last frame of a watch may end within a value.
            let Some((hex, _)) = rest.split_once('-') else { continue };
            let key =
                Vec::from_iter((0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()));
            assert!(self.draw.model.gets(&key), "{request} shows the value of {}: {reply}", key.escape_ascii());
            self.scene.count(&format!("{group}: values"), 1);
        }
        if let Some(must_pass) = verdict {
            assert_eq!(!reply.is_refusal(), must_pass, "whether {request} passes: {reply}");
            self.scene.count(&format!("{group}: {}", if must_pass { "passed" } else { "refused" }), 1);
        }
    }

    /// Sends a request of one of these kinds, in one of its ways.
    async fn send(&mut self, kinds: &[Kind], context: &kv::Context) {
        let kind = pick(&mut self.draw.rng, kinds);
        let ways = kind.draw(&mut self.draw, context);
        let (path, body) = pick(&mut self.draw.rng, &ways);
        let reply = self.user.call(&path, &body).await;
        // In a batch, an unknown outcome has no answer (J12).
        let is_in_doubt = ["KvCommit", "KvCheckSecondaryLocks"].contains(&kind.name) && reply.text().is_empty();
        let verdict = self.verdict().filter(|_| !is_in_doubt);
        self.check("main", &format!("{} by {path} with {}", kind.name, body.escape_ascii()), verdict, &reply);
    }

    async fn watch(&mut self, peer: Option<&Peer>, path: &str, request: impl Message + std::fmt::Debug) {
        let reply = peer.unwrap_or(&self.user).call(path, &request.encode_to_vec()).await;
        let verdict = self.verdict();
        self.check("watch", &format!("{request:?}"), verdict, &reply);
        self.watches.push(reply);
    }

    /// Also a refused watch may have a stream that goes on.
    async fn end_watches(&mut self) {
        join_all(self.watches.iter_mut().map(|watch| watch.listen(Duration::from_millis(100)))).await;
        self.watches.iter().for_each(|watch| self.check("watch", "a watch", None, watch));
    }

    fn compare(&self, group: &str, before: &Dump, after: &Dump, may_change: fn(&Model, &[u8]) -> bool) {
        for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
            let (old, new) = (before.get(key), after.get(key));
            assert!(old == new || may_change(&self.draw.model, key), "{group}: {key:?} was {old:?}, and is {new:?}");
            self.scene.count(&format!("{group}: changes"), usize::from(old != new));
        }
    }
}

#[test]
fn random_raw_requests_stay_within_the_rights() {
    run(async {
        let scene = Scene::start(raw(1)).await;
        let dump = async || {
            let scan = message!(kv::RawScanRequest { limit: 1000 });
            // The answer to a scan has the same fields.
            let found: kv::RawBatchScanResponse = scene.ask(&scene.root, "RawScan", scan).await;
            assert_eq!(found.region_error, None);
            Dump::from_iter(found.kvs.into_iter().map(|pair| (pair.key, pair.value)))
        };
        let pairs = KEYS.map(|key| message!(kv::KvPair { key: key.into(), value: marked(key.as_bytes()) }));
        let fill = message!(kv::RawBatchPutRequest { pairs: pairs.to_vec() });
        for number in 0..short_or_long(6, 60) {
            let mut round = Round::begin(&scene, number, None).await;
            for _ in 0..6 {
                let filled: kv::RawBatchPutResponse = scene.ask(&scene.root, "RawBatchPut", fill.clone()).await;
                assert_eq!(filled, kv::RawBatchPutResponse::default());
                let before = dump().await;
                let watch = requests::notices_watch(&mut round.draw);
                round.watch(None, requests::NOTICES, watch).await;
                for _ in 0..25 {
                    round.send(requests::RAW, &scene.context).await;
                }
                round.compare("main", &before, &dump().await, Model::writes);
            }
            round.end_watches().await;
        }
        scene.assert_frequent(&[
            ("main: passed", 200),
            ("main: refused", 150),
            ("main: values", 50),
            ("main: changes", 20),
            ("watch: values", 1),
        ]);
    });
}

/// A round in a transactional cluster.
struct TxnRound<'a> {
    round: Round<'a>,
    /// A store's.
    client: &'a txn::Client,
    root_at_etcd: &'a Peer,
}

impl TxnRound<'_> {
    async fn now(&self) -> u64 {
        self.client.timestamp().await.unwrap().get()
    }

    /// Without the records that the etcd port keeps for itself.
    async fn dump(&self) -> Dump {
        let snapshot = self.client.snapshot(self.client.timestamp().await.unwrap());
        let mut dump = Dump::from_iter(snapshot.scan(KeyRange::all(), 100_000).await.unwrap());
        dump.retain(|key, _| !key.starts_with(b"etcd/") || key.starts_with(b"etcd/k/") || key == "etcd/x");
        dump
    }

    /// Root writes its keys of the main port again. Gives the dump.
    async fn fill(&mut self) -> Dump {
        let now = self.now().await;
        self.round.draw.since = now;
        let keys = &self.round.draw.keys;
        let fill = |txn: txn::Transaction| async move {
            keys.iter().filter(|key| !key.starts_with(b"etcd/k/")).for_each(|key| txn.put(key, marked(key)));
            ABSENT.iter().filter(|key| !key.starts_with("etcd/")).for_each(|key| txn.delete(key));
            txn.put(LeaseRecords::new(SPACES[2].into()).countdown(LEASE), countdown(DAY_MS, DAY_MS, now));
            Ok::<(), txn::Error>(())
        };
        self.client.transact(fill).await.unwrap();
        self.dump().await
    }

    /// The same at the etcd port, with leases for some keys. Gives the revision.
    async fn fill_etcd(&self, leased: &[(&str, i64)]) -> i64 {
        let puts = etcd_requests::KEYS.map(|key| {
            let lease = leased.iter().find(|(leased, _)| *leased == key).map_or(0, |(_, lease)| *lease);
            let put = message!(pb::PutRequest { key: key.into(), value: marked(&stored(key)), lease });
            etcd_requests::operation(pb::request_op::Request::RequestPut(put))
        });
        let fill = message!(pb::TxnRequest { success: puts.to_vec() }).encode_to_vec();
        self.root_at_etcd.ask::<pb::TxnResponse>(etcd_requests::TXN, &fill).await.header.unwrap().revision
    }

    /// Some watches name their range only in a cursor of root.
    async fn watch_feeds(&mut self) {
        for _ in 0..6 {
            let mut watch = requests::feed_watch(&mut self.round.draw);
            if self.round.draw.verdict == Some(false) && self.round.draw.flag() {
                let first: feed::WatchResponse =
                    self.round.scene.root.ask(requests::FEED, &watch.encode_to_vec()).await;
                watch = message!(feed::WatchRequest { start: Some(feed::watch_request::Start::Cursor(first.cursor)) });
            }
            self.round.watch(None, requests::FEED, watch).await;
        }
    }

    /// The keys that root's two transactions have locked.
    async fn locked(&self) -> BTreeSet<Bytes> {
        let scene = self.round.scene;
        let scan = message!(kv::ScanLockRequest { max_version: self.now().await });
        let locks = scene.ask::<kv::ScanLockResponse>(&scene.root, "KvScanLock", scan).await.locks.into_iter();
        locks.filter(|lock| self.round.draw.foreign.contains(&lock.lock_version)).map(|lock| lock.key).collect()
    }

    /// Rolls transactions back, by a request without keys.
    async fn roll_back(&self, peer: &Peer, starts: &[u64]) {
        let txn_infos = starts.iter().map(|start| message!(kv::TxnInfo { txn: *start })).collect();
        let resolve = message!(kv::ResolveLockRequest { txn_infos });
        let answer: kv::ResolveLockResponse = self.round.scene.ask(peer, "KvResolveLock", resolve).await;
        assert_eq!(answer, kv::ResolveLockResponse::default());
    }

    /// Root begins two transactions on random keys. The user may not write their primary keys.
    /// Gives the prewritten keys.
    async fn lock_as_root(&mut self) -> Vec<Bytes> {
        let scene = self.round.scene;
        let (first, second) = (self.now().await, self.now().await);
        let draw = &mut self.round.draw;
        draw.foreign = vec![first, second];
        let primaries = [Bytes::from("raftyard/x"), Bytes::from("etcd/x")];
        let mut keys = primaries.clone().map(|primary| vec![primary]);
        for key in KEYS.map(Bytes::from).into_iter().filter(|key| !primaries.contains(key)) {
            if let Some(keys) = keys.get_mut(draw.rng.below(5) as usize) {
                keys.push(key);
            }
        }
        let put = |key: &Bytes| message!(kv::Mutation { key: key.clone(), value: marked(key) });
        let prewrite = message!(kv::PrewriteRequest {
            mutations: keys[0].iter().map(put).collect(),
            primary_lock: primaries[0].clone(),
            start_version: first,
            min_commit_ts: first + 1,
            lock_ttl: 300_000,
        });
        let _: kv::PrewriteResponse = scene.ask(&scene.root, "KvPrewrite", prewrite).await;
        let claim = |key: &Bytes| message!(kv::Mutation { key: key.clone(), op: kv::Op::PessimisticLock as i32 });
        let lock = message!(kv::PessimisticLockRequest {
            mutations: keys[1].iter().map(claim).collect(),
            primary_lock: primaries[1].clone(),
            start_version: second,
            for_update_ts: second,
            lock_ttl: 300_000,
        });
        let _: kv::PessimisticLockResponse = scene.ask(&scene.root, "KvPessimisticLock", lock).await;
        assert_eq!(self.locked().await, BTreeSet::from_iter(keys.concat()));
        keys[0].clone()
    }

    async fn transact_among_foreign_locks(&mut self) {
        let scene = self.round.scene;
        let before = self.fill().await;
        let prewritten = self.lock_as_root().await;
        let locked = self.locked().await;
        let foreign = self.round.draw.foreign.clone();
        self.roll_back(&self.round.user, &foreign).await;
        let release = message!(kv::PessimisticRollbackRequest { start_version: foreign[1], for_update_ts: foreign[1] });
        let _: kv::PessimisticRollbackResponse = scene.ask(&self.round.user, "KVPessimisticRollback", release).await;
        assert_eq!(self.locked().await, locked, "a request without keys has ended a foreign lock");

        // The store may wait for a lock until the deadline.
        let hasty = kv::Context { max_execution_duration_ms: 200, ..scene.context.clone() };
        for _ in 0..100 {
            self.round.draw.now = self.now().await;
            self.round.send(requests::TRANSACTIONAL, &hasty).await;
        }
        let ended = &locked - &self.locked().await;
        let model = &self.round.draw.model;
        // The rollback of a secondary aborts its whole transaction (J10).
        let is_aborted = prewritten.iter().any(|key| ended.contains(key) && model.writes(key));
        assert!(
            ended.iter().all(|key| model.writes(key) || is_aborted && prewritten.contains(key)),
            "the locks of {ended:?} have ended"
        );
        self.roll_back(&scene.root, &[&foreign[..], &self.round.draw.own[..]].concat()).await;
        self.round.compare("main", &before, &self.dump().await, Model::writes);
    }

    async fn delete_ranges(&mut self) {
        let scene = self.round.scene;
        let before = self.fill().await;
        for _ in 0..10 {
            self.round.send(requests::RANGE_DELETES, &scene.context).await;
        }
        self.round.compare("main", &before, &self.dump().await, Model::writes);
    }

    /// The user commits one record.
    async fn forge(&self, key: Bytes, value: Vec<u8>) {
        let Round { scene, user, draw, .. } = &self.round;
        let prewrite = message!(kv::PrewriteRequest {
            mutations: vec![message!(kv::Mutation { key: key.clone(), value: value.into() })],
            primary_lock: key.clone(),
            start_version: self.now().await,
            try_one_pc: true,
        });
        let reply = user.call("/tikvpb.Tikv/KvPrewrite", &addressed(&scene.context, &prewrite.encode_to_vec())).await;
        self.round.check("records", &format!("a put of {key:?}"), Some(draw.model.writes(&key)), &reply);
    }

    /// The user lists random keys in a lease, and lets it expire. Some are records of a second lease, which
    /// expires next (J14).
    async fn forge_leases(&mut self, space: &'static str) {
        let before = self.fill().await;
        let records = LeaseRecords::new(space.into());
        let (first, second) = (LeaseId(self.now().await), LeaseId(self.now().await));
        let reserved = |value: &[u8]| [&[1u8][..], value].concat();
        for _ in 0..20 {
            let key = self.round.draw.any_key();
            let hash = xxh3_128(&before[&key]).to_be_bytes();
            self.forge(records.ownership(&key), [&[1u8][..], &first.0.to_be_bytes()[..], &hash[..]].concat()).await;
            self.forge(records.listed(first, &key), Vec::new()).await;
        }
        for key in ABSENT.map(str::as_bytes) {
            self.forge(records.listed(first, key), reserved(b"forged")).await;
            let inner = LeaseRecords::new(pick(&mut self.round.draw.rng, &[space, space, SPACES[2]]).into());
            self.forge(records.listed(first, &inner.listed(second, key)), reserved(&reserved(b"forged"))).await;
            self.forge(records.listed(first, &inner.place(key, second)), reserved(b"")).await;
        }
        for (id, left_ms) in [(first, 1), (second, 0)] {
            let record = records.countdown(id);
            self.forge(record.clone(), countdown(1000, left_ms, id.0)).await;
            until("a reaper ends the lease", async || {
                if self.dump().await.contains_key(&record) { Err(format!("{record:?} exists")) } else { Ok(()) }
            })
            .await;
        }
        let after = self.dump().await;
        assert!(ABSENT.iter().any(|key| after.contains_key(key.as_bytes())), "no reserved key of the user has come");
        self.round.compare("records", &before, &after, Model::writes);
    }

    async fn use_etcd_port(&mut self, user: &Peer) {
        let own = self.now().await as i64;
        let [foreign, empty, shared] = [1, 2, 3].map(|step: i64| own + (step << 56));
        let root = self.root_at_etcd;
        for (id, owner) in [(own, user), (foreign, root), (empty, root), (shared, root)] {
            let grant = pb::LeaseGrantRequest { id, ttl: 86_400 };
            let _: pb::LeaseGrantResponse = owner.ask(etcd_requests::GRANT, &grant.encode_to_vec()).await;
        }
        let key = pick(&mut self.round.draw.rng, &etcd_requests::KEYS[1..]);
        let revision = self.fill_etcd(&[(etcd_requests::KEYS[0], foreign), (key, shared)]).await;
        // A user that may write the key can also take it off the lease, which is then closed to it.
        let of_shared = (!self.round.draw.model.writes_at_etcd(&stored(key))).then_some(false);
        let leases = [(own, Some(true)), (foreign, Some(false)), (empty, Some(false)), (shared, of_shared)];
        let before = self.dump().await;
        for _ in 0..3 {
            let watch = etcd_requests::watch(&mut self.round.draw, revision);
            self.round.watch(Some(user), etcd_requests::WATCH, watch).await;
        }
        for _ in 0..60 {
            let (path, body) = etcd_requests::any(&mut self.round.draw, &leases);
            let verdict = self.round.verdict();
            let reply = user.call(path, &body).await;
            self.round.check("etcd", &format!("{path} with {}", body.escape_ascii()), verdict, &reply);
        }
        let listed: pb::LeaseLeasesResponse = user.ask("/etcdserverpb.Lease/LeaseLeases", &[]).await;
        assert!(listed.leases.iter().all(|lease| ![foreign, empty].contains(&lease.id)), "{listed:?}");
        self.round.compare("etcd", &before, &self.dump().await, Model::writes_at_etcd);
    }
}

#[test]
fn random_transactions_leases_and_requests_of_etcd_stay_within_the_rights() {
    run(async {
        let scene = Scene::start(transactional(1)).await;
        let guarded = &scene.guarded;
        guarded.grant("unused", Right::ReadWrite, Scope::Leases("other".to_owned())).await;
        let options = ConnectOptions { security: guarded.security(STORE), ..Default::default() };
        let database = connect_with(guarded.cluster.endpoints(), options).await.unwrap();
        let client = database.client().unwrap();
        let root_at_etcd = Peer::named(guarded, ADMIN, &guarded.etcd[0]);
        until("the etcd port is healthy", async || {
            let reply = root_at_etcd.http("GET", "/health", "").await;
            if reply.status == 200 { Ok(()) } else { Err(reply.to_string()) }
        })
        .await;
        for number in 0..short_or_long::<u64>(3, 24) {
            let (space, lease_prefix) = [("default", SPACES[0]), ("own", SPACES[1])][number as usize % 2];
            let round = Round::begin(&scene, number, Some(space)).await;
            let at_etcd = Peer::named(guarded, &round.name, &guarded.etcd[0]);
            let mut round = TxnRound { round, client: &client, root_at_etcd: &root_at_etcd };
            round.fill_etcd(&[]).await;
            Box::pin(round.delete_ranges()).await;
            Box::pin(round.watch_feeds()).await;
            Box::pin(round.forge_leases(lease_prefix)).await;
            for _ in 0..3 {
                Box::pin(round.transact_among_foreign_locks()).await;
                Box::pin(round.use_etcd_port(&at_etcd)).await;
            }
            round.round.end_watches().await;
        }
        scene.assert_frequent(&[
            ("main: passed", 200),
            ("main: refused", 150),
            ("main: values", 20),
            ("main: changes", 5),
            ("records: passed", 15),
            ("records: refused", 30),
            ("etcd: passed", 100),
            ("etcd: refused", 60),
            ("etcd: values", 10),
            ("etcd: changes", 5),
            ("watch: values", 1),
        ]);
    });
}
