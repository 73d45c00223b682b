//! The driver's refusals, against stores whose answers a test writes. The simulator runs whole recoveries.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use layer::{BoxFuture, Executor, Reply};
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Question, question};
use proto::recovery::request::Kind;
use proto::recovery::{Cordon, Neighbour, Replica, Report, Response};
use types::{Instant, KeyRange, Peer, PeerId, RegionDescriptor, RegionEpoch, RequestError, StoreId};

use super::survey::Survey;
use super::{Directory, Listed, Loss, RecoverError, Surroundings, Timing, recover};
use crate::hosted::{Destination, Wire, refusal};

/// The answer of each store, from store 1 on; `None` for a store that is off. Time passes when the driver has nothing else to do.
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
        let (now, mut has_waited) = (Arc::clone(&self.now), false);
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
        assert!(matches!(request.kind, Some(Kind::Survey(_))), "a refused recovery sends {request:?}");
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

/// How a recovery at store 1 ends that accepts any loss.
fn refusal_of(answers: Vec<Option<Answer>>, failed: &[u64], has_coordinator: bool) -> RecoverError {
    let fake = Arc::new(Fake { answers, now: Arc::default() });
    let around = Surroundings {
        executor: fake.clone(),
        wire: fake.clone(),
        seeds: vec![Destination::store(StoreId(1))],
        directory: has_coordinator.then_some(fake),
        tell: Arc::new(|_| {}),
        timing: Timing::default(),
    };
    let failed = BTreeSet::from_iter(failed.iter().copied().map(StoreId));
    futures::executor::block_on(recover(around, failed, Some(Loss::All))).unwrap_err()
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
fn cordons_that_would_not_fit_a_report_are_refused() {
    let border = |number: u32| [&number.to_be_bytes()[..], &[0; 8000]].concat();
    let keys = (0..300).map(|at| KeyRange::new(border(2 * at), border(2 * at + 1)).into()).collect();
    let large = Report { cordons: vec![Cordon { version: 1, keys }], ..report(1, &[]) };
    let error = refusal_of(vec![answer(large)], &[2, 3], false);
    assert!(matches!(&error, RecoverError::Usage(cause) if cause.contains("more than 4 MiB")), "{error}");
}

#[test]
fn a_member_without_regions_does_not_recover_itself() {
    let error = refusal_of(vec![answer(Report { replicas: Vec::new(), ..report(1, &[]) })], &[2, 3], false);
    assert!(matches!(&error, RecoverError::Usage(cause) if cause.contains("no region yet")), "{error}");
}

/// Store 3 may have the successor of the keys that store 1 lacks.
#[test]
fn after_an_interruption_a_static_member_asks_all_stores_that_it_has_met() {
    let cordons = vec![Cordon { version: 1, keys: vec![KeyRange::all().into()] }];
    let emptied = Report { replicas: Vec::new(), cordons, ..report(1, &[2]) };
    let error = refusal_of(vec![answer(emptied)], &[2], false);
    assert!(matches!(error, RecoverError::Survivor { store: StoreId(3), .. }), "{error}");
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
