//! Scenes of the cache of newest versions (N8). In each, something changes a cached key behind the back of the groups.

use engine::Reserve;
use proto::kvrpcpb::{DeleteRangeRequest, Op};
use proto::txn::GroupRequest;
use proto::txn::command_response::Outcome;

use super::requests::{command, one_phase, rollback};
use super::stage::{Played, StagedCluster, require};

impl StagedCluster<'_> {
    fn commits(&mut self, op: Op, key: &'static str, start_ts: u64) -> Played<bool> {
        Ok(matches!(self.send(command(op, key, start_ts))?.outcome, Some(Outcome::Done(_))))
    }

    /// The leader caches a key when a group overwrites it.
    fn cache(&mut self, key: &'static str) -> Played {
        self.put(key)?;
        let start_ts = self.timestamp()?;
        require(self.commits(Op::Put, key, start_ts)?, "the command must run", key)
    }

    /// An insert succeeds only if the group finds no value.
    fn require_absent(&mut self, key: &'static str) -> Played {
        let start_ts = self.timestamp()?;
        require(self.commits(Op::Insert, key, start_ts)?, "a group must find no value", key)
    }
}

/// A transaction begins. Its key then gets a version, or a rollback, from a request that is no group.
pub(super) fn a_cached_key_gets_a_record(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    for is_rollback in [false, true] {
        stage.cache("a")?;
        let (early, late) = (stage.timestamp()?, stage.timestamp()?);
        if is_rollback {
            stage.send(rollback("a", late))?;
        } else {
            stage.send(one_phase("a", late))?;
        }
        require(!stage.commits(Op::Put, "a", early)?, "a group must see the later record", is_rollback)?;
    }
    Ok(())
}

/// A range delete removes all versions of a cached key.
pub(super) fn a_cached_key_is_destroyed(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.cache("a")?;
    stage.send(DeleteRangeRequest { start_key: "a".into(), end_key: "b".into(), ..Default::default() })?;
    stage.require_absent("a")
}

/// Another leader deletes a cached key. The first store then leads again, and caches another key.
pub(super) fn a_cached_key_is_deleted_elsewhere(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    stage.cache("a")?;
    stage.lead("a", 1)?;
    stage.delete("a")?;
    stage.lead("a", 0)?;
    stage.cache("b")?;
    stage.require_absent("a")
}

/// Full disks refuse the batch of a group that overwrites a key. An older transaction then deletes that key.
pub(super) fn the_put_of_a_group_is_refused(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 1 << 20;
    // The disks are smaller than their reserve, so only so high a share lets the bound in bytes decide.
    stage.simulation.world.shape.store.reserve = Reserve { percent: 1000, max_bytes: KEPT_BACK };
    stage.open()?;
    stage.put("a")?;
    stage.leave_free(KEPT_BACK * 3 / 4)?;
    // The first full store may have handed its leader over. A write makes the new leader set its fence now (N5).
    stage.delete("b")?;
    let older = stage.timestamp()?;
    let commands = vec![command(Op::Put, "a", stage.timestamp()?)];
    let answer = stage.try_send(GroupRequest { commands, is_disk_full: false })?;
    require(answer.is_err(), "a full disk must refuse a put", answer)?;
    require(stage.commits(Op::Del, "a", older)?, "a group must not see a refused put", older)
}
