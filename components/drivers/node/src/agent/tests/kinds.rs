//! A store learns the kind of its cluster: when it joins, and when it believes the cluster open (T21).

use std::sync::mpsc::{Receiver, channel};

use engine::memory::CrashPoint;
use proto::metapb;
use proto::pdpb::{CheckPolicy, RegionHeartbeatResponse, SplitRegion};

use super::*;

const OPEN: ClusterKind = ClusterKind::Open;
const RAW: ClusterKind = ClusterKind::Raw;
const TXN: ClusterKind = ClusterKind::TXN;

impl Bench {
    /// Its first question is under way.
    fn open() -> Self {
        Self::of_kind(Some(Bounds::default()), OPEN)
    }

    fn ask(&mut self, purpose: Purpose) -> Receiver<Option<ClusterKind>> {
        let (tell, told) = channel();
        self.agent.kinds().ask(purpose, Responder::new(move |kind| _ = tell.send(kind)));
        self.settle(Input::Wake);
        told
    }

    /// Ends the one question that is under way, and returns the kind that it asks for.
    fn answer(&mut self, kind: Option<ClusterKind>) -> ClusterKind {
        let [(id, wanted)] = std::mem::take(&mut self.questions)[..] else { panic!("not one question") };
        let outcome = kind.map(Answer::Kind).ok_or_else(|| CallError::new(CallErrorKind::Unreachable, "cut"));
        self.settle(Input::Answer(id, outcome));
        wanted
    }
}

#[test]
fn a_request_waits_for_the_next_question_and_for_the_disk() {
    let mut bench = Bench::open();
    let told = [Purpose::RawRead, Purpose::Transaction, Purpose::RawWrite].map(|purpose| bench.ask(purpose));
    assert_eq!(bench.answer(Some(OPEN)), OPEN);
    bench.jobs_left = 0;
    assert_eq!(bench.answer(Some(RAW)), TXN, "the first wanted kind is sent, and another store was faster");
    assert!(told.iter().all(|told| told.try_recv().is_err()) && bench.stepper.handle().kind() == OPEN);
    bench.jobs.pop().unwrap().run();
    bench.settle(Input::Wake);
    assert!(told.iter().all(|told| told.try_recv() == Ok(Some(RAW))));
    assert_eq!(bench.ask(Purpose::Transaction).try_recv(), Ok(Some(RAW)));
    bench.disk.crash_at(CrashPoint::OLDEST);
    assert_eq!(bench.disk.peek_ident().unwrap().kind, RAW);
}

#[test]
fn an_open_store_asks_by_itself_until_there_is_a_kind() {
    let mut bench = Bench::open();
    let told = bench.ask(Purpose::RawWrite);
    bench.answer(None);
    bench.answer(None);
    assert_eq!((told.try_recv(), bench.stepper.handle().kind()), (Ok(None), OPEN));
    bench.pass(1, 0);
    assert_eq!((bench.answer(Some(TXN)), bench.stepper.handle().kind()), (OPEN, TXN));
    bench.pass(1, 0);
    assert!(bench.questions.is_empty());
}

#[test]
fn a_split_waits_for_the_kind_that_it_has_decided() {
    let mut bench = Bench::open();
    let view = bench.stepper.handle().region(bench.regions[0]).unwrap();
    bench.settle(Input::OperatorStep(Box::new(RegionHeartbeatResponse {
        region_id: view.descriptor.id.0,
        region_epoch: Some(view.descriptor.epoch.into()),
        target_peer: Some(view.peer.into()),
        split_region: Some(SplitRegion { policy: CheckPolicy::Usekey.into(), keys: vec!["f".into()] }),
        ..Default::default()
    })));
    bench.answer(Some(OPEN));
    assert_eq!(bench.splits_asked, 0);
    bench.answer(Some(RAW));
    bench.pass(1, 0);
    assert_eq!(bench.splits_asked, 1);
}

#[derive(Clone, Copy)]
enum Coordinator {
    Ours(ClusterKind),
    Earlier,
    PdServer,
}

/// The kind that the store names when it registers, and the kind that it has afterwards; `None` if it does not start.
fn join(own: Option<ClusterKind>, api: Option<ClusterKind>, coordinator: Coordinator) -> Option<(String, ClusterKind)> {
    let cluster = ClusterId(7);
    let instance = InstanceId(9);
    let bootstrapped = own.map(|kind| StoreIdent { cluster, store: StoreId(1), instance, kind });
    let records = JoinRecords { bootstrapped, ..JoinRecords::default() };
    let mut join =
        Join::new(records, cluster, instance, metapb::Store::default(), observe::discard_logger()).with_api(api);
    let mut outcome = Ok(Answer::Done);
    let mut named = String::new();
    let mut written = own;
    loop {
        outcome = match (join.step(outcome).ok()?, coordinator) {
            (JoinOutput::Call(Call::AllocId), _) => Ok(Answer::Id(1)),
            (JoinOutput::Call(Call::PutStore { store, .. }), _) => {
                named = store.kind;
                Ok(if let Coordinator::Ours(kind) = coordinator { Answer::Kind(kind) } else { Answer::Done })
            }
            (JoinOutput::Call(_), Coordinator::PdServer) => Err(CallError::new(CallErrorKind::Unimplemented, "")),
            (JoinOutput::Call(Call::GetLayout(..)), _) => Ok(Answer::Layout(Vec::new())),
            (JoinOutput::Write(JoinWrite::Bootstrap(ident, _)), _) => {
                written = Some(ident.kind);
                Ok(Answer::Done)
            }
            (JoinOutput::Joined(_), _) => return Some((named, written.unwrap())),
            _ => Ok(Answer::Done),
        };
    }
}

#[test]
fn a_store_joins_with_the_kind_of_its_cluster() {
    for (own, api, coordinator, expected) in [
        (None, None, Coordinator::Ours(OPEN), Some(("open", OPEN))),
        (None, None, Coordinator::Ours(TXN), Some(("open", TXN))),
        (None, Some(TXN), Coordinator::Ours(TXN), Some(("txn", TXN))),
        (None, None, Coordinator::Earlier, Some(("open", RAW))),
        (None, Some(TXN), Coordinator::Earlier, None),
        (None, None, Coordinator::PdServer, Some(("open", RAW))),
        (None, Some(TXN), Coordinator::PdServer, Some(("txn", TXN))),
        (Some(TXN), None, Coordinator::PdServer, Some(("txn", TXN))),
        (Some(RAW), Some(TXN), Coordinator::PdServer, None),
        (Some(OPEN), Some(RAW), Coordinator::Ours(RAW), Some(("raw", OPEN))),
    ] {
        let expected = expected.map(|(named, kind)| (named.to_owned(), kind));
        assert_eq!(join(own, api, coordinator), expected, "{own:?} {api:?}");
    }
}
