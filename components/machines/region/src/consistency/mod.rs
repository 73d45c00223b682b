//! Comparing the replicas: every peer hashes the region at one index, the leader writes its hash to the log, and each
//! peer compares its own hash.
//!
//! A peer's own hash and the leader's hash can arrive in any order, because hashing takes time. Only the newest
//! comparison counts. A slow peer, or a peer that replays its log, may miss a comparison, but never reports a false
//! difference. A peer hashes one state at a time, and at most one more waits, however many comparisons are in its log.
//!
//! A difference does not show which peer is wrong. So each peer sends its hash to the leader, and the leader counts. A
//! peer that differs from most voters is told so and is *quarantined*; this can be the leader itself. A quarantined
//! peer still votes and acknowledges, because its log is correct. But it does not lead until its store starts again,
//! and so it serves no requests. The mark belongs to the data: it passes to the children of a split, to the target of a
//! merge and to the peer's next machine, and a snapshot ends it. If no hash has a majority, the difference is only
//! reported.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::HashTask;
use slog::{error, info};
use types::{LogIndex, PeerId, RegionDescriptor};

use crate::contract::{ConsistencyEffect, Effect, Inconsistency};
use crate::core::Core;

/// What a leader has heard of one comparison.
#[derive(Debug)]
struct Poll {
    index: LogIndex,
    descriptor: Arc<RegionDescriptor>,
    hashes: BTreeMap<PeerId, u64>,
}

impl Poll {
    /// The hash that more than half of the voters have.
    fn majority(&self) -> Option<u64> {
        let voters: Vec<PeerId> =
            self.descriptor.peers.iter().filter(|peer| peer.role.votes_afterwards()).map(|peer| peer.id).collect();
        let of = |hash: u64| voters.iter().filter(|voter| self.hashes.get(voter) == Some(&hash)).count();
        self.hashes.values().copied().find(|hash| of(*hash) * 2 > voters.len())
    }
}

/// A peer's state in the newest comparison.
#[derive(Debug, Default)]
pub(crate) struct Consistency {
    /// The index of the open comparison, and the region at that index.
    open: Option<(LogIndex, Arc<RegionDescriptor>)>,
    /// The task at the worker, and the newest task that waits for it. Each holds a snapshot of the state engine.
    hashing: Option<LogIndex>,
    next_task: Option<HashTask>,
    /// This peer's hash for the open comparison.
    ours: Option<u64>,
    /// The newest hash that a leader has written to the log.
    stated: Option<(LogIndex, u64)>,
    /// This peer's newest hash. It stays after the comparison, because the verdict of the majority comes later.
    newest: Option<(LogIndex, u64, Arc<RegionDescriptor>)>,
    /// The members' hashes, if this peer led when the comparison began.
    poll: Option<Poll>,
    quarantined: bool,
}

impl Consistency {
    /// Whether this replica differs from most others.
    pub(crate) fn is_quarantined(&self) -> bool {
        self.quarantined
    }

    /// Marks the replica as different, for the rest of this machine's life.
    pub(crate) fn quarantine(&mut self) {
        self.quarantined = true;
    }

    /// A comparison begins at an applied index.
    pub(crate) fn begin(&mut self, core: &Core, task: HashTask, effects: &mut Vec<Effect>) {
        self.open = Some((task.index, Arc::clone(&task.descriptor)));
        self.ours = None;
        let index = task.index;
        let descriptor = Arc::clone(&task.descriptor);
        self.poll = core.leads().then(|| Poll { index, descriptor, hashes: BTreeMap::new() });
        match self.hashing {
            Some(_) => self.next_task = Some(task),
            None => self.hash(core, task, effects),
        }
    }

    fn hash(&mut self, core: &Core, task: HashTask, effects: &mut Vec<Effect>) {
        assert!(self.hashing.is_none() && self.next_task.is_none(), "a peer hashes one state at a time, in order");
        self.hashing = Some(task.index);
        effects.push(Effect::Consistency(ConsistencyEffect::Hash(core.generation(), task)));
    }

    /// The worker has ended a task, with a hash or without one.
    pub(crate) fn end_task(&mut self, core: &Core, index: LogIndex, effects: &mut Vec<Effect>) {
        if self.hashing == Some(index) {
            self.hashing = None;
            if let Some(task) = self.next_task.take() {
                self.hash(core, task, effects);
            }
        }
    }

    /// This replica's hash has arrived. Returns whether it belongs to the open comparison.
    pub(crate) fn note_own_hash(&mut self, core: &Core, index: LogIndex, hash: u64, effects: &mut Vec<Effect>) -> bool {
        self.end_task(core, index, effects);
        let Some((_, descriptor)) = self.open.as_ref().filter(|(open, _)| *open == index) else { return false };
        self.newest = Some((index, hash, Arc::clone(descriptor)));
        self.ours = Some(hash);
        true
    }

    /// A leader's hash was applied.
    pub(crate) fn note_stated_hash(&mut self, core: &Core, of: LogIndex, hash: u64, effects: &mut Vec<Effect>) {
        self.stated = Some((of, hash));
        self.compare(core, effects);
    }

    /// Ends the open comparison, if both hashes have arrived.
    pub(crate) fn compare(&mut self, core: &Core, effects: &mut Vec<Effect>) {
        let Self { open: Some((index, descriptor)), ours: Some(ours), stated: Some((of, leaders)), .. } = &*self else {
            return;
        };
        if of != index {
            return;
        }
        let index = *index;
        let ours = *ours;
        let leaders = *leaders;
        if ours == leaders {
            info!(core.logger(), "consistency check passed"; "index" => index.0);
        } else {
            error!(
                core.logger(), "replicas differ";
                "index" => index.0, "range" => %descriptor.range, "ours" => ours, "leaders" => leaders,
            );
            let found =
                Inconsistency { descriptor: Arc::clone(descriptor), peer: core.peer().id, index, ours, leaders };
            effects.push(Effect::Consistency(ConsistencyEffect::Inconsistent(found)));
        }
        (self.open, self.ours, self.stated) = (None, None, None);
    }

    /// A leader counts a member's hash. Once a majority agrees, returns its hash and the members that are newly known
    /// to differ.
    pub(crate) fn count_hash(
        &mut self,
        core: &Core,
        member: PeerId,
        index: LogIndex,
        hash: u64,
    ) -> Option<(u64, Vec<PeerId>)> {
        let poll = self.poll.as_mut().filter(|poll| core.leads() && poll.index == index)?;
        if poll.descriptor.peer(member).is_none() || poll.hashes.contains_key(&member) {
            return None;
        }
        let was_decided = poll.majority().is_some();
        poll.hashes.insert(member, hash);
        let majority = poll.majority()?;
        // Earlier members are told when the majority is found, later ones as they answer.
        let differing =
            poll.hashes.iter().filter(|(peer, hash)| **hash != majority && (!was_decided || **peer == member));
        Some((majority, differing.map(|(peer, _)| *peer).collect()))
    }

    /// The members that have sent this hash to this peer.
    pub(crate) fn members_with(&self, hash: u64) -> Vec<PeerId> {
        let hashes = self.poll.iter().flat_map(|poll| &poll.hashes);
        hashes.filter(|(_, theirs)| **theirs == hash).map(|(member, _)| *member).collect()
    }

    /// This peer's newest hash, beside the hash of the majority.
    pub(crate) fn newest_against(&self, core: &Core, majority: u64) -> Option<Inconsistency> {
        let (index, ours, descriptor) = self.newest.clone()?;
        Some(Inconsistency { descriptor, peer: core.peer().id, index, ours, leaders: majority })
    }
}
