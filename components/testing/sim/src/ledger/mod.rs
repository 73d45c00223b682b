//! The ledger: the true state of the cluster, computed only from observations.
//!
//! - For each store: the contents of L and S, and how much of them no crash can undo ([`LogLedger`], [`StateLedger`]).
//!   When a store is opened, the ledger compares both with the store's disk, and goes back to the same moment as the
//!   disk.
//! - For each region: which entries are committed, what they do, and which store ever had which entry durable
//!   ([`RegionTruth`]). The ledger counts an entry as committed when any store has applied it.
//!
//! The ledger keeps what a crash can still bring back, and merges the rest into the replayed data of each region. It
//! needs some rules for its own work, and checks them itself: synced data are found again, S is at one moment for all
//! keys, entries that were ever durable are equal in all logs, and applied entries are durable in the local log.
//!
//! Reading order: [`digest`](crate::observation::digest), [`log`], [`state`], [`replay`], [`region`], then this file.

pub mod log;
pub mod region;
pub mod replay;
pub mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{Durability, LogBatch, LogOp, StateBatch};
use layer::Mutation;
use types::{InstanceId, LogIndex, PeerId, RecoveryFences, RegionDescriptor, RegionId, StoreId};

pub use self::log::{LogAccount, LogContent, LogLedger, Slot};
pub use self::region::{Committed, RegionTruth};
pub use self::replay::{Outcome, Replay};
pub use self::state::{StateAccount, StateChange, StateLedger};
use crate::observation::{DiskContent, Event, Observation, RecoveryEvent};

const NAME: &str = "ledger";

/// One store's disk, as it should be.
#[derive(Debug, Default)]
pub struct StoreLedger {
    /// Its log engine.
    pub log: LogLedger,
    /// Its state engine.
    pub state: StateLedger,
    /// Whether it was opened and did not crash, stop or fail since.
    pub is_open: bool,
    /// Whether it is lost for good, and a recovery goes on without it.
    is_given_up: bool,
    /// What peers of its emptied disks had known to be committed: a peer that never votes again forgets nothing (D14).
    lost: BTreeMap<(RegionId, PeerId), LogIndex>,
}

impl StoreLedger {
    /// What is durable of a region's log.
    pub fn region_log(&self, region: RegionId) -> Option<&LogAccount> {
        self.log.durable().regions.get(&region)
    }

    /// How far a peer knows its log to be committed: after any crash, the peer acts on no less.
    pub fn known_commit(&self, region: RegionId, peer: PeerId) -> LogIndex {
        let log = self.region_log(region).filter(|log| log.peer() == Some(peer)).map(|log| {
            let applied = self.state.durable().get(&region).map_or(LogIndex(0), |state| state.apply_state.applied);
            log.known_commit().max(applied)
        });
        log.into_iter().chain(self.lost.get(&(region, peer)).copied()).max().unwrap_or_default()
    }

    /// What is left of it when its disk is emptied.
    fn emptied(&self) -> Self {
        let peers = self.log.durable().regions.iter().filter_map(|(region, log)| Some((*region, log.peer()?)));
        let known = peers.map(|(region, peer)| ((region, peer), self.known_commit(region, peer)));
        let mut lost = self.lost.clone();
        lost.extend(known);
        Self { lost, ..Self::default() }
    }

    /// The instance id of its disk; zero before its bootstrap was complete.
    pub fn instance(&self) -> InstanceId {
        self.log.durable().ident.map(|ident| ident.instance).unwrap_or_default()
    }
}

/// A command that became part of the committed log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedCommand {
    /// Its region.
    pub region: RegionId,
    /// The entry that holds it.
    pub index: LogIndex,
    /// Its hash, as of [`command_hash`](crate::observation::digest::command_hash).
    pub hash: u64,
}

/// What both engines of every store hold, and which entries are committed.
#[derive(Debug, Default)]
pub struct Ledger {
    stores: BTreeMap<StoreId, StoreLedger>,
    regions: BTreeMap<RegionId, RegionTruth>,
    pub(crate) changes: Vec<StateChange>,
    commands: Vec<CommittedCommand>,
    writes: Vec<Vec<Mutation>>,
    successors: Vec<RegionDescriptor>,
    recovery_fences: RecoveryFences,
}

impl Ledger {
    /// A store of which something was observed.
    pub fn store(&self, store: StoreId) -> Option<&StoreLedger> {
        self.stores.get(&store)
    }

    /// Every store of which something was observed.
    pub fn stores(&self) -> impl Iterator<Item = (StoreId, &StoreLedger)> {
        self.stores.iter().map(|(id, store)| (*id, store))
    }

    /// A region that some store's S holds or held.
    pub fn region(&self, region: RegionId) -> Option<&RegionTruth> {
        self.regions.get(&region)
    }

    /// Every region that some store's S holds or held.
    pub fn regions(&self) -> impl Iterator<Item = (RegionId, &RegionTruth)> {
        self.regions.iter().map(|(id, region)| (*id, region))
    }

    /// The regions that have keys, or the coordinator's records: they have not ended in a merge, and are not
    /// recovery-fenced.
    pub fn living_regions(&self) -> impl Iterator<Item = (RegionId, &RegionTruth)> {
        self.regions().filter(|(_, truth)| !truth.has_ended && !self.recovery_fences.cover(&truth.replay().descriptor))
    }

    /// The durable recovery fences of all survivors (U4).
    pub fn recovery_fences(&self) -> &RecoveryFences {
        &self.recovery_fences
    }

    /// The successors that the last observation, a batch of S, has made (U8).
    pub fn successors(&self) -> &[RegionDescriptor] {
        &self.successors
    }

    /// Whether a peer's committed log leads to keys that its store has fenced off. The peer may never get past that
    /// merge (U10).
    pub fn is_stranded(&self, store: StoreId, region: RegionId, applied: LogIndex) -> bool {
        let (Some(account), Some(truth)) = (self.store(store), self.region(region)) else { return false };
        let mut later = (applied.0 + 1..=truth.frontier().0).filter_map(|index| truth.committed(LogIndex(index)));
        account.state.recovery_fences().newest() > 0
            && later.any(|entry| account.state.recovery_fences().cover(&entry.descriptor))
    }

    /// Whether a recovery goes on without a store.
    pub fn is_given_up(&self, store: StoreId) -> bool {
        self.store(store).is_some_and(|account| account.is_given_up)
    }

    /// What is durable of a region's log on a store.
    pub fn log(&self, store: StoreId, region: RegionId) -> Option<&LogAccount> {
        self.stores.get(&store)?.region_log(region)
    }

    /// What is visible of a region in a store's S.
    pub fn state(&self, store: StoreId, region: RegionId) -> Option<&StateAccount> {
        self.stores.get(&store)?.state.regions().get(&region)
    }

    /// A line for each peer on each disk, for the reader of a trace.
    pub fn describe_peers(&self) -> String {
        let mut lines = String::new();
        for (store, account) in self.stores().filter(|(_, account)| !account.is_given_up) {
            for (region, log) in &account.log.durable().regions {
                let Some(peer) = log.peer() else { continue };
                let (last, commit) = (log.last_index(), log.known_commit());
                lines += &format!("store {store}, region {region}, peer {peer}: last {last}, committed {commit}");
                if let Some(StateAccount { descriptor, apply_state, .. }) = self.state(store, *region) {
                    let RegionDescriptor { range, epoch, peers, .. } = descriptor;
                    let peers = Vec::from_iter(peers.iter().map(|peer| (peer.id.0, peer.store_id.0, peer.role)));
                    lines += &format!(", applied {}; {range}, {epoch:?}, {peers:?}", apply_state.applied);
                }
                lines.push('\n');
            }
        }
        lines
    }

    /// The regions of which the last observation, a batch of S, held records.
    pub fn changes(&self) -> &[StateChange] {
        &self.changes
    }

    /// The commands that the last observation showed to be committed.
    pub fn committed_commands(&self) -> &[CommittedCommand] {
        &self.commands
    }

    /// The writes among those commands that took effect, in the order of their logs.
    pub fn committed_writes(&self) -> &[Vec<Mutation>] {
        &self.writes
    }

    /// Something happened.
    ///
    /// # Errors
    /// When it contradicts what happened before.
    pub fn observe(&mut self, observation: &Observation) -> Result<(), Violation> {
        self.changes.clear();
        self.commands.clear();
        self.writes.clear();
        self.successors.clear();
        let store = observation.store;
        let kept = match &observation.event {
            Event::LogWritten { batch, durability } => self.log_written(store, batch, *durability),
            Event::LogWriteFailed { batch } => {
                self.store_mut(store).log.buffer(batch);
                Ok(())
            }
            Event::StateWritten { batch } => self.state_written(store, batch),
            Event::StateIngested { pairs } => {
                self.store_mut(store).state.ingest(pairs);
                Ok(())
            }
            Event::StateFlushed => {
                self.store_mut(store).state.flush();
                self.forget_settled();
                self.read_recovery_fences();
                Ok(())
            }
            Event::Recovery(RecoveryEvent::GivenUp) => {
                self.store_mut(store).is_given_up = true;
                self.read_recovery_fences();
                Ok(())
            }
            Event::Opened { content } => self.opened(store, content),
            Event::Crashed { .. } | Event::RefusedToOpen { .. } | Event::Stopped | Event::Failed { .. } => {
                self.store_mut(store).is_open = false;
                Ok(())
            }
            Event::Wiped => {
                let emptied = self.store_mut(store).emptied();
                self.stores.insert(store, emptied);
                Ok(())
            }
            _ => Ok(()),
        };
        kept.map_err(|cause| Violation::new(NAME, format!("store {store}: {cause}")))
    }

    fn store_mut(&mut self, store: StoreId) -> &mut StoreLedger {
        self.stores.entry(store).or_default()
    }

    fn read_recovery_fences(&mut self) {
        self.recovery_fences = RecoveryFences::default();
        for account in self.stores.values().filter(|account| !account.is_given_up) {
            account.state.recovery_fences().iter().for_each(|(version, keys)| self.recovery_fences.add(version, keys));
        }
    }

    fn log_written(&mut self, store: StoreId, batch: &Arc<LogBatch>, durability: Durability) -> Result<(), String> {
        let regions = &mut self.regions;
        let account = self.stores.entry(store).or_default();
        if durability == Durability::Buffered {
            account.log.buffer(batch);
            return Ok(());
        }
        let origin = |region, index| regions.get(&region).map_or(Some(0), |truth: &RegionTruth| truth.chain_at(index));
        account.log.sync(batch, &origin)?;
        let instance = account.instance();
        for op in &batch.ops {
            let LogOp::Append { region, peer, entries, .. } = op else { continue };
            let Some(truth) = regions.get_mut(region) else { continue };
            let log = account.log.durable().regions.get(region).expect("it was just written");
            // One without entries counts too: a peer is known by the disk on which it was born.
            let first = entries.first().map_or(log.last_index().next(), |first| LogIndex(first.index));
            truth.see(*peer, instance, log, first).map_err(|cause| format!("region {region}: {cause}"))?;
        }
        Ok(())
    }

    fn state_written(&mut self, store: StoreId, batch: &StateBatch) -> Result<(), String> {
        let account = self.stores.entry(store).or_default();
        self.changes = account.state.write(batch)?;
        let absent = LogAccount::default();
        let mut born = Vec::new();
        for region in self.changes.iter().map(|change| change.region) {
            let Some(now) = account.state.regions().get(&region) else { continue };
            let applied = now.apply_state.applied;
            if self.regions.get(&region).is_none_or(|truth| applied <= truth.frontier()) {
                continue;
            }
            let mut truth = self.regions.remove(&region).expect("it was just there");
            let log = account.log.durable().regions.get(&region).unwrap_or(&absent);
            let mut commands = Vec::new();
            let regions = &self.regions;
            let neighbours = |other: RegionId| regions.get(&other).map(RegionTruth::replay);
            let outcome = truth.extend(log, applied, &neighbours, &mut commands);
            self.regions.insert(region, truth);
            let outcome = outcome.map_err(|cause| format!("region {region}: {cause}"))?;
            born.extend(outcome.born);
            self.writes.extend(outcome.writes);
            for ended in outcome.ended {
                self.regions.get_mut(&ended).expect("its data was just read").has_ended = true;
            }
            self.commands.extend(commands.into_iter().map(|(index, hash)| CommittedCommand { region, index, hash }));
        }
        // A split and its children's records are one batch, so the children are known from here on.
        for child in born {
            let region = child.descriptor.id;
            if self.regions.insert(region, RegionTruth::born(child)).is_some() {
                return Err(format!("region {region} is born again by a split"));
            }
        }
        for region in self.changes.iter().map(|change| change.region) {
            if let Some(now) = account.state.regions().get(&region)
                && self.regions.get(&region).is_none_or(RegionTruth::is_undecided)
            {
                let truth = RegionTruth::new(now, &account.state)?;
                self.successors.extend(truth.is_successor.then(|| now.descriptor.clone()));
                self.regions.insert(region, truth);
            }
        }
        Ok(())
    }

    fn opened(&mut self, store: StoreId, found: &DiskContent) -> Result<(), String> {
        let regions = &mut self.regions;
        let account = self.stores.entry(store).or_default();
        let origin = |region, index| regions.get(&region).map_or(Some(0), |truth: &RegionTruth| truth.chain_at(index));
        account.log.open(found, &origin)?;
        account.state.open(found)?;
        account.is_open = true;
        // A crash may undo the batch that has made a successor (U8).
        regions.retain(|region, truth| {
            let is_here = truth.replay().descriptor.peer_on(store).is_some();
            !(truth.is_successor && truth.is_undecided() && is_here) || account.state.regions().contains_key(region)
        });
        let instance = account.instance();
        for (region, log) in &account.log.durable().regions {
            let (Some(peer), Some(truth)) = (log.peer(), regions.get_mut(region)) else { continue };
            let first = log.bounds().map_or(log.last_index().next(), |(first, _)| first);
            truth.see(peer, instance, log, first).map_err(|cause| format!("region {region}: {cause}"))?;
        }
        self.forget_settled();
        self.read_recovery_fences();
        Ok(())
    }

    /// Forgets the states of each region that no replica can still fall back to.
    fn forget_settled(&mut self) {
        for (region, truth) in &mut self.regions {
            let applied =
                |store: &StoreLedger| store.state.durable().get(region).map(|state| state.apply_state.applied);
            let durable = truth.replay().descriptor.peers.iter().filter_map(|peer| {
                let Some(account) = self.stores.get(&peer.store_id) else { return Some(None) };
                // A disk that has replaced another is compared as far as possible, and does not keep old entries in the
                // ledger.
                let counts = truth.counts_on(peer.id, account.instance());
                counts.then(|| applied(account))
            });
            // Peers that the newest configuration does not know may have to hear of that yet.
            let others = self.stores.values().filter_map(|account| {
                let peer = account.region_log(*region)?.lifecycle?.peer?;
                truth.counts_on(peer, account.instance()).then(|| applied(account))
            });
            let durable = durable.chain(others);
            // A member that has nothing of the region yet may still begin at its origin.
            if let Some(Some(oldest)) = durable.min() {
                truth.forget_before(oldest);
            }
        }
    }
}

/// Something that must never happen did.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{checker}: {what}")]
pub struct Violation {
    /// Which checker says so.
    pub checker: &'static str,
    /// What is wrong, with names, numbers and indexes.
    pub what: String,
}

impl Violation {
    /// Something wrong, in the words of a checker.
    pub fn new(checker: &'static str, what: impl Into<String>) -> Self {
        Self { checker, what: what.into() }
    }
}
