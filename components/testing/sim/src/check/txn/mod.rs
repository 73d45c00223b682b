//! The checkers of transactions.
//!
//! They share a `History` of the committed log that also keeps the versions that GC passes remove. The history shares
//! only the codecs of keys and records with `mvcc`.
//!
//! | checker | what must hold |
//! |---|---|
//! | `tenures` | each batch meets the rows that its evaluation saw, and every border is a row (T1 to T3, T7) |
//! | `versions` | each batch keeps transactions atomic, and each answer of a store fits the history (T4, T5, T9 to T20) |
//! | `isolation` | what clients read and are told is snapshot isolation or serializable, in the order of real time (T22 to T24) |
//! | `resolved` | no put or delete appears at or below a timestamp at which its key was resolved (W1 to W6) |
//! | `feed` | a watch gives exactly the versions of the history, in order (W13 to W15) |
//! | `waits` | without faults a cycle of waits ends soon, and no wait is invented (T16) |
//! | `garbage` | in the end no lock and no old version is left (T19, T20) |
//! | `restore` | a log backup has the history at each of its times, and the cluster keeps the later changes (K13 to K15) |
//! | `etcd` | calls and watches of etcd's API fit a model with rising revisions, of which no two writes share one (E1 to E7) |
//! | `etcd-leases` | no key of etcd's API outlives its lease or joins it late, and a revoke deletes its own keys at once (X16 to X19) |
//! | `key-leases` | no key lease ends early, no key outlives its lease, and a lock has one owner (X9 to X11, F1 to F3) |
//! | `kinds` | all stores that know a kind know the same one (T21) |
//!
//! Reading order: `observation::txn`, `history`, then the checkers: `tenures`, `versions` with `answers` and `kept`,
//! `isolation` with `purposes`.

mod answers;
mod etcd;
mod etcd_leases;
mod feed;
pub mod garbage;
mod history;
mod isolation;
mod kept;
mod key_leases;
mod kinds;
mod marks;
mod purposes;
mod resolved;
mod restore;
mod tenures;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
mod versions;
mod waits;

use layer::Mutation;
use types::{ClusterKind, Instant};

use super::{Checker, Violation};
use crate::ledger::Ledger;
pub use crate::observation::txn::{End, Evaluation, Level, Op, Purpose, TxnEvent, numbers_of, value_of};
use crate::observation::{Event, Observation};

/// The checkers of a cluster whose kind is `txn` or open.
pub fn all() -> Vec<Box<dyn Checker>> {
    vec![Box::new(Transactions::default())]
}

/// The history, and the checkers that ask it.
#[derive(Default)]
struct Transactions {
    history: history::History,
    key_leases: key_leases::KeyLeases,
    kinds: kinds::Kinds,
    tenures: tenures::Tenures,
    answers: answers::Answers,
    kept: kept::Kept,
    isolation: isolation::Isolation,
    waits: waits::Waits,
    etcd: etcd::Etcd,
    etcd_leases: etcd_leases::EtcdLeases,
    resolved: resolved::Resolved,
    feed: feed::Feed,
}

impl Transactions {
    /// A batch is committed.
    fn written(&mut self, batch: &[Mutation]) -> Result<(), Violation> {
        self.history.tick();
        let Some(evaluation) = self.tenures.written(batch)? else { return Ok(()) };
        self.resolved.written(batch, &self.history)?;
        versions::written(&mut self.history, evaluation.request.as_ref(), batch)
    }

    fn happened(&mut self, at: Instant, event: &TxnEvent) -> Result<(), Violation> {
        self.history.tick();
        if let TxnEvent::Evaluated(evaluation) = event {
            self.tenures.evaluated(evaluation);
        }
        if let TxnEvent::Backup(event) = event {
            restore::observe(event, &self.history)?;
        }
        self.etcd.observe(event)?;
        self.etcd_leases.observe(event, &self.history)?;
        if let TxnEvent::Watch(event) = event {
            self.feed.observe(event, &self.history)?;
        }
        self.resolved.observe(event, &self.history)?;
        self.key_leases.observe(at, event, &self.history)?;
        self.kept.observe(event, &mut self.history)?;
        self.waits.observe(at, event, &self.history)?;
        self.answers.observe(event, &mut self.history)?;
        self.isolation.observe(event, &mut self.history)
    }
}

impl Checker for Transactions {
    fn name(&self) -> &'static str {
        "transactions"
    }

    fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Violation> {
        self.key_leases.show_time(observation.at, &self.history);
        match &observation.event {
            Event::Txn(TxnEvent::Collected) => garbage::check(ledger),
            Event::Txn(event) => self.happened(observation.at, event),
            Event::LogWritten { .. } | Event::Opened { .. } => {
                let ident = ledger.store(observation.store).and_then(|account| account.log.durable().ident);
                ident.map_or(Ok(()), |ident| self.kinds.seen(observation.store, ident.kind))
            }
            Event::StateWritten { .. } if self.kinds.decided() == Some(ClusterKind::TXN) => {
                let mut changed =
                    ledger.changes().iter().filter_map(|change| ledger.state(observation.store, change.region));
                changed.try_for_each(|state| tenures::check_border(&state.descriptor))?;
                ledger.committed_writes().iter().try_for_each(|batch| self.written(batch))
            }
            Event::StateWritten { .. } => {
                ledger.committed_writes().iter().try_for_each(|batch| self.kinds.written(batch))
            }
            _ => Ok(()),
        }
    }

    fn finish(&mut self, _: &Ledger) -> Result<(), Violation> {
        etcd_leases::finish(&self.history)?;
        self.etcd.finish(&self.history)?;
        self.key_leases.finish(&self.history)?;
        self.isolation.finish(&self.history)
    }
}
