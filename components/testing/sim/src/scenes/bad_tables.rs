//! Scenes of tables that cannot be read (H1, H2, H6). The table has the keys from `b` to `x`, so it lies in both
//! regions. The keys `a` and `y` can be read at each store.

use std::time::Duration;

use engine::Disk;
use engine::memory::TableFault;
use mvcc::key;
use store::Soundness;
use types::{KeyRange, RequestError};

use super::requests::get;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault};

const KEYS: [&str; 4] = ["a", "b", "x", "y"];

/// More than a store needs to confirm damage.
const CONFIRMATION: Duration = Duration::from_secs(25);

impl StagedCluster<'_> {
    fn open_with_bad_tables(&mut self, nodes: &[usize], fault: TableFault) -> Played {
        self.open()?;
        KEYS.into_iter().try_for_each(|key| self.put(key))?;
        self.flush()?;
        let keys = KeyRange::new(key::encode(b"b"), key::encode(b"y"));
        for node in nodes {
            self.simulation.world.nodes[*node].disk.set_bad_table(Some((keys.clone(), fault)));
        }
        Ok(())
    }

    fn require_values(&mut self, keys: &[&'static str]) -> Played {
        keys.iter().try_for_each(|key| {
            let now = self.timestamp()?;
            let found = self.send(get(key, now))?;
            require(!found.not_found && found.error.is_none(), "each key must have its value", found)
        })
    }

    fn soundness(&self, node: usize) -> Soundness {
        let running = self.simulation.world.nodes[node].running();
        running.map(|running| running.stepper.handle().soundness()).unwrap_or_default()
    }

    fn await_record(&mut self, node: usize) -> Played {
        self.until("the disk records its damage", |simulation| simulation.world.nodes[node].disk.damage().is_some())
    }

    /// Lets a long time pass, in steps that are shorter than the bound of one wait.
    fn pass_minutes(&mut self, minutes: u32) -> Played {
        (0..3 * minutes).try_for_each(|_| self.pass(Duration::from_secs(20)))
    }

    /// Lets a compaction stop the store, and waits for its next start.
    fn stop_by_compaction(&mut self, node: usize) -> Played {
        self.simulation.world.nodes[node].cell.expect_damage();
        self.compact(node)?;
        self.until("the store runs again", |simulation| simulation.world.nodes[node].running().is_some())?;
        self.simulation.world.nodes[node].cell.calm_disk();
        Ok(())
    }

    /// Flushes so often that a compaction is due.
    fn compact(&mut self, node: usize) -> Played {
        (0..6).try_for_each(|_| {
            self.put("a")?;
            self.pass(MOMENT)?;
            self.simulation.world.run(node, true, |running, _| running.stepper.flush())
        })
    }
}

/// The leader's table is damaged. Clients notice nothing, and the store stays a voter, also after a restart.
pub(super) fn a_leaders_table_is_damaged(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[0], TableFault::Corruption)?;
    stage.require_values(&KEYS)?;
    stage.pass(CONFIRMATION)?;
    stage.compact(0)?;
    stage.await_record(0)?;
    stage.restart(0)?;
    stage.compact(0)?;
    stage.pass(Duration::from_secs(3))?;
    let found = stage.soundness(0);
    require(found.unreadable.len() == 2, "the store must find both regions again", found)?;
    stage.lead("b", 0)?;
    stage.require_values(&KEYS)
}

/// Two replicas are damaged, and then the whole one is away. The others serve what they can, and name the cause.
pub(super) fn only_damaged_replicas_are_left(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[0, 1], TableFault::Corruption)?;
    stage.require_values(&KEYS)?;
    stage.pass(Duration::from_secs(3))?;
    (0..2).for_each(|node| {
        let running = stage.simulation.world.nodes[node].running();
        running.into_iter().for_each(|running| running.stepper.handle().scrub_within(Duration::ZERO));
    });
    stage.pass(Duration::from_secs(3))?;
    let lasts = Duration::from_secs(600);
    let away = Fault::CutOff { node: 2, from_all: false, incoming: true, outgoing: true, lasts };
    faults::carry_out(&mut stage.simulation.world, away)?;
    stage.pass(Duration::from_secs(5))?;
    stage.require_values(&["a", "y"])?;
    let now = stage.timestamp()?;
    let answer = stage.try_send(get("b", now))?;
    let is_named = matches!(&answer, Err(RequestError::Invalid { reason }) if reason.contains("no whole replica"));
    require(is_named, "a read of the damage must end with its cause", answer)?;
    stage.simulation.heal();
    stage.pass(Duration::from_secs(5))?;
    stage.require_values(&KEYS)
}

/// No replica is whole. The leaders stay where they are.
pub(super) fn all_replicas_are_damaged(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[0, 1, 2], TableFault::Corruption)?;
    let now = stage.timestamp()?;
    require(stage.send(get("b", now)).is_err(), "no replica can give the value", ())?;
    stage.pass(CONFIRMATION)?;
    let term = stage.leader(b"a")?.1.term;
    stage.put("a")?;
    stage.pass(CONFIRMATION)?;
    stage.require_values(&["a", "y"])?;
    let later = stage.leader(b"a")?.1.term;
    require(later == term, "the leadership must not go round", later)
}

/// The table can be read again after the store has judged it. The store must still have its keys.
pub(super) fn a_damaged_table_keeps_its_keys(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[0], TableFault::Corruption)?;
    stage.require_values(&KEYS)?;
    stage.pass(CONFIRMATION)?;
    stage.simulation.world.nodes[0].disk.set_bad_table(None);
    stage.lead("b", 0)?;
    stage.require_values(&KEYS)
}

/// The table passes each check. The third read that fails in the same way decides.
pub(super) fn only_reads_see_the_damage(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[0], TableFault::Unverifiable)?;
    for reads in 0..3 {
        let found = stage.soundness(0);
        require(found.damage.is_none(), "two failed reads are no proof", (reads, found))?;
        stage.lead("b", 0)?;
        stage.require_values(&["b"])?;
        stage.pass(Duration::from_secs(3))?;
    }
    stage.await_record(0)
}

/// A whole disk gives errors for many minutes. That is no damage.
pub(super) fn read_errors_pass(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[0], TableFault::Io)?;
    stage.require_values(&KEYS)?;
    stage.pass_minutes(11)?;
    let found = stage.soundness(0);
    require(found.damage.is_none() && !found.unreadable.is_empty(), "the store must only report the errors", found)?;
    stage.simulation.heal();
    stage.pass(CONFIRMATION)?;
    stage.lead("b", 0)?;
    stage.pass(Duration::from_secs(3))?;
    stage.require_values(&KEYS)?;
    let found = (stage.leader(b"b")?.0, stage.soundness(0));
    require(found.0 == 0 && found.1.unreadable.is_empty() && !found.1.is_in_doubt(), "the store must lead again", found)
}

/// No client reads a follower's table.
pub(super) fn the_scrub_finds_a_cold_table(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.shape.store.scrub_interval = Duration::from_secs(5);
    stage.open_with_bad_tables(&[2], TableFault::Corruption)?;
    stage.await_record(2)?;
    let found = [0, 2].map(|node| stage.soundness(node).scrubbed_ago.is_some());
    require(found == [true, false], "only a whole store passes its scrub", found)
}

/// A compaction is the first to read the table. The store stops once.
pub(super) fn a_compaction_meets_damage(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[2], TableFault::Corruption)?;
    stage.stop_by_compaction(2)?;
    stage.await_record(2)?;
    stage.compact(2)?;
    stage.require_values(&KEYS)
}

/// A compaction is the first to read a bad sector. The store stops once. Ten minutes later it is damaged.
pub(super) fn a_compaction_meets_a_bad_sector(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[2], TableFault::BadSector)?;
    stage.stop_by_compaction(2)?;
    stage.compact(2)?;
    stage.pass_minutes(9)?;
    let found = stage.soundness(2);
    require(found.damage.is_none() && found.suspicion.is_some(), "nine minutes are no proof", found)?;
    stage.pass_minutes(2)?;
    require(stage.soundness(2).damage.is_some(), "a bad sector is damage", stage.soundness(2))?;
    stage.restart(2)?;
    stage.pass(CONFIRMATION)?;
    require(stage.soundness(2).damage.is_some(), "a restart must not begin the wait anew", stage.soundness(2))?;
    stage.require_values(&KEYS)
}

/// Three compactions read a whole table wrongly, each a single time. A scrub removes the first two marks.
pub(super) fn compactions_read_wrongly(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_bad_tables(&[], TableFault::WrongRead)?;
    for (stays, healings) in [(false, 1), (false, 2), (true, 2)] {
        stage.simulation.world.nodes[2].disk.set_bad_table(Some((KeyRange::all(), TableFault::WrongRead)));
        stage.stop_by_compaction(2)?;
        stage.pass(CONFIRMATION)?;
        let disk = &stage.simulation.world.nodes[2].disk;
        let found = (disk.damage().is_some(), stage.soundness(2).is_in_doubt(), disk.healings());
        require(found == (stays, stays, healings), "only the third mark must stay", found)?;
    }
    stage.require_values(&KEYS)
}
