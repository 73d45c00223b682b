//! The way of a decision to the first voters of a system region that running stores create (C2, C3).

use std::time::Duration;

use engine::meta::{self, ApplyState};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use layer::{Executor, Pauses, Retry, unless};
use metadata::{CoordinatorError, FirstRecords};
use proto::cluster::refusal::Code;
use proto::cluster::{self, Answer, Gossip, Question, answer, question};
use slog::{Logger, warn};
use store::StoreHandle;
use types::{Records, RegionDescriptor, RegionEpoch, StoreId, Term};

use super::error::HostedError;
use super::gossip::tell;
use super::local_view::Leader;
use super::membership::{Entry, MembershipList};
use super::state::{Discovery, State};
use super::wire::{Destination, Wire, ask_for_gossip, refusal};

/// The longest wait for a voter, which flushes its state engine.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The first and the longest pause between two deliveries to a voter.
const PAUSES: Pauses = Pauses::growing_ms(50, 500);
/// How long a voter waits for a leader before it passes its decision on, and between two tries.
const PASS_PAUSE: Duration = Duration::from_secs(1);

/// The system region at its birth, with its records. The caller has made it durable.
#[derive(Clone, Debug)]
pub struct Decision {
    pub(super) membership: MembershipList,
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

    /// The first membership list: the descriptor, and the stores that the records name.
    pub fn membership_list(&self) -> &MembershipList {
        &self.membership
    }

    /// The decision for the wire or for a record.
    pub fn to_message(&self) -> cluster::Decision {
        let records = self.records.iter().cloned().map(|(key, value)| cluster::Record { key, value }).collect();
        cluster::Decision { system: Some((&self.membership.system).into()), records }
    }

    fn question(&self) -> Question {
        Question { cluster_id: self.membership.cluster.0, kind: Some(question::Kind::Decision(self.to_message())) }
    }
}

impl From<FirstRecords> for Decision {
    fn from(first: FirstRecords) -> Self {
        let stores = first.stores.iter().map(|record| (record.description.id, Entry::of_record(record))).collect();
        Self {
            membership: MembershipList { cluster: first.cluster, system: first.system, stores },
            records: first.records,
        }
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

/// Sends a decision to its voters until one of them names a leader. Gives that leader, and the voter's membership list.
pub async fn deliver(
    wire: &dyn Wire,
    executor: &dyn Executor,
    decision: &Decision,
    logger: &Logger,
) -> (Leader, MembershipList) {
    let deliveries = decision.membership.voters().map(|voter| deliver_to(voter, wire, executor, decision, logger));
    deliveries.collect::<FuturesUnordered<_>>().next().await.expect("a decision has a voter")
}

async fn deliver_to(
    voter: StoreId,
    wire: &dyn Wire,
    executor: &dyn Executor,
    decision: &Decision,
    logger: &Logger,
) -> (Leader, MembershipList) {
    let to = Destination::in_membership_list(&decision.membership, voter);
    let cluster = decision.membership.cluster;
    let mut retry = Retry::endless(executor, PAUSES);
    let mut last_cause = String::new();
    loop {
        match ask_for_gossip(wire.ask(&to, decision.question()), executor, TIMEOUT).await {
            Ok(Gossip { leader: Some(leader), membership: Some(membership), .. }) if !leader.is_doubted => {
                if let Some(membership) =
                    MembershipList::from_message(membership).ok().filter(|membership| membership.cluster == cluster)
                {
                    let Destination { address, .. } =
                        Destination::in_membership_list(&membership, leader.store_id.into());
                    return (Leader { store: leader.store_id.into(), term: Term(leader.term), address }, membership);
                }
            }
            Err(cause) if cause != last_cause => {
                warn!(logger, "a voter has not taken the coordinator's records yet"; "voter" => voter.0, "cause" => &cause);
                last_cause = cause;
            }
            _ => {}
        }
        retry.pause().await;
    }
}

/// Takes the membership list of a decision, and creates the store's peer if the store is a first voter.
pub(super) async fn take(discovery: &Discovery, decision: Decision) -> Answer {
    let Decision { membership, records } = decision;
    let Some(store) = discovery.store() else { return refusal(Code::Busy, "the store is not open") };
    if !discovery.read(|state| state.known.is_in(&membership)) {
        return refusal(Code::Invalid, "the records do not name this store with its disk");
    }
    discovery.change(|state| state.known.merge(&membership));
    match discovery.job(move || store.create_system_peer(membership.system, records)).await {
        Some(Ok(())) => Answer { kind: Some(answer::Kind::Gossip(tell(discovery, Some(&Gossip::default())))) },
        Some(Err(error)) => refusal(Code::Invalid, error),
        None => refusal(Code::Busy, "the store stops"),
    }
}

/// A first voter without a leader gives its decision to the other first voters. The first sender may be lost, or may
/// know only their old addresses. Never ends.
pub(super) async fn pass_on(discovery: &Discovery) {
    let lacks_first_leader = |State { known, store, .. }: &State| {
        let (id, membership) = known.id().zip(known.membership_list())?;
        let is_first_voter =
            membership.system.epoch == RegionEpoch::INITIAL && membership.voters().any(|voter| voter == id);
        (is_first_voter && membership.voters().count() > 1 && store.is_some() && known.leader().is_none()).then_some(id)
    };
    loop {
        let id = discovery.until(&lacks_first_leader).await;
        let pass = async {
            discovery.sleep(PASS_PAUSE).await;
            let store = discovery.store()?;
            let decision = discovery.job(move || stored(&store)).await??;
            let others = decision.membership.voters().filter(|voter| *voter != id);
            Some(join_all(others.map(|voter| pass_to(discovery, voter, &decision))).await)
        };
        unless(discovery.until(&|state| state.known.leader()), pass).await;
    }
}

/// The store's peer is the decision until it applies an entry. By then a majority of the voters has elected a leader.
fn stored(store: &StoreHandle) -> Option<Decision> {
    let region = store.system_region()?.descriptor.id;
    let snapshot = store.engines().state.snapshot();
    let born = meta::read_region(&*snapshot, region).ok()?.filter(|state| state.apply_state == ApplyState::BORN)?;
    Decision::new(born.descriptor, meta::read_records(&*snapshot, region).ok()?).ok()
}

/// Each try takes the voter's newest address.
async fn pass_to(discovery: &Discovery, voter: StoreId, decision: &Decision) {
    loop {
        let membership = discovery.until(&|state| state.known.membership_list().cloned()).await;
        let reply = discovery.env.wire.ask(&Destination::in_membership_list(&membership, voter), decision.question());
        // Another store may have the voter's former address.
        if ask_for_gossip(reply, discovery.executor(), TIMEOUT).await.is_ok_and(|gossip| gossip.store_id == voter.0) {
            return;
        }
        discovery.sleep(PASS_PAUSE).await;
    }
}
