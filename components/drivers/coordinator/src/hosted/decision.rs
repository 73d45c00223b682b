//! The way of a decision to the first voters of a system region that running stores create (C2, C3).

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use layer::Executor;
use proto::cluster::refusal::Code;
use proto::cluster::{self, Answer, Meet, Question, answer, question};
use slog::{Logger, warn};
use types::backoff::Backoff;
use types::{Records, RegionDescriptor, StoreId, Term};

use super::error::HostedError;
use super::knowledge::Leader;
use super::meeting::tell;
use super::roster::{Entry, Roster};
use super::shared::Shared;
use super::wire::{Destination, Wire, ask_for_meet, refusal};
use crate::error::CoordinatorError;
use crate::first_records::FirstRecords;

/// The longest wait for a voter, which flushes its state engine.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The first and the longest pause between two deliveries to a voter.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// The system region at its birth, with its records. The caller has made it durable.
#[derive(Clone, Debug)]
pub struct Decision {
    pub(super) roster: Roster,
    pub(super) records: Records,
}

impl Decision {
    /// Checks a descriptor and its records.
    ///
    /// # Errors
    /// `Config`, when they cannot be the beginning of a system region.
    pub fn new(system: RegionDescriptor, records: Records) -> Result<Self, HostedError> {
        Ok(FirstRecords::read(system, records)?.into())
    }

    /// The first roster: the descriptor, and the stores that the records name.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// The decision for the wire or for a record.
    pub fn to_message(&self) -> cluster::Decision {
        let records = self.records.iter().cloned().map(|(key, value)| cluster::Record { key, value }).collect();
        cluster::Decision { system: Some((&self.roster.system).into()), records }
    }
}

impl From<FirstRecords> for Decision {
    fn from(first: FirstRecords) -> Self {
        let stores = first.stores.iter().map(|record| (record.description.id, Entry::of_record(record))).collect();
        Self { roster: Roster { cluster: first.cluster, system: first.system, stores }, records: first.records }
    }
}

impl TryFrom<cluster::Decision> for Decision {
    type Error = HostedError;

    fn try_from(message: cluster::Decision) -> Result<Self, HostedError> {
        let system = RegionDescriptor::try_from(message.system.unwrap_or_default());
        let system = system.map_err(|error| CoordinatorError::Invalid { reason: error.to_string() })?;
        Self::new(system, message.records.into_iter().map(|record| (record.key, record.value)).collect())
    }
}

/// Sends a decision to its voters until one of them names a leader. Gives that leader, and the voter's roster.
pub async fn deliver(
    wire: &dyn Wire,
    executor: &dyn Executor,
    decision: &Decision,
    logger: &Logger,
) -> (Leader, Roster) {
    let deliveries = decision.roster.voters().map(|voter| deliver_to(voter, wire, executor, decision, logger));
    deliveries.collect::<FuturesUnordered<_>>().next().await.expect("a decision has a voter")
}

async fn deliver_to(
    voter: StoreId,
    wire: &dyn Wire,
    executor: &dyn Executor,
    decision: &Decision,
    logger: &Logger,
) -> (Leader, Roster) {
    let (to, cluster) = (Destination::in_roster(&decision.roster, voter), decision.roster.cluster);
    let (mut pauses, mut last_cause) = (Backoff::new(PAUSES.0, PAUSES.1, executor.seed()), String::new());
    loop {
        let question = Question { cluster_id: cluster.0, kind: Some(question::Kind::Decision(decision.to_message())) };
        match ask_for_meet(wire.ask(&to, question), executor, TIMEOUT).await {
            Ok(Meet { leader: Some(leader), roster: Some(roster), .. }) if !leader.is_doubted => {
                if let Some(roster) = Roster::from_message(roster).ok().filter(|roster| roster.cluster == cluster) {
                    let Destination { address, .. } = Destination::in_roster(&roster, leader.store_id.into());
                    return (Leader { store: leader.store_id.into(), term: Term(leader.term), address }, roster);
                }
            }
            Err(cause) if cause != last_cause => {
                warn!(logger, "a voter has not taken the coordinator's records yet"; "voter" => voter.0, "cause" => &cause);
                last_cause = cause;
            }
            _ => {}
        }
        executor.sleep_until(executor.now() + pauses.pause()).await;
    }
}

/// Takes the roster of a decision, and creates the store's peer if the store is a first voter.
pub(super) async fn take(shared: &Shared, decision: Decision) -> Answer {
    let Decision { roster, records } = decision;
    let Some(store) = shared.store() else { return refusal(Code::Busy, "the store is not open") };
    if !shared.read(|state| state.known.is_in(&roster)) {
        return refusal(Code::Invalid, "the records do not name this store with its disk");
    }
    shared.change(|state| state.known.merge(&roster));
    match shared.job(move || store.create_system_peer(roster.system, records)).await {
        Some(Ok(())) => Answer { kind: Some(answer::Kind::Meet(tell(shared, Some(&Meet::default())))) },
        Some(Err(error)) => refusal(Code::Invalid, error),
        None => refusal(Code::Busy, "the store stops"),
    }
}
