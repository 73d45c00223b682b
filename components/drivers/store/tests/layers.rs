//! A small layer of counters on stepped stores: latches, tenures, waits, borders and full disks (T1 to T8).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use engine::{Reserve, StateBatch};
use layer::{Access, Call, Layer, ReadError, Step, Turn, Waker, WriteBatch};
use store::{LayerHandle, SplitConfig, Stepper, StoreConfig, StoreState};
use types::{
    ClusterKind, ColumnFamily, Growth, NewRegion, PeerId, RegionDescriptor, RegionId, RequestError, Responder,
    SplitPlan, StoreId, Term,
};

use crate::splits::Ids;
use crate::support::{Answer, Cluster, SECOND, local};

/// A row is the first two bytes of a key.
struct Counters;

const ROW: Bytes = Bytes::from_static(b"aa");

#[derive(Clone, Copy)]
enum Request {
    Read,
    /// Adds one, in each of so many batches.
    Add(u64),
    /// Waits until the counter has this value.
    Await(u64),
    /// Keeps its latch until its waker is used, and then reads.
    Hold(&'static Holder),
    /// Writes 4 KiB under a new key of the row.
    Fill(Growth),
    /// Deletes a thousand keys of the row.
    Clear,
    WriteElsewhere,
    Panic,
}

/// What a [`Request::Hold`] shows of itself.
struct Holder {
    waker: Mutex<Option<Waker>>,
    has_gone_on: AtomicBool,
}

#[derive(Debug, PartialEq)]
struct Count(u64);

local!(Request, Count);

impl Layer for Counters {
    const NAME: &'static str = "counters";
    type Request = Request;
    type Answer = Count;
    type Memory = Mutex<Vec<Waker>>;
    type Progress = u64;

    fn row(key: &[u8]) -> Option<&[u8]> {
        key.get(..2)
    }

    fn begin(&self, _: &RegionDescriptor, _: Term) -> Self::Memory {
        Mutex::default()
    }

    fn declare(&self, _: &Self::Memory, request: &Request, turns: &mut u64) -> Access {
        match request {
            Request::Hold(holder) if *turns > 0 => {
                holder.has_gone_on.store(true, Ordering::SeqCst);
                Access::Read { rows: vec![ROW], at: 0 }
            }
            Request::Read => Access::Read { rows: vec![ROW], at: 0 },
            _ => Access::Write { rows: vec![ROW], blocks_from: Some(0) },
        }
    }

    fn evaluate(
        &self,
        wakers: &Self::Memory,
        request: &Request,
        added: &mut u64,
        turn: &Turn<'_>,
    ) -> Result<Step<Count>, ReadError> {
        let count =
            turn.get(ColumnFamily::Default, &ROW)?.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()));
        let mut batch = WriteBatch::default();
        batch.put(ColumnFamily::Default, ROW, (count + 1).to_be_bytes().to_vec());
        match *request {
            Request::Await(wanted) if count < wanted => {
                wakers.lock().unwrap().push(turn.waker());
                return Ok(Step::Wait(turn.now() + Duration::from_secs(3600)));
            }
            Request::Hold(holder) if *added == 0 => {
                *added = 1;
                *holder.waker.lock().unwrap() = Some(turn.waker());
                return Ok(Step::Hold(turn.now() + Duration::from_secs(3600)));
            }
            Request::Read | Request::Await(_) | Request::Hold(_) => return Ok(Step::Answer(Count(count))),
            Request::Add(batches) => {
                *added += 1;
                wakers.lock().unwrap().drain(..).for_each(|waker| waker.wake());
                return Ok(Step::Write(batch, (*added == batches).then_some(Count(count + 1))));
            }
            Request::Fill(growth) => {
                batch.growth = growth;
                batch.put(ColumnFamily::Default, format!("aa{count}"), vec![7; 4 << 10]);
            }
            Request::Clear => {
                batch.mutations.clear();
                (0..1000).for_each(|number| batch.delete(ColumnFamily::Default, format!("aa{number}")));
            }
            Request::WriteElsewhere => batch.put(ColumnFamily::Default, "ab", ""),
            Request::Panic => panic!("a bug of the layer"),
        }
        Ok(Step::Write(batch, Some(Count(count + 1))))
    }
}

type Outcome = Result<Count, RequestError>;

struct Layered {
    cluster: Cluster,
    handles: Vec<LayerHandle<Counters>>,
    leader: usize,
}

impl Layered {
    fn new(stores: u64, config: StoreConfig) -> Self {
        let mut cluster = Cluster::of_kind(ClusterKind::from_name(Counters::NAME).unwrap(), stores, 0, 1, config);
        let handles = (0..stores as usize).map(|at| cluster.handle(at).attach_layer(Counters)).collect();
        cluster.elect_all();
        Self { leader: cluster.leader(cluster.regions[0].id).unwrap(), cluster, handles }
    }

    fn send_by(&self, request: Request, timeout: Option<Duration>) -> Answer<Outcome> {
        let deadline = timeout.map(|timeout| self.cluster.handle(self.leader).now() + timeout);
        let (answer, call) =
            (Answer::default(), Call { header: self.cluster.header("aa"), deadline, is_background: false, request });
        let slot = Arc::clone(&answer);
        self.handles[self.leader].call(call, Responder::new(move |outcome| *slot.lock().unwrap() = Some(outcome)));
        answer
    }

    fn send(&self, request: Request) -> Answer<Outcome> {
        self.send_by(request, None)
    }

    fn call(&mut self, request: Request) -> Outcome {
        let answer = self.send(request);
        self.cluster.settle();
        self.cluster.tick_until("the answer", |_| answer.lock().unwrap().is_some());
        take(&answer).unwrap()
    }

    fn split(&mut self, key: &'static str) -> Result<Vec<RegionDescriptor>, RequestError> {
        let (region, answer) = (&self.cluster.regions[0], Answer::default());
        let peers = (0..region.peers.len() as u64).map(|number| PeerId(901 + number)).collect();
        let plan =
            SplitPlan { regions: vec![NewRegion { key: key.into(), id: RegionId(900), peers }], right_derive: false };
        let slot = Arc::clone(&answer);
        let responder = Responder::new(move |result| *slot.lock().unwrap() = Some(result));
        self.cluster.handle(self.leader).split(region.id, region.epoch, plan, responder);
        self.cluster.settle();
        take(&answer).expect("a settled cluster answers")
    }
}

fn take<T>(answer: &Answer<T>) -> Option<T> {
    answer.lock().unwrap().take()
}

fn three() -> Layered {
    Layered::new(3, StoreConfig::default())
}

#[test]
fn writers_of_one_row_take_turns_and_a_reader_waits_for_the_holder_alone() {
    let mut layered = three();
    let answers =
        [Request::Add(1), Request::Add(1), Request::Read, Request::Add(2)].map(|request| layered.send(request));
    layered.cluster.settle();
    assert_eq!(answers.map(|answer| take(&answer)), [1, 2, 1, 4].map(|count| Some(Ok(Count(count)))));
    assert_eq!(layered.cluster.handle(layered.leader).served(layered.cluster.regions[0].id).puts, 3);
}

#[test]
fn a_deadline_frees_no_latch_of_a_proposed_write() {
    let mut layered = three();
    layered.cluster.holds_apply = true;
    let (first, second) = (layered.send_by(Request::Add(1), Some(SECOND / 20)), layered.send(Request::Add(1)));
    layered.cluster.settle();
    (0..4).for_each(|_| layered.cluster.tick());
    layered.cluster.holds_apply = false;
    layered.cluster.settle();
    assert_eq!([take(&first), take(&second)], [Some(Ok(Count(1))), Some(Ok(Count(2)))]);
}

#[test]
fn a_wait_ends_by_its_waker_its_deadline_or_the_end_of_its_tenure() {
    let mut layered = three();
    let (woken, late, last) = (
        layered.send(Request::Await(1)),
        layered.send_by(Request::Await(9), Some(SECOND)),
        layered.send(Request::Await(9)),
    );
    layered.cluster.settle();
    assert_eq!(take(&woken), None);
    assert_eq!((layered.call(Request::Add(1)), take(&woken)), (Ok(Count(1)), Some(Ok(Count(1)))));
    layered.cluster.tick_until("the deadline", |_| late.lock().unwrap().is_some());
    assert!(matches!(take(&late), Some(Err(RequestError::ServerIsBusy { .. }))));
    layered.split("mm").unwrap();
    layered.cluster.tick();
    assert!(matches!(take(&last), Some(Err(RequestError::EpochNotMatch { .. }))));
}

#[test]
fn a_holder_of_few_latches_goes_on_inside_the_call_that_wakes_it_here() {
    static HOLDER: Holder = Holder { waker: Mutex::new(None), has_gone_on: AtomicBool::new(false) };
    for (max_inline_keys, is_here) in [(1, true), (0, false)] {
        let mut config = StoreConfig::default();
        config.reads.max_inline_keys = max_inline_keys;
        let mut layered = Layered::new(3, config);
        layered.call(Request::Add(1)).unwrap();
        let holder = layered.send(Request::Hold(&HOLDER));
        layered.cluster.settle();
        assert!(!HOLDER.has_gone_on.swap(false, Ordering::SeqCst));
        let waker = HOLDER.waker.lock().unwrap().take().unwrap();
        waker.wake_here();
        assert_eq!(HOLDER.has_gone_on.load(Ordering::SeqCst), is_here);
        layered.cluster.settle();
        assert!(HOLDER.has_gone_on.swap(false, Ordering::SeqCst));
        assert_eq!(take(&holder), Some(Ok(Count(1))));
    }
}

#[test]
fn a_deposed_leader_answers_nothing_and_its_write_is_lost() {
    let mut layered = three();
    let (old, region) = (layered.leader, layered.cluster.regions[0].id);
    layered.cluster.isolate(old);
    let answers = [Request::Add(1), Request::Add(1), Request::Read].map(|request| layered.send(request));
    let leads = |cluster: &Cluster, at: usize| {
        at != old && cluster.handle(at).region(region).unwrap().role == region::Role::Leader
    };
    layered.cluster.tick_until("another leader", |cluster| (0..3).any(|at| leads(cluster, at)));
    let unconfirmed = layered.send(Request::Read);
    layered.cluster.heal();
    layered.cluster.tick_until("all answers", |_| {
        answers.iter().chain([&unconfirmed]).all(|answer| answer.lock().unwrap().is_some())
    });
    for answer in answers.iter().chain([&unconfirmed]) {
        assert!(matches!(take(answer), Some(Err(RequestError::NotLeader { .. }))));
    }
    layered.leader = layered.cluster.leader(region).unwrap();
    assert_eq!(layered.call(Request::Read), Ok(Count(0)));
}

#[test]
fn an_interruption_after_the_first_write_is_an_unknown_outcome() {
    let mut layered = three();
    layered.call(Request::Read).unwrap();
    let answer = layered.send(Request::Add(u64::MAX));
    layered.cluster.pass(20);
    let next = StoreId((layered.leader as u64 + 1) % 3 + 1);
    layered.cluster.handle(layered.leader).transfer_leader(layered.cluster.regions[0].id, next, Responder::new(drop));
    layered.cluster.tick_until("the answer", |_| answer.lock().unwrap().is_some());
    assert!(matches!(take(&answer), Some(Err(RequestError::Undetermined { .. }))));
}

#[test]
fn a_store_with_a_layer_refuses_other_keys_other_borders_and_raw_requests() {
    let mut layered = three();
    let is_invalid = |error: Option<RequestError>, word: &str| matches!(error, Some(RequestError::Invalid { reason }) if reason.contains(word));
    assert!(is_invalid(layered.call(Request::WriteElsewhere).err(), "without the latch"));
    assert_eq!(layered.call(Request::Read), Ok(Count(0)));
    assert!(is_invalid(layered.split("mmm").err(), "no row"));
    let store = layered.cluster.handle(layered.leader);
    assert_eq!([store.border(&"mmm".into()), store.border(&"m".into())], [Some("mm".into()), None]);
    assert!(is_invalid(take(&layered.cluster.put(layered.leader, "aa", "")).unwrap().err(), "`counters`"));
    assert!(is_invalid(layered.cluster.get("aa").err(), "`counters`"));
    assert_eq!(store.get_leased(ColumnFamily::Default, &ROW), None);
}

/// The borders after the split checker has cut a region with these rows, of so many stored keys each.
fn borders(split: SplitConfig, rows: &[(&str, u32)]) -> Vec<String> {
    let mut layered = Layered::new(1, StoreConfig { split, ..StoreConfig::default() });
    let store = layered.cluster.handle(0).clone();
    store.attach_split_ids(Arc::new(Ids(Arc::new(5000.into()))));
    let mut batch = StateBatch::default();
    for (row, keys) in rows {
        (0..*keys).for_each(|number| batch.put(ColumnFamily::Write, format!("{row}{number:08}"), vec![7; 90]));
    }
    store.engines().state.write(&batch).unwrap();
    for _ in 0..5 {
        layered.cluster.nodes[0].stepper.as_mut().unwrap().run_split_check();
        layered.cluster.settle();
        layered.cluster.tick();
    }
    store.regions().iter().skip(1).map(|view| view.descriptor.range.start.escape_ascii().to_string()).collect()
}

#[test]
fn a_row_that_outgrows_a_region_is_cut_off_from_its_neighbours() {
    let never = || SplitConfig::default().never();
    for split in [never().with_region_bytes(10_000), never().with_region_keys(100)] {
        assert_eq!(borders(split, &[("aa", 1), ("mm", 3000), ("nn", 1)]), ["mm", "nn"]);
        assert_eq!(borders(split, &[("mm", 3000), ("nn", 120), ("oo", 120)]), ["mm", "nn", "oo"]);
        assert_eq!(borders(split, &[("aa", 1), ("mm", 3000)]), ["mm"]);
    }
}

#[test]
fn a_panic_of_the_layer_stops_the_store_and_answers_all_callers() {
    let mut layered = Layered::new(1, StoreConfig::default());
    let waiting = layered.send(Request::Await(1));
    assert!(matches!(layered.call(Request::Panic), Err(RequestError::Undetermined { .. })));
    assert!(take(&waiting).is_some_and(|outcome| outcome.is_err()));
    assert_eq!(layered.cluster.handle(0).state(), StoreState::Failed);
}

#[test]
fn the_number_of_waiting_requests_has_a_bound() {
    let mut config = StoreConfig::default();
    config.reads.max_quick = 2;
    let mut layered = Layered::new(1, config);
    let waiting = [(); 2].map(|()| layered.send_by(Request::Await(1), Some(SECOND)));
    assert!(matches!(layered.call(Request::Read), Err(RequestError::ServerIsBusy { .. })));
    layered.cluster.tick_until("the deadline", |_| waiting[1].lock().unwrap().is_some());
    assert_eq!(layered.call(Request::Read), Ok(Count(0)));
}

#[test]
fn a_low_bound_of_entries_stops_no_delete_and_no_end_of_work() {
    let mut config = StoreConfig::default();
    config.region.max_entry_bytes = 16;
    let mut layered = Layered::new(3, config);
    for growth in [Growth::Grows, Growth::Frees] {
        assert!(matches!(layered.call(Request::Fill(growth)), Err(RequestError::EntryTooLarge { limit: 16, .. })));
    }
    layered.call(Request::Fill(Growth::Ends)).unwrap();
    layered.call(Request::Clear).unwrap();
    layered.split("mm").unwrap();
}

#[test]
fn marked_writes_pass_a_full_disk() {
    // A flush must fit into the reserve.
    let reserve = Reserve { percent: 50, ..Reserve::default() };
    let config = StoreConfig { reserve, max_unflushed_log_bytes: 32 << 10, ..StoreConfig::default() };
    let mut layered = Layered::new(3, config);
    // Only the followers fill up, so the leader must hear of their reserve.
    (0..3).filter(|at| *at != layered.leader).for_each(|at| layered.cluster.nodes[at].disk.set_capacity(1 << 20));
    let mut fill = |growth| {
        let outcome = layered.call(Request::Fill(growth));
        layered.cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::run_upkeep);
        (0..2).for_each(|_| layered.cluster.tick());
        outcome
    };
    for growth in [Growth::Grows, Growth::Frees] {
        let mut refused = None;
        for taken in 0..1000 {
            if let Err(error) = fill(growth) {
                refused = Some((taken, error));
                break;
            }
        }
        let (taken, error) = refused.unwrap();
        assert!(
            taken > 3 && matches!(error, RequestError::DiskFull { .. }),
            "{growth:?}: {error} after {taken} writes"
        );
    }
    fill(Growth::Ends).unwrap();
    assert!(layered.cluster.failures.lock().unwrap().is_empty());
}
