//! The driver's refusals, against stores whose answers a test writes. The simulator runs whole recoveries.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use layer::{BoxFuture, Executor, Reply};
use metadata::{Record, StoreDescription, StoreRecord};
use prost::Message;
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Question, question};
use proto::log::RecordChange;
use proto::recovery::request::Kind;
use proto::recovery::{Neighbour, RecoveryFence, Replica, Report, Response};
use types::{
    Instant, KeyRange, KeySet, Peer, PeerId, RegionDescriptor, RegionEpoch, RequestError, StoreId, StoreState,
};

use super::stores::Stores;
use super::survey::Survey;
use super::{Directory, Listed, Loss, RecoverError, Recovery, RecoveryEnv, Timing, records, recover};
use crate::discovery::{Destination, Wire, refusal};

/// The answer of each store, from store 1 on; `None` for a store that is off. Time passes when the driver has nothing
/// else to do.
#[derive(Clone)]
struct Fake {
    answers: Vec<Option<Answer>>,
    now: Arc<AtomicU64>,
}

impl Executor for Fake {
    fn now(&self) -> Instant {
        Instant(self.now.load(Ordering::Relaxed))
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let now = Arc::clone(&self.now);
        let mut has_waited = false;
        Box::pin(poll_fn(move |context| {
            if std::mem::replace(&mut has_waited, true) {
                now.fetch_max(at.0, Ordering::Relaxed);
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        }))
    }

    fn spawn(&self, _: BoxFuture<'static, ()>) {
        unreachable!("the driver starts no task")
    }

    fn seed(&self) -> u64 {
        0
    }
}

impl Wire for Fake {
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        let Some(question::Kind::Recovery(request)) = question.kind else { panic!("{question:?}") };
        let only_reads = matches!(request.kind, Some(Kind::Survey(_) | Kind::ReadRecords(_)));
        assert!(only_reads, "a refused recovery sends {request:?}");
        let answer = self.answers.get(to.store.unwrap().0 as usize - 1).cloned().flatten();
        Box::pin(ready(answer.ok_or(RequestError::ServerIsBusy { reason: "the connection is refused" })))
    }
}

/// A coordinator that knows three stores, and gives no route.
impl Directory for Fake {
    fn stores(&self) -> BoxFuture<'_, Result<Vec<Listed>, String>> {
        let listed = |id| Listed { store: StoreId(id), address: String::new(), is_removed: false };
        Box::pin(ready(Ok((1..=3).map(listed).collect())))
    }

    fn routes_from(&self, _: Bytes) -> BoxFuture<'_, Result<Vec<RegionDescriptor>, String>> {
        Box::pin(ready(Err("it is loading".to_owned())))
    }

    fn allocate_ids(&self, _: u32) -> BoxFuture<'_, Result<Vec<u64>, String>> {
        unreachable!("the recovery is refused")
    }

    fn ban(&self, _: StoreId) -> BoxFuture<'_, Result<(), String>> {
        unreachable!("the recovery is refused")
    }
}

/// The report of a store with a replica of the only region, which has voters on stores 1 to 3.
fn report(store_id: u64, banned: &[u64]) -> Report {
    let peers = (1..=3).map(|id| Peer::voter(PeerId(id), StoreId(id))).collect();
    let region = RegionDescriptor { id: 9.into(), range: KeyRange::all(), epoch: RegionEpoch::INITIAL, peers };
    let neighbour = |store_id| Neighbour { store_id, is_banned: banned.contains(&store_id), ..Neighbour::default() };
    Report {
        cluster_id: 7,
        store_id,
        neighbours: (1..=3).filter(|id| *id != store_id).map(neighbour).collect(),
        replicas: vec![Replica { region: Some((&region).into()), peer_id: store_id, ..Replica::default() }],
        ..Report::default()
    }
}

fn answer(report: Report) -> Option<Answer> {
    Some(Ok(Response { report: Some(report), ..Response::default() }).into())
}

fn env_with(answers: Vec<Option<Answer>>, has_coordinator: bool) -> RecoveryEnv {
    let fake = Arc::new(Fake { answers, now: Arc::default() });
    RecoveryEnv {
        executor: fake.clone(),
        wire: fake.clone(),
        seeds: vec![Destination::store(StoreId(1))],
        directory: has_coordinator.then_some(fake),
        tell: Arc::new(|_| {}),
        timing: Timing::default(),
    }
}

/// How a recovery at store 1 ends that accepts any loss. Its dry run must end in the same way.
fn refusal_of(answers: Vec<Option<Answer>>, failed: &[u64], has_coordinator: bool) -> RecoverError {
    let refusal = outcome(answers.clone(), failed, has_coordinator, Some(Loss::All)).unwrap_err();
    assert_eq!(outcome(answers, failed, has_coordinator, None), Err(refusal.clone()), "the dry run");
    refusal
}

fn outcome(
    answers: Vec<Option<Answer>>,
    failed: &[u64],
    has_coordinator: bool,
    accept: Option<Loss>,
) -> Result<Recovery, RecoverError> {
    let env = env_with(answers, has_coordinator);
    let failed = BTreeSet::from_iter(failed.iter().copied().map(StoreId));
    futures::executor::block_on(recover(env, failed, accept))
}

/// The same report of a store with a peer of the system region, which has voters on the stores 1 to 3.
fn hosting(mut report: Report) -> Report {
    let mut system = report.replicas[0].clone();
    let descriptor = RegionDescriptor::try_from(system.region.unwrap()).unwrap();
    let descriptor = RegionDescriptor { id: 8.into(), range: KeyRange::system(), ..descriptor };
    system.region = Some((&descriptor).into());
    report.replicas.push(system);
    let membership =
        proto::cluster::MembershipList { cluster_id: 7, system: Some((&descriptor).into()), stores: Vec::new() };
    Report { membership: Some(membership.encode_to_vec().into()), unix_ms: 5, instance: 1, ..report }
}

fn assert_usage(error: &RecoverError, words: &str) {
    assert!(matches!(error, RecoverError::Usage(cause) if cause.contains(words)), "{error}");
}

#[test]
fn each_refusal_of_the_first_order_comes_before_the_ban() {
    let without_ids = Report { largest_id: u64::MAX / 2, ..report(1, &[]) };
    assert_usage(&refusal_of(vec![answer(without_ids)], &[2, 3], false), "no ids are left");

    let without_replicas = Report { unix_ms: 0, ..hosting(report(1, &[])) };
    assert_usage(&refusal_of(vec![answer(without_replicas)], &[2, 3], false), "without Config::replicas");

    let records = vec![RecordChange { key: "\x7f".into(), value: Some("of a later release".into()) }];
    let unreadable = Response { report: Some(hosting(report(1, &[]))), records, ..Response::default() };
    assert_usage(&refusal_of(vec![Some(Ok(unreadable).into())], &[2, 3], false), "records cannot be used");
}

#[test]
fn an_unknown_store_may_be_named_only_if_the_coordinator_is_lost() {
    assert!(outcome(vec![answer(hosting(report(1, &[])))], &[2, 3, 1009], false, None).unwrap().is_needed);
    assert_usage(&refusal_of(vec![answer(report(1, &[]))], &[2, 3, 1009], false), "knows no store 1009");
}

/// The report of store 1, which serves all keys but so many ranges with long borders. An interrupted run has fenced off
/// these.
fn with_gaps(count: u32) -> Report {
    let border = |number: u32| Bytes::from([&number.to_be_bytes()[..], &[0; 8000]].concat());
    let lost: KeySet = (0..count).map(|at| KeyRange::new(border(2 * at), border(2 * at + 1))).collect();
    let mut served = KeySet::from_iter([KeyRange::all()]);
    lost.ranges().for_each(|range| served.remove(&range));
    let region = |(id, range): (u64, KeyRange)| {
        let peers = vec![Peer::voter(PeerId(1), StoreId(1))];
        (&RegionDescriptor { id: id.into(), range, epoch: RegionEpoch::INITIAL, peers }).into()
    };
    let recovery_fences = vec![RecoveryFence { version: 2_000_000, keys: lost.ranges().map(Into::into).collect() }];
    Report { recovery_fences, served: (100..).zip(served.ranges()).map(region).collect(), ..report(1, &[2, 3]) }
}

#[test]
fn recovery_fences_that_would_not_fit_a_report_are_refused() {
    assert_usage(&refusal_of(vec![answer(with_gaps(300))], &[2, 3], false), "more than 4 MiB");
}

/// Counted twice, the borders would be too many.
#[test]
fn a_recovery_is_not_refused_for_its_own_recovery_fence() {
    assert_eq!(outcome(vec![answer(with_gaps(200))], &[2, 3], false, None).unwrap().lost.len(), 200);
}

/// The first records after a recovery at store 1 without store 2. The only region has so many voters.
fn renewed(old: Vec<Record>, voters: u64, range: KeyRange) -> Vec<Record> {
    let peers = (1..=voters).map(|id| Peer::voter(PeerId(id), StoreId(id))).collect();
    let region = RegionDescriptor { id: 9.into(), range, epoch: RegionEpoch::INITIAL, peers };
    let system = RegionDescriptor { range: KeyRange::system(), peers: region.peers[..1].to_vec(), ..region.clone() };
    let mut survey = Survey::default();
    survey.reports.insert(StoreId(1), Report { instance: 1, ..report(1, &[]) });
    survey.served.insert((region.id, 1), (StoreId(1), region));
    let stores = Stores::new(env_with(Vec::new(), false), [StoreId(2)].into());
    records::decode(records::renew(old, system, 100, &stores, &survey).unwrap().into_iter()).unwrap()
}

#[test]
fn a_new_coordinator_bans_each_store_that_has_not_survived_or_left() {
    let known = |(id, state)| {
        let description = StoreDescription { id: StoreId(id), ..StoreDescription::default() };
        Record::Store(StoreRecord { description, state, ..StoreRecord::default() })
    };
    let old = [(1, StoreState::Tombstone), (3, StoreState::Up), (4, StoreState::Tombstone)].map(known);
    let fate = |record| match record {
        Record::Store(store) => Some((store.description.id.0, store.is_live(), store.is_banned())),
        _ => None,
    };
    let fates: Vec<_> = renewed(old.into(), 3, KeyRange::all()).into_iter().filter_map(fate).collect();
    assert_eq!(fates, [(1, true, false), (2, false, true), (3, false, true), (4, false, false)]);
}

#[test]
fn a_coordinator_without_records_keeps_the_replicas_that_all_keys_show() {
    for (voters, range, replicas) in [(1, KeyRange::all(), 1), (5, KeyRange::all(), 5), (1, KeyRange::new("", "m"), 3)]
    {
        let records = renewed(Vec::new(), voters, range);
        assert!(matches!(&records[0], Record::Cluster(cluster) if cluster.replicas == replicas), "{records:?}");
    }
}

#[test]
fn a_failed_store_that_starts_is_not_banned() {
    let answers = vec![answer(report(1, &[])), None, Some(refusal(Code::Busy, "it is starting"))];
    assert_eq!(refusal_of(answers, &[2, 3], false), RecoverError::Alive(StoreId(3)));
}

/// Store 1 was banned, and then recovered alone. Store 4 has joined the real cluster later, and has no bans.
#[test]
fn the_bans_of_a_banned_disk_do_not_spread() {
    let mut alone = report(1, &[2]);
    alone.neighbours.push(Neighbour { store_id: 4, is_host: true, ..Neighbour::default() });
    let answers = vec![answer(alone), answer(report(2, &[])), None, answer(report(4, &[]))];
    assert_eq!(refusal_of(answers, &[3], false), RecoverError::Alive(StoreId(2)));
}

#[test]
fn no_loss_is_judged_without_the_routes() {
    let error = refusal_of(vec![answer(report(1, &[]))], &[2, 3], true);
    assert!(matches!(&error, RecoverError::Unfinished(cause) if cause.contains("it is loading")), "{error}");
}

#[test]
fn a_member_without_regions_does_not_recover_itself() {
    let error = refusal_of(vec![answer(Report { replicas: Vec::new(), ..report(1, &[]) })], &[2, 3], false);
    assert!(matches!(&error, RecoverError::Usage(cause) if cause.contains("no region yet")), "{error}");
}

/// Store 3 may have the successor of the keys that store 1 lacks.
#[test]
fn after_an_interruption_a_static_member_asks_all_stores_that_it_has_met() {
    let recovery_fences = vec![RecoveryFence { version: 1, keys: vec![KeyRange::all().into()] }];
    let emptied = Report { replicas: Vec::new(), recovery_fences, ..report(1, &[2]) };
    let error = refusal_of(vec![answer(emptied)], &[2], false);
    assert!(matches!(error, RecoverError::Survivor { store: StoreId(3), .. }), "{error}");
}

/// U9: store 3 had the only voter of each successor.
#[test]
fn a_member_that_a_recovery_has_emptied_names_a_restore() {
    let recovery_fences = vec![RecoveryFence { version: 1, keys: vec![KeyRange::all().into()] }];
    let emptied = Report { replicas: Vec::new(), recovery_fences, ..report(1, &[2]) };
    let error = refusal_of(vec![answer(emptied)], &[2, 3], false);
    assert!(matches!(&error, RecoverError::Usage(cause) if cause.contains("restore a backup")), "{error}");
}

#[test]
fn one_clock_that_is_ahead_does_not_count() {
    for (clocks, time) in [(&[5][..], 5), (&[900, 5], 5), (&[4, 900, 5], 5)] {
        let reports = (1..).map(StoreId).zip(clocks.iter().map(|&unix_ms| Report { unix_ms, ..Report::default() }));
        let mut survey = Survey::default();
        survey.reports.extend(reports);
        assert_eq!(survey.unix_ms(), time);
    }
}

#[test]
fn a_clock_that_was_never_set_does_not_count() {
    const NOW_MS: u64 = 1_800_000_000_000;
    for (clocks, known_ms) in [(&[5, NOW_MS][..], NOW_MS - 3_600_000), (&[NOW_MS, NOW_MS, 3 * NOW_MS], 2 * NOW_MS)] {
        assert_eq!(metadata::rebuild::agreed_time_ms(clocks.iter().copied(), known_ms), NOW_MS);
    }
}
