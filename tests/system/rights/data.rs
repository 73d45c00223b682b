//! Single requests of users at the data services of the main port (J7, J9 to J14).

use std::fmt::Debug;

use bytes::Bytes;
use client::layer::wire;
use futures::channel::mpsc;
use layer::Wire;
use mvcc::{Answer, Command};
use proto::feed::feed_client::FeedClient;
use proto::feed::notices_client::NoticesClient;
use proto::feed::{NoticesRequest, WatchRequest, watch_request};
use proto::kvrpcpb::*;
use proto::tikvpb::batch_commands_request::request::Cmd;
use proto::tikvpb::tikv_client::TikvClient;
use proto::tikvpb::{BatchCommandsRequest, batch_commands_request};
use proto::txn::command_response::Outcome;
use proto::txn::layers_client::LayersClient;
use proto::txn::{
    ChangesRequest, CommandRequest, GroupRequest, LayerRequest, NoticeAnswer, NoticePoll, Pushed, RangeLockRequest,
    RetireRequest, WaitsRequest,
};
use rights::Right::{Read, ReadWrite};
use rights::{Change, DENIED, Key, Scope};
use tonic::transport::Channel;
use tonic::{Code, Streaming};
use txn::{LeaseId, LeaseRecords};
use types::{RegionId, RequestError};

use super::{Guarded, STORE, prefix, raw, transactional};
use crate::support::disks::{enter_namespace, free_bytes, mount_small};
use crate::support::process::{Process, start_spawner};
use crate::support::run;
use crate::support::wait::until;

const HOUR_MS: u64 = 3_600_000;
const SPACE: &str = "raftyard/spaces/one/";

/// One certificate at the only region of a cluster.
struct Caller {
    channel: Channel,
    context: Option<Context>,
}

impl Caller {
    async fn new(guarded: &Guarded, name: &str) -> Self {
        let region = guarded.cluster.route(b"").await.0.descriptor;
        let context = Context { region_id: region.id.0, region_epoch: Some(region.epoch.into()), ..Default::default() };
        Self { channel: guarded.channel(name, guarded.address(0)), context: Some(context) }
    }

    fn tikv(&self) -> TikvClient {
        TikvClient::new(self.channel.clone())
    }

    async fn layer(&self, layer: &str, request: Bytes) -> Result<Bytes, RequestError> {
        let request =
            LayerRequest { context: self.context.clone(), layer: layer.into(), request, ..Default::default() };
        wire::outcome(RegionId(0), LayersClient::new(self.channel.clone()).call(request).await.unwrap().into_inner())
    }

    async fn call<C: Command>(&self, command: C) -> Result<C::Response, RequestError> {
        let request: mvcc::Request = command.into();
        let answer = self.layer("txn", request.encode()).await?;
        Ok(C::response(Answer::decode(answer).unwrap()).unwrap())
    }

    async fn poll(&self, poll: NoticePoll) -> Result<NoticeAnswer, RequestError> {
        let answer = self.layer("raw", prost::Message::encode_to_vec(&poll).into()).await?;
        Ok(prost::Message::decode(answer).unwrap())
    }
}

#[track_caller]
fn assert_denied(outcome: impl Debug) {
    assert!(format!("{outcome:?}").contains(DENIED), "{outcome:?}");
}

#[track_caller]
fn assert_busy<T: Debug>(outcome: Result<T, RequestError>) {
    assert!(matches!(outcome, Err(RequestError::ServerIsBusy { .. })), "{outcome:?}");
}

async fn assert_ends_denied<T>(mut stream: Streaming<T>) {
    loop {
        match stream.message().await {
            Ok(message) => assert!(message.is_some(), "the stream has ended without an error"),
            Err(status) => return assert_eq!(status.code(), Code::PermissionDenied, "{status}"),
        }
    }
}

fn put(key: impl Into<Bytes>) -> Mutation {
    Mutation { key: key.into(), value: "new".into(), ..Default::default() }
}

/// The first key is the primary.
fn prewrite(keys: &[&'static str], start_version: u64) -> PrewriteRequest {
    PrewriteRequest {
        mutations: keys.iter().map(|key| put(*key)).collect(),
        primary_lock: keys[0].into(),
        start_version,
        min_commit_ts: start_version + 1,
        lock_ttl: HOUR_MS,
        ..Default::default()
    }
}

fn range(start: &'static str, end: &'static str) -> KeyRange {
    KeyRange { start_key: start.into(), end_key: end.into() }
}

async fn add_confined(guarded: &Guarded) {
    let confine = Some(Key("a/".into()));
    guarded
        .change(Change::AddUser { user: "confined".into(), password: None, roles: vec!["one".into()], confine })
        .await;
}

/// The user `one` writes `a/`, reads `r/`, and has no right on `b/`.
struct Scene {
    guarded: Guarded,
    client: txn::Client,
    root: Caller,
    one: Caller,
}

#[test]
fn the_transactions_of_a_user_stay_within_its_rights() {
    run(async {
        let guarded = Guarded::start(transactional(1)).await;
        let grants = [(ReadWrite, prefix("a/")), (Read, prefix("r/")), (ReadWrite, Scope::Leases("one".into()))];
        guarded.user_with("one", &grants).await;
        add_confined(&guarded).await;
        guarded.enable().await;
        let client = client::layer::transactions(guarded.cluster.pd().await);
        let (root, one) = (Caller::new(&guarded, STORE).await, Caller::new(&guarded, "one").await);
        let scene = Scene { guarded, client, root, one };
        scene.a_keyless_request_spares_foreign_locks().await;
        scene.the_store_resolves_foreign_locks().await;
        scene.scans_are_whole_or_confined().await;
        scene.a_command_names_all_its_keys().await;
        scene.waits_show_only_readable_keys().await;
        scene.a_revocation_leaves_a_commit_in_doubt_and_ends_a_watch().await;
    });
}

impl Scene {
    async fn now(&self) -> u64 {
        self.client.timestamp().await.unwrap().get()
    }

    async fn lock(&self, request: PrewriteRequest) {
        assert_eq!(self.root.call(request).await.unwrap().errors, Vec::new());
    }

    /// The keys that have a lock with a start timestamp.
    async fn locked(&self, max_version: u64) -> Vec<Bytes> {
        let locks = self.root.call(ScanLockRequest { max_version, ..Default::default() }).await.unwrap().locks;
        locks.into_iter().filter(|lock| lock.lock_version == max_version).map(|lock| lock.key).collect()
    }

    async fn roll_back(&self, start_version: u64) {
        self.root.call(ResolveLockRequest { start_version, ..Default::default() }).await.unwrap();
    }

    /// J9.
    async fn a_keyless_request_spares_foreign_locks(&self) {
        let start = self.now().await;
        let mut own = prewrite(&["a/own"], start);
        own.mutations.extend((0..300).map(|number| put(format!("a/own/{number}"))));
        self.lock(own).await;
        self.lock(prewrite(&["b/1", "a/1"], start)).await;
        let txn_infos = vec![TxnInfo { txn: start, ..Default::default() }];
        let resolve = ResolveLockRequest { txn_infos, ..Default::default() };
        assert_denied(Caller::new(&self.guarded, "stranger").await.call(resolve.clone()).await);
        // The second time it finds only foreign locks.
        for _ in 0..2 {
            assert_eq!(self.one.call(resolve.clone()).await.unwrap().error, None);
            assert_eq!(self.locked(start).await, ["a/1", "b/1"]);
        }
        self.roll_back(start).await;

        let start_version = self.now().await;
        let for_update_ts = start_version;
        for key in ["a/1", "b/1"] {
            let lock = PessimisticLockRequest { start_version, for_update_ts, lock_ttl: HOUR_MS, ..Default::default() };
            let lock = PessimisticLockRequest { mutations: vec![put(key)], primary_lock: key.into(), ..lock };
            assert_eq!(self.root.call(lock).await.unwrap().errors, Vec::new());
        }
        self.one.call(PessimisticRollbackRequest { start_version, for_update_ts, ..Default::default() }).await.unwrap();
        assert_eq!(self.locked(start_version).await, ["b/1"]);
        self.roll_back(start_version).await;
    }

    /// J10.
    async fn the_store_resolves_foreign_locks(&self) {
        let one = &self.one;
        let get = async |key: &'static str| {
            one.call(GetRequest { key: key.into(), version: self.now().await, ..Default::default() }).await
        };
        let start = self.now().await;
        self.lock(prewrite(&["b/2", "a/2", "r/2", "r/3"], start)).await;
        assert_busy(get("a/2").await);
        assert!(get("r/2").await.unwrap().not_found);
        let errors = one.call(prewrite(&["a/2"], self.now().await)).await.unwrap().errors;
        assert!(errors[0].conflict.is_some() && errors[0].locked.is_none(), "{errors:?}");

        let commit = CommitRequest { keys: vec!["b/2".into()], start_version: start, ..Default::default() };
        let commit = CommitRequest { commit_version: self.now().await, ..commit };
        assert_eq!(self.root.call(commit).await.unwrap().error, None);
        assert_busy(get("a/2").await);
        assert_eq!(get("a/2").await.unwrap().value, "new");
        assert_eq!(get("r/2").await.unwrap().value, "new");

        let at_ts = self.now().await;
        let pushed = vec![Pushed { start_ts: start, min_commit_ts: at_ts + 1, primary: Some("b/2".into()) }];
        let page = ChangesRequest { after_ts: start, at_ts, pushed, max_bytes: 1 << 20, ..Default::default() };
        let page = ChangesRequest { start_key: "r/".into(), end_key: "r0".into(), ..page };
        assert!(one.call(page.clone()).await.unwrap().resolved_ts < at_ts, "the store believes an invented push");
        until("the store clears the way of a watch", async || {
            let answer = one.call(page.clone()).await.unwrap();
            if answer.changes.len() == 2 { Ok(()) } else { Err(format!("{answer:?}")) }
        })
        .await;

        let lock_ts = self.now().await;
        let secondaries = vec!["b/3".into()];
        let wide = PrewriteRequest { use_async_commit: true, secondaries, ..prewrite(&["a/3"], lock_ts) };
        assert_denied(one.call(wide.clone()).await);
        assert_denied(one.call(PrewriteRequest { primary_lock: "b/3".into(), ..prewrite(&["a/3"], lock_ts) }).await);
        self.lock(wide).await;
        assert_busy(one.call(CheckTxnStatusRequest { primary_key: "a/3".into(), lock_ts, ..Default::default() }).await);
        self.roll_back(lock_ts).await;
    }

    /// J11.
    async fn scans_are_whole_or_confined(&self) {
        let confined = Caller::new(&self.guarded, "confined").await;
        let context = self.one.context.clone();
        let all = ScanRequest { context, version: self.now().await, limit: 10, ..Default::default() };
        let scan = async |caller: &Caller, start: &'static str, end: &'static str, reverse: bool| {
            let request = ScanRequest { start_key: start.into(), end_key: end.into(), reverse, ..all.clone() };
            caller.tikv().kv_scan(request).await.unwrap().into_inner()
        };
        let own = scan(&self.one, "a0", "a/", true).await;
        assert_eq!(Vec::from_iter(own.pairs.iter().map(|pair| pair.key.clone())), ["a/2"]);
        assert_denied(scan(&self.one, "a/", "", false).await.pairs);
        assert_denied(scan(&self.one, "a/9", "", true).await.pairs);
        assert_eq!(scan(&confined, "", "", false).await, own);
        assert_eq!(scan(&confined, "", "", true).await, own);
        assert_eq!(scan(&confined, "b/", "", false).await, ScanResponse::default());
        assert_denied(scan(&confined, "b/", "b0", false).await.pairs);
        let (start_key, end_key) = ("raftyard/spaces/one/k/".into(), "raftyard/spaces/one/k0".into());
        assert_denied(
            self.one.call(proto::kvrpcpb::DeleteRangeRequest { start_key, end_key, ..Default::default() }).await,
        );
        assert_denied(confined.call(all.clone()).await);
    }

    async fn waits_show_only_readable_keys(&self) {
        let lock = async |key: &'static str| {
            let now = self.now().await;
            let mutation =
                Mutation { key: key.into(), op: proto::kvrpcpb::Op::PessimisticLock as i32, ..Default::default() };
            let request = proto::kvrpcpb::PessimisticLockRequest {
                mutations: vec![mutation],
                primary_lock: key.into(),
                start_version: now,
                for_update_ts: now,
                lock_ttl: 300_000,
                wait_timeout: 1000,
                ..Default::default()
            };
            drop(self.root.call(request).await);
        };
        // The first turn takes the lock, and each later one waits for it.
        let contend = async |key| loop {
            lock(key).await
        };
        let seen = async |caller: &Caller| {
            Vec::from_iter(caller.call(WaitsRequest {}).await.unwrap().waits.into_iter().map(|wait| wait.key))
        };
        let filtered = crate::support::wait::until("the user sees one of two waits", async || {
            let (all, own) = (seen(&self.root).await, seen(&self.one).await);
            assert!(own.iter().all(|key| key == "r/wait"), "{own:?}");
            if all.len() == 2 && own.len() == 1 { Ok(()) } else { Err(format!("{all:?}")) }
        });
        layer::unless(futures::future::join(contend("r/wait"), contend("b/wait")), filtered).await;
    }

    /// J13 and J14.
    async fn a_command_names_all_its_keys(&self) {
        let one = &self.one;
        let send = async |caller: &Caller, command: CommandRequest| {
            caller.call(CommandRequest { start_ts: self.now().await, ..command }).await.map(|answer| answer.outcome)
        };
        let commit = |read: &'static str, written: &'static str| CommandRequest {
            keys: vec![read.into()],
            mutations: vec![put(written)],
            ..Default::default()
        };
        assert!(matches!(send(one, commit("r/2", "a/4")).await, Ok(Some(Outcome::Done(_)))));
        assert_denied(send(one, commit("b/2", "a/4")).await);
        assert_denied(send(one, commit("a/4", "r/2")).await);
        assert_denied(one.call(GroupRequest { commands: vec![commit("a/4", "b/4")], is_disk_full: false }).await);

        let records = LeaseRecords::new(SPACE.into());
        let of_lease = |procedure: u32, space: &'static str, numbers: &[u64]| CommandRequest {
            procedure,
            argument: numbers.iter().flat_map(|number| number.to_be_bytes()).collect(),
            lease_prefix: space.into(),
            keys: vec![records.countdown(LeaseId(7))],
            is_renewal: numbers.len() == 1,
            ..Default::default()
        };
        for space in [SPACE, "b/"] {
            let grant = of_lease(1, space, &[7, HOUR_MS]);
            assert_eq!(send(one, grant.clone()).await, Ok(None));
            assert!(matches!(send(&self.root, grant).await, Ok(Some(Outcome::Done(_)))));
        }
        assert!(matches!(send(one, of_lease(2, SPACE, &[7])).await, Ok(Some(Outcome::Done(_)))));
        assert_eq!(send(one, of_lease(2, "b/", &[7])).await, Ok(None));
        assert_eq!(send(one, of_lease(5, SPACE, &[7])).await, Ok(None));
        let large = Mutation { value: vec![1_u8; 65_538].into(), ..put(records.listed(LeaseId(7), b"a/4")) };
        assert_denied(send(one, CommandRequest { mutations: vec![large], ..Default::default() }).await);

        let start_ts = self.now().await;
        one.call(RetireRequest { start_ts, ranges: vec![range("a/", "a0")] }).await.unwrap();
        assert_denied(one.call(RetireRequest { start_ts, ranges: vec![range("b/", "b0")] }).await);
        one.call(RangeLockRequest { owner: 1, ranges: vec![range("r/", "r0")], ..Default::default() }).await.unwrap();
        self.lock(PrewriteRequest { try_one_pc: true, ..prewrite(&["r/4"], self.now().await) }).await;
    }

    /// J7 and J12.
    async fn a_revocation_leaves_a_commit_in_doubt_and_ends_a_watch(&self) {
        let mut feed = FeedClient::new(self.one.channel.clone());
        let own = WatchRequest { start_key: "a/".into(), end_key: "a0".into(), ..Default::default() };
        let mut first = feed.watch(own).await.unwrap().into_inner();
        let cursor = first.message().await.unwrap().unwrap().cursor;
        let resume = WatchRequest { start: Some(watch_request::Start::Cursor(cursor)), ..Default::default() };
        let resumed = feed.watch(resume.clone()).await.unwrap().into_inner();

        let start_version = self.now().await;
        let context = self.one.context.clone();
        let mut tikv = self.one.tikv();
        let mut locks = PrewriteRequest { context: context.clone(), ..prewrite(&["a/5"], start_version) };
        assert_eq!(tikv.kv_prewrite(locks.clone()).await.unwrap().into_inner(), PrewriteResponse::default());
        self.guarded.revoke("one", prefix("a/")).await;

        assert_denied(tikv.kv_prewrite(locks.clone()).await.unwrap().into_inner().errors);
        locks.context.as_mut().unwrap().is_retry_request = true;
        assert_eq!(tikv.kv_prewrite(locks).await.unwrap_err().code(), Code::Unavailable);
        let keys = vec![Bytes::from("a/5")];
        let check = CheckSecondaryLocksRequest { context: context.clone(), keys: keys.clone(), start_version };
        assert_denied(tikv.kv_check_secondary_locks(check).await.unwrap().into_inner().region_error);
        let commit_version = self.now().await;
        let commit = CommitRequest { context, keys, start_version, commit_version, ..Default::default() };
        assert_eq!(tikv.kv_commit(commit.clone()).await.unwrap_err().code(), Code::Unavailable);
        assert_denied(self.one.call(commit).await);
        assert_eq!(self.locked(start_version).await, ["a/5"]);
        self.roll_back(start_version).await;

        assert_ends_denied(resumed).await;
        assert_eq!(feed.watch(resume).await.unwrap_err().code(), Code::PermissionDenied);
    }
}

#[test]
fn raw_requests_are_authorized_as_planned_and_streams_follow_a_revocation() {
    run(async {
        let guarded = Guarded::start(raw(1)).await;
        guarded.user_with("one", &[(ReadWrite, prefix("a/"))]).await;
        add_confined(&guarded).await;
        guarded.enable().await;
        guarded.cluster.raw_client().await.batch_put([("a/1", "own"), ("b/1", "other")]).await.unwrap();
        let (root, one) = (Caller::new(&guarded, STORE).await, Caller::new(&guarded, "one").await);
        let confined = Caller::new(&guarded, "confined").await;
        let context = || one.context.clone();
        let scan = async |caller: &Caller, start: &'static str| {
            let scan = RawScanRequest { context: context(), start_key: start.into(), limit: 10, ..Default::default() };
            let answer = caller.tikv().raw_scan(scan).await.unwrap().into_inner();
            answer.region_error.map_or(Ok(answer.kvs.len()), Err)
        };
        assert_denied(scan(&one, "a/").await);
        assert_eq!(scan(&confined, "a/").await, Ok(1));
        assert_eq!(scan(&confined, "b/").await, Ok(0));
        let open = RawDeleteRangeRequest { context: context(), start_key: "a/".into(), ..Default::default() };
        assert_denied(confined.tikv().raw_delete_range(open).await.unwrap());
        let split = SplitRegionRequest { context: context(), split_keys: vec!["a/5".into()], ..Default::default() };
        assert_denied(one.tikv().split_region(split).await.unwrap().into_inner().errors);
        let keyless = RawBatchGetRequest { context: context(), ..Default::default() };
        assert_denied(Caller::new(&guarded, "stranger").await.tikv().raw_batch_get(keyless).await.unwrap());

        // A poll with the number of another subscription leaves that one alone.
        let NoticeAnswer { subscription, answers, .. } = root.poll(NoticePoll::default()).await.unwrap();
        let next = NoticePoll { subscription, answers, ..Default::default() };
        assert_denied(one.poll(next.clone()).await);
        one.poll(NoticePoll { start_key: "a/".into(), end_key: "a0".into(), ..next.clone() }).await.unwrap();
        guarded.cluster.raw_client().await.put("b/1", "news").await.unwrap();
        assert_eq!(root.poll(next).await.unwrap().subscription, subscription);

        let mut notices = NoticesClient::new(one.channel.clone());
        assert_eq!(notices.watch(NoticesRequest::default()).await.unwrap_err().code(), Code::PermissionDenied);
        let own = NoticesRequest { start_key: "a/".into(), end_key: "a0".into(), ..Default::default() };
        let watch = notices.watch(own).await.unwrap().into_inner();
        let (sender, requests) = mpsc::unbounded::<BatchCommandsRequest>();
        let send = |command: Cmd| {
            let requests = vec![batch_commands_request::Request { cmd: Some(command) }];
            sender
                .unbounded_send(BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() })
                .unwrap();
        };
        let get = Cmd::RawGet(RawGetRequest { context: context(), key: "a/1".into(), ..Default::default() });
        send(get.clone());
        let mut stream = one.tikv().batch_commands(requests).await.unwrap().into_inner();
        assert!(format!("{:?}", stream.message().await.unwrap()).contains("\"own\""));

        guarded.revoke("one", prefix("a/")).await;
        send(get);
        assert_denied(stream.message().await.unwrap());
        assert_denied(scan(&confined, "b/").await);
        assert_ends_denied(watch).await;
        guarded.change(Change::DeleteUser { user: "one".into() }).await;
        send(Cmd::Empty(Default::default()));
        assert_ends_denied(stream).await;
    });
}

/// T8
#[test]
fn only_root_may_promise_a_full_disk_to_add_no_data() {
    if let Err(error) = enter_namespace() {
        println!("skipped: small disks cannot be mounted here: {error}");
        return;
    }
    start_spawner();
    run(async {
        let directory = tempfile::tempdir().unwrap();
        let disk = directory.path().join("disk");
        mount_small(&disk, 128 << 20);
        let place = |mut process: Process, _| {
            process.data_dir = disk.join("data");
            process
        };
        let guarded = Guarded::start_placed(transactional(1), place).await;
        guarded.user_with("one", &[(ReadWrite, prefix("a/"))]).await;
        guarded.enable().await;
        // A tenth of the disk is kept back.
        std::fs::write(disk.join("others"), vec![1; free_bytes(&disk) - (8 << 20)]).unwrap();
        until("the disk is full", async || guarded.ctl(STORE, &["kv", "put", "b", "c"]).err().ok_or(String::new()))
            .await;

        let client = client::layer::transactions(guarded.cluster.pd().await);
        for (name, may_promise) in [("one", false), (STORE, true)] {
            let caller = Caller::new(&guarded, name).await;
            let start_ts = client.timestamp().await.unwrap().get();
            let keys = vec!["a/1".into()];
            let commit = CommandRequest {
                start_ts,
                keys,
                mutations: vec![put("a/1")],
                adds_no_data: true,
                ..Default::default()
            };
            let outcome = caller.call(commit).await.unwrap().outcome;
            assert_eq!(matches!(outcome, Some(Outcome::Done(_))), may_promise, "{outcome:?}");
            let answer = caller.call(PrewriteRequest { adds_no_data: true, ..prewrite(&["a/2"], start_ts) }).await;
            assert_eq!(matches!(answer, Err(RequestError::DiskFull { .. })), !may_promise, "{answer:?}");
        }
    });
}
