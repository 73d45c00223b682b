//! Carries out the coordinator's operator steps: transfers of leadership, changes of members, splits and merges.
//!
//! The agent does not judge whether a step is a good idea. The region decides, under its epoch. The coordinator repeats
//! a step until a heartbeat shows its effect, so a region runs one step at a time, and a failed step is not tried again
//! here.

mod decode;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use observe::metrics::server::OrderOutcome;
use proto::pdpb::{RegionHeartbeatResponse, SplitReason};
use region::{MemberStatus, RegionStatus, Role};
use slog::{debug, info, warn};
use store::StoreHandle;
use types::request::Unanswered;
use types::{Instant, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId, RequestError, Responder, StoreId};

use self::decode::{Step, decode};
use super::call::{Call, CallErrorKind, Caller, Outcome};
use super::contract::{AgentEnv, CoordinatorKind, Output};
use super::inbox::Event;
use super::splits::{RequestedSplit, SplitRequests};

/// How long a neighbour may take to decide about a merge before the step counts as failed. The region waits on.
const MERGE_TIMEOUT: Duration = Duration::from_secs(30);

/// An answer of the store to a step, with the data that the step needs to go on.
pub(super) enum StepAnswer {
    /// A transfer to one of these stores has the region's status.
    Inspected(Vec<StoreId>, Option<Box<RegionStatus>>),
    /// A split has searched for the middle of the region.
    Middle(Result<Bytes, String>),
    /// One command of a split has ended.
    Split(Box<RequestedSplit>, Result<Vec<RegionDescriptor>, RequestError>),
    /// The region is frozen for a merge into this neighbour, or has refused.
    Frozen(RegionId, Result<(), RequestError>),
    /// A transfer or a change of members has ended.
    Done(Result<(), RequestError>),
}

/// What a step waits for until a deadline.
#[derive(Clone, Copy)]
enum Wait {
    /// The peer on this store can take part in elections.
    Candidate(StoreId),
    /// This neighbour takes the keys of the frozen region, or declines.
    Merge(RegionId),
}

/// A merge that the region has refused, and whose operator the agent cancels.
struct Cancellation {
    refusal: RequestError,
    /// Whether the coordinator has taken note that it must not plan the merge again.
    is_held_off: bool,
}

/// The steps that are under way.
pub(super) struct Operators {
    election_timeout: Duration,
    coordinator: CoordinatorKind,
    split_requests: SplitRequests,
    /// Each region with a step, as it was when the step began.
    running: BTreeMap<RegionId, Arc<RegionDescriptor>>,
    waits: BTreeMap<RegionId, (Instant, Wait)>,
    cancellations: BTreeMap<RegionId, Cancellation>,
}

impl Operators {
    pub(super) fn new(election_timeout: Duration, split_requests: SplitRequests) -> Self {
        let running = BTreeMap::new();
        let waits = BTreeMap::new();
        let cancellations = BTreeMap::new();
        Self {
            election_timeout,
            coordinator: CoordinatorKind::default(),
            split_requests,
            running,
            waits,
            cancellations,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waits.values().map(|(deadline, _)| *deadline).min()
    }

    /// Begins a step, unless it is stale, the region has a step already, or this build cannot do it.
    pub(super) fn begin(&mut self, env: &AgentEnv, message: &RegionHeartbeatResponse, out: &mut Vec<Output>) {
        let region = RegionId(message.region_id);
        let logger = &env.logger;
        let counts = &env.server_metrics.orders;
        if let Some(error) = message.header.as_ref().and_then(|header| header.error.as_ref()) {
            // The coordinator knows the region better, from its newer leader: nothing is lost.
            debug!(logger, "a region's heartbeat was refused"; "region_id" => region.0, "reason" => &error.message);
        }
        if region.0 == 0 {
            return;
        }
        let step = match decode(message) {
            Ok(Some(step)) => step,
            Ok(None) => return,
            Err(reason) => {
                counts[OrderOutcome::Declined].inc();
                return info!(logger, "an operator step is declined"; "region_id" => region.0, "reason" => reason);
            }
        };
        let Some(descriptor) = addressed(&env.store, message) else {
            counts[OrderOutcome::Stale].inc();
            return info!(logger, "an operator step is stale"; "region_id" => region.0);
        };
        if self.running.contains_key(&region) {
            counts[OrderOutcome::Busy].inc();
            return debug!(logger, "an operator step of the region is under way already"; "region_id" => region.0);
        }
        info!(logger, "an operator step begins"; "region_id" => region.0, "step" => ?step);
        self.running.insert(region, Arc::clone(&descriptor));
        let store = &env.store;
        let epoch = descriptor.epoch;
        match step {
            Step::TransferLeader(to) => {
                let inspected = |status: Option<RegionStatus>| StepAnswer::Inspected(to, status.map(Box::new));
                store.inspect(region, responder(env, region, inspected));
            }
            Step::ChangeMembers(changes) => {
                let done = responder(env, region, |changed: Result<_, _>| StepAnswer::Done(changed.map(drop)));
                store.change_members(region, epoch, changes, done);
            }
            Step::Split(keys) if keys.is_empty() => out.push(find_middle(env, descriptor)),
            Step::Split(keys) => self.split(env, region, keys),
            Step::Merge(into) => {
                let frozen = move |frozen: Result<_, _>| StepAnswer::Frozen(into, frozen.map(drop));
                store.merge(region, epoch, into, responder(env, region, frozen));
            }
        }
    }

    /// The store has answered a step.
    pub(super) fn go_on(
        &mut self,
        now: Instant,
        env: &AgentEnv,
        region: RegionId,
        progress: StepAnswer,
        out: &mut Vec<Output>,
    ) {
        match progress {
            StepAnswer::Inspected(_, None) => self.end(env, region, Err("the region is gone".to_owned())),
            StepAnswer::Inspected(to, Some(status)) => match next_leader(&to, &status.members) {
                None => self.end(env, region, Err("the step names no peer".to_owned())),
                // A peer that began with a snapshot takes part in elections one timeout later. Before that it would not
                // answer, and writes would wait for the transfer.
                Some(to) if is_incoming(to, &status.members) => {
                    self.waits.insert(region, (now + self.election_timeout, Wait::Candidate(to)));
                }
                Some(to) => self.transfer(env, region, to),
            },
            StepAnswer::Middle(Ok(key)) => self.split(env, region, vec![key]),
            StepAnswer::Middle(Err(reason)) => self.end(env, region, Err(reason)),
            StepAnswer::Split(mut split, Ok(regions)) => match split.applied(regions, &env.logger) {
                Some(_) => self.end(env, region, Ok(())),
                None => propose_split(env, split),
            },
            // The step lasts until the region is gone, because the coordinator repeats it as long as the region
            // reports.
            StepAnswer::Frozen(into, Ok(())) => {
                self.waits.insert(region, (now + MERGE_TIMEOUT, Wait::Merge(into)));
                self.check_wait(now, env, region);
            }
            // The refusal will not change soon, and pdpb has no message for it: pd-server would wait for half an hour.
            StepAnswer::Frozen(_, Err(refusal @ RequestError::Invalid { .. })) => {
                self.cancellations.insert(region, Cancellation { refusal, is_held_off: false });
                // First a request for no ids: the coordinator then plans no merge of the region for
                // `split-merge-interval`. Otherwise the next operator would follow the cancelled one at once.
                let descriptor = (*self.running[&region]).clone();
                let call = Call::AskSplit { region: descriptor, count: 0, reason: SplitReason::Admin };
                out.push(Output::call(Caller::Operators(region), call));
            }
            StepAnswer::Done(Ok(())) => self.end(env, region, Ok(())),
            StepAnswer::Done(Err(error)) | StepAnswer::Split(_, Err(error)) | StepAnswer::Frozen(_, Err(error)) => {
                self.end(env, region, Err(error.to_string()));
            }
        }
    }

    /// The coordinator has answered a call that cancels a merge.
    pub(super) fn answered(&mut self, env: &AgentEnv, region: RegionId, outcome: Outcome, out: &mut Vec<Output>) {
        let cancellation = self.cancellations.get_mut(&region).expect("only a cancellation makes calls");
        // Our coordinator refuses a request for no ids, and must cancel the operator all the same.
        let is_answered = outcome.as_ref().err().is_none_or(|error| matches!(error.kind, CallErrorKind::Refused(_)));
        let result = match outcome {
            _ if is_answered && !cancellation.is_held_off => {
                cancellation.is_held_off = true;
                return out.push(Output::call(Caller::Operators(region), Call::CancelOperator(region)));
            }
            Ok(_) => "its operator is cancelled".to_owned(),
            Err(error) => error.to_string(),
        };
        let reason = format!("{}; {result}", cancellation.refusal);
        self.end(env, region, Err(reason));
    }

    /// Goes on with the steps whose deadlines have come, or whose regions have changed.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        env: &AgentEnv,
        coordinator: CoordinatorKind,
        changed: &BTreeSet<RegionId>,
    ) {
        self.coordinator = coordinator;
        let due = self.waits.iter().filter(|(region, (deadline, _))| *deadline <= now || changed.contains(region));
        for region in due.map(|(region, _)| *region).collect::<Vec<_>>() {
            self.check_wait(now, env, region);
        }
    }

    fn check_wait(&mut self, now: Instant, env: &AgentEnv, region: RegionId) {
        match self.waits[&region] {
            (deadline, Wait::Candidate(_)) if now < deadline => {}
            (_, Wait::Candidate(to)) => {
                self.waits.remove(&region);
                self.transfer(env, region, to);
            }
            (deadline, Wait::Merge(into)) => {
                // The store shows a frozen region with its old epoch until the neighbour has decided.
                let result = match env.store.region(region) {
                    None => Ok(()),
                    Some(view) if view.descriptor.epoch != self.running[&region].epoch => {
                        Err(format!("region {into} has changed in another way"))
                    }
                    Some(_) if now < deadline => return,
                    Some(_) => Err(format!("region {into} has not decided for {} s", MERGE_TIMEOUT.as_secs())),
                };
                self.end(env, region, result);
            }
        }
    }

    fn transfer(&self, env: &AgentEnv, region: RegionId, to: StoreId) {
        let done = responder(env, region, StepAnswer::Done);
        match self.coordinator {
            // The schedulers may not know yet that the target has died or has just started (B7).
            CoordinatorKind::Ours => env.store.transfer_leader_when_caught_up(region, to, done),
            CoordinatorKind::PdServer => env.store.transfer_leader(region, to, done),
        }
    }

    fn split(&mut self, env: &AgentEnv, region: RegionId, keys: Vec<Bytes>) {
        match RequestedSplit::new(&self.running[&region], keys, &self.split_requests) {
            Ok(split) => propose_split(env, Box::new(split)),
            Err(error) => self.end(env, region, Err(error.to_string())),
        }
    }

    fn end(&mut self, env: &AgentEnv, region: RegionId, result: Result<(), String>) {
        assert!(self.running.remove(&region).is_some(), "an operator step of region {region} ends twice");
        self.waits.remove(&region);
        self.cancellations.remove(&region);
        let outcome = match result {
            Ok(()) => {
                info!(env.logger, "an operator step is carried out"; "region_id" => region.0);
                OrderOutcome::CarriedOut
            }
            Err(reason) => {
                warn!(env.logger, "an operator step is not carried out"; "region_id" => region.0, "reason" => reason);
                OrderOutcome::Failed
            }
        };
        env.server_metrics.orders[outcome].inc();
    }
}

/// The region, if it is led here by the peer and at the epoch that the step is for.
fn addressed(store: &StoreHandle, message: &RegionHeartbeatResponse) -> Option<Arc<RegionDescriptor>> {
    let view = store.region(RegionId(message.region_id))?;
    let epoch = message.region_epoch.map(RegionEpoch::from)?;
    let peer = message.target_peer.as_ref().map(|peer| PeerId(peer.id))?;
    let is_current = view.role == Role::Leader && view.peer.id == peer && view.descriptor.epoch == epoch;
    is_current.then_some(view.descriptor)
}

/// A responder that lets the step of a region go on.
fn responder<T: Unanswered>(
    env: &AgentEnv,
    region: RegionId,
    progress: impl FnOnce(T) -> StepAnswer + Send + 'static,
) -> Responder<T> {
    env.inbox.responder(move |answer| Event::Operator(region, progress(answer)))
}

/// The first of the named stores that has an active voter. A new leader has heard no member yet, so a silent voter
/// comes next. If no named store has a voter, the region says why the first one cannot lead.
fn next_leader(named: &[StoreId], members: &[MemberStatus]) -> Option<StoreId> {
    let first_voter = |must_be_active: bool| {
        let is_fit = |member: &&MemberStatus| member.peer.role.votes_afterwards() && (member.active || !must_be_active);
        named.iter().find(|store| members.iter().filter(is_fit).any(|member| member.peer.store_id == **store))
    };
    first_voter(true).or_else(|| first_voter(false)).or(named.first()).copied()
}

fn is_incoming(store: StoreId, members: &[MemberStatus]) -> bool {
    members.iter().any(|member| member.peer.store_id == store && member.peer.role == PeerRole::IncomingVoter)
}

fn propose_split(env: &AgentEnv, mut split: Box<RequestedSplit>) {
    let (region, epoch, keys) = split.next_command();
    env.store.split_at(region, epoch, keys, responder(env, region, |result| StepAnswer::Split(split, result)));
}

/// Searches for about the middle of a region's data. The properties of the engine's tables tell it as well as a scan
/// would.
fn find_middle(env: &AgentEnv, region: Arc<RegionDescriptor>) -> Output {
    let state = Arc::clone(&env.store.engines().state);
    let store = env.store.downgrade();
    let done = responder(env, region.id, |found: Option<Result<Bytes, String>>| {
        StepAnswer::Middle(found.unwrap_or_else(|| Err("the search for the middle has not ended".to_owned())))
    });
    Output::job(move || {
        let found = engine::split::middle_key(&*state, &region.range).map_err(|error| error.to_string());
        let border = |key: Bytes| store.upgrade()?.borders_near([key], &region.range, 1).ok()?.pop();
        let too_small = || "the region has too little data for a middle".to_owned();
        done.respond(Some(found.and_then(|key| key.and_then(border).ok_or_else(too_small))));
    })
}

#[cfg(test)]
mod tests {
    use types::{LogIndex, Peer};

    use super::*;

    #[test]
    fn an_active_voter_leads_before_a_silent_one_and_a_learner_last() {
        let member = |store: u64, role, active| MemberStatus {
            peer: Peer { id: PeerId(store + 10), store_id: StoreId(store), role },
            matched: LogIndex(9),
            active,
            silent_ticks: None,
        };
        let members =
            [member(1, PeerRole::Learner, true), member(2, PeerRole::Voter, false), member(3, PeerRole::Voter, true)];
        let next = |named: &[u64]| next_leader(&named.iter().copied().map(StoreId).collect::<Vec<_>>(), &members);
        assert_eq!([next(&[1, 2, 3]), next(&[1, 2]), next(&[1, 4])], [3, 2, 1].map(|store| Some(StoreId(store))));
        assert_eq!(next(&[]), None);
    }
}
