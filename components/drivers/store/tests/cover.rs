//! What a layer sees of its store: the cover (W6) and the tap (W9).

use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use engine::{Family, StateOp};
use layer::{Access, Cover, CoverChanges, Layer, Local, ReadError, Step, Tap, Turn, Wire, WireError};
use types::{ColumnFamily, KeyRange, KeySet, RegionDescriptor, Responder, StoreId, Term, WriteResult};

use crate::support::moves::{ask_split, cluster_of_neighbours, config, lead, leave_behind, merge, split};
use crate::support::{Answer, Cluster};

/// A layer that only keeps its store. It serves nothing in a raw cluster.
struct Onlooker(OnceLock<Arc<dyn Local>>);

struct Nothing;

impl Wire for Nothing {
    fn encode(&self) -> Bytes {
        Bytes::new()
    }

    fn decode(_: Bytes) -> Result<Self, WireError> {
        Ok(Self)
    }
}

impl Layer for Onlooker {
    const NAME: &'static str = "onlooker";
    type Request = Nothing;
    type Answer = Nothing;
    type Memory = ();
    type Progress = ();

    fn row(key: &[u8]) -> Option<&[u8]> {
        Some(key)
    }

    fn begin(&self, _: &RegionDescriptor, _: Term) {}

    fn declare(&self, (): &(), _: &Nothing, (): &mut ()) -> Access {
        Access::Region
    }

    fn evaluate(&self, (): &(), _: &Nothing, (): &mut (), _: &Turn<'_>) -> Result<Step<Nothing>, ReadError> {
        Ok(Step::Answer(Nothing))
    }

    fn attach(&self, store: Arc<dyn Local>) {
        self.0.get_or_init(|| store);
    }
}

fn local(cluster: &Cluster, at: usize) -> Arc<dyn Local> {
    Arc::clone(cluster.handle(at).attach_layer(Onlooker(OnceLock::new())).layer().0.get().unwrap())
}

/// The cover of the first store, which leads one region with all keys.
struct Covered {
    cluster: Cluster,
    local: Arc<dyn Local>,
    cover: Box<dyn Cover>,
    keys: KeySet,
}

impl Covered {
    fn new() -> Self {
        let mut cluster = Cluster::with_config(3, 1, config());
        cluster.network.carry_liveness(None);
        cluster.elect_all();
        let region = cluster.regions[0].id;
        lead(&mut cluster, region, 0);
        let local = local(&cluster, 0);
        let mut covered = Self { cover: local.cover(), local, cluster, keys: KeySet::default() };
        covered.reach(&[KeyRange::all()]);
        covered
    }

    fn advance(&mut self) -> CoverChanges {
        let changes = self.cover.advance();
        changes.left.iter().for_each(|range| self.keys.remove(range));
        changes.joined.iter().for_each(|range| self.keys.insert(range));
        changes
    }

    /// Lets the cluster come to rest, and checks the cover.
    fn reach(&mut self, ranges: &[KeyRange]) {
        (0..80).for_each(|_| self.cluster.tick());
        self.advance();
        assert_eq!(self.keys.ranges().collect::<Vec<_>>(), ranges);
    }
}

#[test]
fn the_cover_follows_splits_transfers_and_merges_and_wakes_no_region() {
    let mut covered = Covered::new();
    split(&mut covered.cluster, "a", &[("m", 50)]);
    covered.reach(&[KeyRange::all()]);
    let left = covered.cluster.region_of("a").id;
    lead(&mut covered.cluster, left, 1);
    covered.reach(&[KeyRange::new("m", "")]);
    assert_eq!(covered.local.stores_in(&KeyRange::new("a", "b")), [1, 2, 3].map(StoreId));
    lead(&mut covered.cluster, left, 0);
    merge(&mut covered.cluster, "a", "z");
    covered.reach(&[KeyRange::all()]);
    for _ in 0..20 {
        covered.cluster.tick();
        assert_eq!(covered.advance(), CoverChanges::default());
        assert_eq!(covered.cluster.nodes[0].metrics.as_ref().unwrap().awake_regions.get(), 0);
    }
}

#[test]
fn a_range_leaves_before_anything_follows_from_a_split_or_a_transfer() {
    for is_split in [true, false] {
        let mut covered = Covered::new();
        let region = covered.cluster.regions[0].clone();
        let read_lease_lasts = |covered: &mut Covered| covered.advance().left.is_empty();
        if is_split {
            ask_split(&covered.cluster, 0, &region, &[("m", 50)]);
        } else {
            covered.cluster.handle(0).transfer_leader(region.id, StoreId(2), Responder::new(|_| {}));
        }
        let mut steps = 0;
        while read_lease_lasts(&mut covered) {
            let view = covered.cluster.handle(1).region(region.id).unwrap();
            assert!(view.role == region::Role::Follower && view.descriptor.range == region.range && steps < 100);
            covered.cluster.pass(1);
            steps += 1;
        }
    }
}

#[test]
fn a_store_that_is_cut_off_loses_its_cover_with_its_supports() {
    let mut covered = Covered::new();
    covered.cluster.isolate(0);
    for _ in 0..200 {
        covered.cluster.tick();
        covered.advance();
        let region = covered.cluster.regions[0].id;
        let has_rival =
            (1..3).any(|at| covered.cluster.handle(at).region(region).unwrap().role == region::Role::Leader);
        assert!(covered.keys.is_empty() || !has_rival);
    }
    assert!(covered.keys.is_empty());
}

#[test]
fn a_store_that_hangs_loses_its_cover_by_the_clock_of_leases() {
    let mut covered = Covered::new();
    // No store takes a step, so no notice ends the read lease.
    covered.cluster.clock.advance(config().tick * 200);
    assert_eq!(covered.advance().left, [KeyRange::all()]);
}

/// Checks that each put is written and unanswered, and notes the calls of the tap.
struct Listener {
    local: Arc<dyn Local>,
    answer: Mutex<Answer<WriteResult>>,
    keys: Mutex<Vec<Bytes>>,
    replaced: Mutex<Vec<(KeyRange, Option<Bytes>)>>,
}

impl Listener {
    fn at(cluster: &Cluster, at: usize) -> Arc<Self> {
        let (answer, keys, replaced) = Default::default();
        let listener = Arc::new(Self { local: local(cluster, at), answer, keys, replaced });
        cluster.handle(at).tap(Arc::downgrade(&listener) as _);
        listener
    }
}

impl Tap for Listener {
    fn written(&self, changes: &[StateOp]) {
        for change in changes {
            if let StateOp::Put(family @ Family::User(_), key, _) = change {
                assert!(self.local.snapshot().unwrap().get(*family, key).unwrap().is_some());
                assert!(self.answer.lock().unwrap().lock().unwrap().is_none());
                self.keys.lock().unwrap().push(key.clone());
            }
        }
    }

    fn replaced(&self, range: &KeyRange) {
        self.replaced
            .lock()
            .unwrap()
            .push((range.clone(), self.local.snapshot().unwrap().get(ColumnFamily::Default.into(), b"new").unwrap()));
    }
}

#[test]
fn a_tap_hears_of_a_write_before_its_answer_and_of_a_snapshot_after_its_data() {
    let mut cluster = cluster_of_neighbours(1, 0);
    let region = cluster.regions[0].id;
    lead(&mut cluster, region, 0);
    let listeners = [0, 1, 2].map(|at| Listener::at(&cluster, at));
    cluster.isolate(2);
    *listeners[0].answer.lock().unwrap() = cluster.put(0, "new", "1");
    let has_heard = |listener: &Arc<Listener>| listener.keys.lock().unwrap().contains(&"new".into());
    cluster.tick_until("the write at the leader and a follower", |_| listeners[..2].iter().all(has_heard));
    *listeners[0].answer.lock().unwrap() = Answer::default();

    leave_behind(&mut cluster, "later");
    cluster.heal();
    cluster.tick_until("the snapshot", |_| !listeners[2].replaced.lock().unwrap().is_empty());
    assert_eq!(*listeners[2].replaced.lock().unwrap(), [(KeyRange::all(), Some("1".into()))]);
    assert!(cluster.failures.lock().unwrap().is_empty());
}
