use engine::{Entry, StateBatch, StateEngine as _};
use proto::log::{ComputeHash, Freeze as FreezeEntry, Thaw, admin};
use types::{ColumnFamily, Generation, KeyRange, Peer, PeerId, RegionEpoch, Round, Term};

use super::*;
use crate::ApplyTask;
use crate::build::{batch, put};
use crate::round::RoundOutcome;
use crate::testing::*;

/// The neighbour on the right, which is to end in [`REGION`].
const SOURCE: RegionId = RegionId(8);

struct Bench {
    engine: Arc<CutEngine>,
    round: ApplyRound,
    target: RegionApplier,
    source: RegionApplier,
}

impl Bench {
    /// Two neighbours, each with a key.
    fn new() -> Self {
        let engine = Arc::new(CutEngine::default());
        let target = applier();
        let range = KeyRange::new("y", "z");
        let descriptor = RegionDescriptor {
            id: SOURCE,
            range,
            epoch: RegionEpoch { conf_ver: 4, version: 9 },
            peers: vec![Peer::voter(PeerId(81), StoreId(1))],
        };
        let source = RegionApplier::new(Arc::new(descriptor), PeerId(81), target.apply_state);
        let mut records = StateBatch::default();
        for region in [&target, &source] {
            let state = RegionState { descriptor: (*region.descriptor).clone(), apply_state: region.apply_state };
            put_region(&mut records, &state);
        }
        engine.write(&records).unwrap();
        let round = ApplyRound::new(engine.clone(), WRITER, Round(0));
        let mut bench = Self { engine, round, target, source };
        bench.write(SOURCE, "yes");
        bench.write(REGION, "k");
        bench
    }

    fn applier(&mut self, region: RegionId) -> &mut RegionApplier {
        if region == REGION { &mut self.target } else { &mut self.source }
    }

    /// Applies the region's next entry, which `entry` makes of the index and the region's epoch.
    fn apply(
        &mut self,
        region: RegionId,
        entry: impl FnOnce(u64, RegionEpoch) -> Entry,
    ) -> Result<RoundOutcome, ApplyError> {
        let applier = if region == REGION { &mut self.target } else { &mut self.source };
        let entries = vec![entry(applier.apply_state.applied.next().0, applier.descriptor.epoch)];
        let task = ApplyTask { region, generation: Generation(1), entries, waiting: vec![] };
        self.round.apply(applier, task)?;
        self.round.finish()
    }

    /// Applies a command of the store under the region's epoch.
    fn admin(&mut self, region: RegionId, kind: admin::Kind) -> ChangeKind {
        let outcome = self.apply(region, |index, epoch| admin_entry(index, epoch, kind)).unwrap();
        outcome.applied[0].changes[0].kind.clone()
    }

    /// Puts a key, and tells whether that had an effect.
    fn write(&mut self, region: RegionId, key: &'static str) -> bool {
        let put = |index, epoch: RegionEpoch| {
            let commands = vec![batch(vec![put(ColumnFamily::Default, key, "1")])];
            batch_entry(
                index,
                &proto::log::EntryBatch { version: 2, region_version: epoch.version, commands, admin: None },
            )
        };
        self.apply(region, put).unwrap();
        self.engine.value(key).is_some()
    }

    fn freeze(&mut self) -> LogIndex {
        let RegionEpoch { conf_ver, version } = self.target.descriptor.epoch;
        let kind = admin::Kind::Freeze(FreezeEntry {
            target_id: REGION.0,
            target_conf_ver: conf_ver,
            target_version: version,
        });
        assert!(matches!(self.admin(SOURCE, kind), ChangeKind::Frozen { .. }));
        self.source.apply_state.applied
    }

    /// What makes the target take the source over, as the source is now.
    fn absorb(&self, freeze: LogIndex) -> admin::Kind {
        let descriptor = (*self.source.descriptor).clone();
        admin::Kind::Absorb((&FrozenRegion { descriptor, freeze, last_term: Term(6) }).into())
    }
}

fn is_refused(change: &ChangeKind) -> bool {
    matches!(change, ChangeKind::Refused(_))
}

#[test]
fn a_frozen_region_applies_nothing_but_its_thaw() {
    let mut bench = Bench::new();
    let before = bench.source.descriptor.epoch;
    let freeze = bench.freeze();
    assert_eq!(
        bench.source.descriptor.epoch,
        RegionEpoch { conf_ver: before.conf_ver + 1, version: before.version + 1 }
    );
    assert_eq!(meta::read_freeze(&*bench.engine, SOURCE).unwrap(), bench.source.freeze);
    assert!(!bench.write(SOURCE, "yet"), "neither what was proposed before nor anything else");
    let compact = admin::Kind::CompactLog(CompactLog { index: 6, term: 6 });
    for kind in [compact, admin::Kind::ComputeHash(ComputeHash {}), bench.absorb(freeze)] {
        assert!(is_refused(&bench.admin(SOURCE, kind.clone())), "{kind:?}");
    }
    assert!(is_refused(&bench.admin(SOURCE, admin::Kind::Thaw(Thaw { index: freeze.0 - 1 }))), "of another freeze");
    assert!(matches!(bench.admin(SOURCE, admin::Kind::Thaw(Thaw { index: freeze.0 })), ChangeKind::Thawed { .. }));
    assert_eq!((bench.source.freeze, meta::read_freeze(&*bench.engine, SOURCE).unwrap()), (None, None));
    assert!(bench.write(SOURCE, "yet"));
    assert!(is_refused(&bench.admin(SOURCE, admin::Kind::Thaw(Thaw { index: freeze.0 }))), "once");
}

#[test]
fn the_target_gets_the_keys_in_one_batch() {
    let mut bench = Bench::new();
    let freeze = bench.freeze();
    let batches = bench.engine.batches().len();
    let kind = bench.absorb(freeze);
    let ChangeKind::Absorbed { descriptor, ended, source_peer, range_changes, .. } = bench.admin(REGION, kind) else {
        panic!("refused")
    };
    assert_eq!(
        (descriptor.range.clone(), descriptor.epoch.version, (ended.region, source_peer)),
        (KeyRange::new("b", "z"), 11, (SOURCE, PeerId(81)))
    );
    assert_eq!(range_changes.iter().last().unwrap().0, bench.target.apply_state.applied);
    let last = LogIndex(freeze.0 - 1);
    assert_eq!(range_changes.ended(), [EndedRegion { region: SOURCE, last, last_term: Term(6), version: 11 }]);
    assert_eq!(range_changes.ended(), [ended]);
    assert!(bench.write(REGION, "you"), "a key that was the source's");
    let gone =
        meta::Gone { region: SOURCE, peer: PeerId(81), range: KeyRange::new("y", "z"), merged_into: Some(REGION) };
    // Each cut has the source or the target with its keys, and never both.
    for kept in 0..=bench.engine.batches().len() {
        let cut = bench.engine.crashed(kept);
        let regions: Vec<_> =
            meta::read_regions(&cut).unwrap().into_iter().map(|region| region.descriptor.range).collect();
        let expected = match kept {
            0 => vec![],
            _ if kept <= batches => vec![KeyRange::new("b", "y"), KeyRange::new("y", "z")],
            _ => vec![KeyRange::new("b", "z")],
        };
        assert_eq!(regions, expected, "{kept} batches are left");
        assert_eq!(meta::read_gone(&cut).unwrap(), if kept > batches { vec![gone.clone()] } else { vec![] });
        assert_eq!(cut.value("yes").is_some(), kept >= 2);
    }
}

#[test]
fn a_target_of_another_epoch_or_a_frozen_one_absorbs_nothing() {
    let mut bench = Bench::new();
    let freeze = bench.freeze();
    let kind = bench.absorb(freeze);
    let before = bench.target.descriptor.epoch;
    for stale in
        [RegionEpoch { version: before.version - 1, ..before }, RegionEpoch { conf_ver: before.conf_ver - 1, ..before }]
    {
        let entry = |index, _| admin_entry(index, stale, kind.clone());
        let outcome = bench.apply(REGION, entry).unwrap();
        assert!(is_refused(&outcome.applied[0].changes[0].kind), "{stale:?}");
    }
    let other = admin::Kind::Freeze(FreezeEntry { target_id: 9, target_conf_ver: 1, target_version: 1 });
    assert!(matches!(bench.admin(REGION, other), ChangeKind::Frozen { .. }));
    assert!(is_refused(&bench.admin(REGION, kind)));
    assert_eq!(meta::read_regions(&*bench.engine).unwrap().len(), 2);
    assert_eq!(bench.applier(SOURCE).freeze.unwrap().index, freeze);
}

/// The last entry in front of the freeze may be the newest that the source's peer has applied here, and nothing older.
#[test]
fn a_source_that_has_not_applied_its_log_stops_the_store() {
    for (missing, is_ready) in [(0, true), (1, true), (2, false)] {
        let mut bench = Bench::new();
        let freeze = bench.freeze();
        let kind = bench.absorb(freeze);
        let mut behind = StateBatch::default();
        let applied = LogIndex(freeze.0 - missing);
        let state = ApplyState { applied, ..bench.source.apply_state };
        behind.put(Family::Meta, meta::apply_state_key(SOURCE), state.encode());
        bench.engine.write(&behind).unwrap();
        let outcome = bench.apply(REGION, |index, epoch| admin_entry(index, epoch, kind));
        assert_eq!(outcome.is_ok(), is_ready, "{missing}");
        if let Err(error) = outcome {
            assert_eq!(error.code(), types::ErrorCode("RY-APPLY-004"));
        }
    }
}
