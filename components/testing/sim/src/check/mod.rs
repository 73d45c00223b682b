//! What must hold of every run. Each checker is in a file of its own.

pub mod ahead;
pub mod amnesia;
pub mod answers;
pub mod applied;
pub mod births;
pub mod burial;
pub mod committed;
pub mod counters;
pub mod election;
pub mod fences;
pub mod ids;
pub mod leases;
pub mod leftovers;
pub mod linearizability;
pub mod merges;
mod notices;
pub mod opening;
pub mod oracle;
pub mod owners;
pub mod peers;
pub mod promises;
pub mod promotion;
pub mod proposals;
pub mod range_guards;
pub mod regions;
pub mod removal;
pub mod replay;
pub mod resources;
pub mod restart;
pub mod salvage;
pub mod scans;
pub mod silence;
pub mod splits;
pub mod supports;
pub mod system;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
pub(crate) mod testing;
pub mod timestamps;
pub mod txn;
pub mod watch;
pub mod watermark;

use store::StoreConfig;

pub use self::watch::Watch;
use crate::ledger::Ledger;
pub use crate::ledger::Violation;
use crate::observation::Observation;

/// Watches a run and says when something is wrong.
pub trait Checker {
    /// Its name, as failures print it.
    fn name(&self) -> &'static str;

    /// Whether it also sees the events of stores whose disks have gone back. The ledger knows nothing of those.
    fn sees_forgetful_stores(&self) -> bool {
        false
    }

    /// Takes something in that happened. The ledger already knows of it.
    ///
    /// # Errors
    /// When it must not have happened.
    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation>;

    /// The run is over: every fault is healed and every store has caught up.
    ///
    /// # Errors
    /// When something is missing, or too much is there.
    fn finish(&mut self, ledger: &Ledger) -> Result<(), Violation> {
        let _ = ledger;
        Ok(())
    }
}

/// What the checkers must know of the cluster.
#[derive(Clone, Debug)]
pub struct Config {
    /// The settings of its stores; seeds apart, the same for all.
    pub store: StoreConfig,
}

/// Every checker of raft, stores and resources.
pub fn all(config: &Config) -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(opening::Opening),
        Box::new(amnesia::Amnesia::default()),
        Box::new(salvage::Salvage::default()),
        Box::new(owners::Owners::default()),
        Box::new(system::System::default()),
        Box::new(oracle::Oracle::default()),
        Box::new(promises::Promises::default()),
        Box::new(restart::Restart::new(config.store.region.election_ticks)),
        Box::new(election::Election::default()),
        Box::new(committed::Committed),
        Box::new(applied::Applied),
        Box::new(ahead::Ahead::default()),
        Box::new(replay::Replayed::default()),
        Box::new(watermark::Watermark),
        Box::new(regions::Regions::default()),
        Box::new(peers::Peers::default()),
        Box::new(ids::Ids::default()),
        Box::new(births::Births::default()),
        Box::new(fences::Fences::default()),
        Box::new(silence::Silence),
        Box::new(range_guards::RangeGuards),
        Box::new(supports::Supports::default()),
        Box::new(leases::Leases::default()),
        Box::new(removal::Removal::default()),
        Box::new(splits::Splits::new(config.store.region.capacities.range_changes)),
        Box::new(merges::Merges),
        Box::new(promotion::Promotion::default()),
        Box::new(burial::Burial),
        Box::new(notices::Notices::default()),
        Box::new(leftovers::Leftovers),
        Box::new(proposals::Proposals::default()),
        Box::new(resources::Resources::new(config.store.clone())),
    ]
}

/// Every checker but that of proposals: guests propose at their store without being watched.
pub fn of_guests(config: &Config) -> Vec<Box<dyn Checker>> {
    let mut checkers = all(config);
    checkers.retain(|checker| checker.name() != proposals::NAME);
    checkers
}

/// Says what is wrong where something does not hold.
fn ensure(checker: &'static str, holds: bool, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(checker, what())) }
}
