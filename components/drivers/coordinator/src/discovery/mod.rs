//! A store's part of the hosted coordinator: it finds the other stores and the leader, founds a cluster, and runs the
//! [`Coordinator`] beside the system region. Servers, embedded members and the simulator all drive this code, and give
//! it only an executor, a [`Wire`] and a way to the disk.
//!
//! A start is: [`Hosted::new`] on the open engines; serve [`answer`](Hosted::answer); an empty store
//! [founds](Hosted::found) or [joins](Hosted::join); open the store with the [observer](Hosted::observer);
//! [attach](Hosted::attach) it.
//!
//! Invariants:
//! - Without a membership list, a store sends nothing and writes nothing, unless it is told to found, to join, to adopt
//!   or to search.
//! - **C7.** Gossip needs no coordinator, and waits for no disk.
//! - **C8.** A store enters a membership list only from the coordinator's records. Afterwards only the store itself
//!   changes its addresses.
//! - **C13.** A coordinator gets the cluster's clock only from a quorum of the voters.
//! - **C14.** An empty store takes a membership list only from a member with the same seeds.
//! - A store founds or joins, never both. Of the stores with the same seeds, at most one founds.
//!
//! Reading order: `membership`, `wire`, `local_view`, `state`, `gossip`, `seeds`, `copies`, `asking`, `clock`,
//! `announce`, `decision`, `founding`, `tasks`.

mod announce;
mod asking;
mod clock;
mod copies;
mod decision;
mod error;
mod founding;
mod gossip;
mod local_view;
mod membership;
mod seeds;
mod state;
mod tasks;
mod wire;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;

use engine::StoreIdent;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::{BoxFuture, Reply, unless};
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Question, answer, question};
use proto::recovery;
use store::{Engines, StoreHandle, StoreObserver};
use types::{ClusterId, StoreId};

pub use self::decision::{Decision, deliver};
pub use self::error::HostedError;
pub use self::founding::Founding;
pub use self::local_view::Leader;
use self::local_view::{JoinState, LocalView};
pub use self::membership::{Entry, MembershipList};
use self::state::{Discovery, State};
pub use self::state::{DiscoveryEnv, Jobs};
pub(crate) use self::wire::answer_recovery;
pub use self::wire::{Destination, MAX_MESSAGE_BYTES, Wire, refusal};
use crate::Coordinator;
use crate::api::member_requests;

/// A store's part of the hosted coordinator. Clones are the same. No function blocks, except [`new`](Self::new).
#[derive(Clone)]
pub struct Hosted(Arc<Discovery>);

/// The hosted coordinator, as one store sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The leader, unless it is unknown or in doubt.
    pub leader: Option<Leader>,
    /// The stores with a voter of the system region.
    pub voters: Vec<StoreId>,
    /// At the leader: the voters whose clocks differ too much from the cluster's clock, and how far each is ahead
    /// (C13).
    pub clocks_off_ms: BTreeMap<StoreId, i64>,
    /// Whether this store leads, and does not serve because no quorum has told its clocks.
    pub waits_for_clocks: bool,
}

impl Hosted {
    /// Reads the ident and the membership list, and starts the task. `intent` is the ident that a joining store has
    /// recorded.
    ///
    /// # Errors
    /// Impossible settings, an error of the log engine, or a membership list that cannot be read.
    pub fn new(env: DiscoveryEnv, engines: &Engines, intent: Option<StoreIdent>) -> Result<Self, HostedError> {
        Self::of_records(env, store::bootstrapped(engines)?, store::stored_membership_list(engines)?.as_deref(), intent)
    }

    /// The same for a caller that has read the records, and so keeps the disk's own errors.
    pub(crate) fn of_records(
        env: DiscoveryEnv,
        ident: Option<StoreIdent>,
        membership: Option<&[u8]>,
        intent: Option<StoreIdent>,
    ) -> Result<Self, HostedError> {
        env.config.validate()?;
        let joining = intent.map_or(JoinState::Empty, |intent| JoinState::Joining(intent.cluster));
        let join_state = ident.map_or(joining, JoinState::Member);
        let mut known = LocalView::new(join_state, env.address.clone(), env.status_address.clone());
        // A founder that crashed before its ident was durable has founded nothing.
        if let Some(stored) = known.ident().and(membership) {
            known.merge(&MembershipList::decode(stored)?);
        }
        let discovery = Arc::new(Discovery::new(env, known));
        discovery.executor().spawn(tasks::run(Arc::clone(&discovery)));
        Ok(Self(discovery))
    }

    /// Answers the question of another store.
    pub fn answer(&self, question: Question) -> Reply<Answer> {
        let cluster = self.0.read(|state| state.known.cluster()).unwrap_or_default();
        let answer = match question.kind {
            Some(question::Kind::Gossip(mut gossip)) => {
                seeds::screen(&self.0, &mut gossip);
                gossip::answer(&self.0, gossip)
            }
            // The store compares the clusters itself, because a driver begins without an id.
            Some(question::Kind::Recovery(request)) => return self.answer_recovery(request),
            _ if question.cluster_id != cluster.0 => {
                refusal(Code::OtherCluster, format!("this store is not in cluster {}", question.cluster_id))
            }
            Some(question::Kind::Decision(message)) => match Decision::try_from(message) {
                Ok(decision) => {
                    let discovery = Arc::clone(&self.0);
                    return Box::pin(async move { Ok(decision::take(&discovery, decision).await) });
                }
                Err(error) => refusal(Code::Invalid, error),
            },
            Some(question::Kind::Request(request)) => {
                return Box::pin(member_requests::answer(self.coordinator(), request).map(Ok));
            }
            None => refusal(Code::Invalid, "this release does not know the question: upgrade the store"),
        };
        Box::pin(ready(Ok(answer)))
    }

    /// Founds a cluster. When the result is `Ok`, the store's bootstrap is durable. The founding goes on if the future
    /// is dropped.
    pub fn found(&self, founding: Founding) -> BoxFuture<'static, Result<StoreIdent, HostedError>> {
        let discovery = Arc::clone(&self.0);
        let (done, result) = oneshot::channel();
        self.0.executor().spawn(Box::pin(async move { drop(done.send(founding::found(&discovery, founding).await)) }));
        let address = self.0.env.address.clone();
        Box::pin(async move { result.await.unwrap_or(Err(HostedError::Founding { address })) })
    }

    /// Ends when this process has founded a cluster.
    pub fn founded(&self) -> BoxFuture<'static, StoreIdent> {
        self.until(|state| state.known.ident().filter(|_| state.known.has_founded))
    }

    /// Checks that no member with other seeds calls this empty store (C14).
    ///
    /// # Errors
    /// [`HostedError::SeedOfOther`].
    pub fn check_callers(&self) -> Result<(), HostedError> {
        seeds::check_callers(&self.0)
    }

    /// Asks the seeds of an empty store whether one of them knows another cluster than the one that the store has found
    /// (C14).
    pub fn check_cluster(&self, found: ClusterId) -> BoxFuture<'static, Result<(), HostedError>> {
        let discovery = Arc::clone(&self.0);
        Box::pin(async move { seeds::check_cluster(&discovery, found).await })
    }

    /// Checks that the store does not still run at its former address (C15). Takes at most 2 s, and no time without a
    /// new address.
    pub fn check_original(&self) -> BoxFuture<'static, Result<(), HostedError>> {
        self.until(|state| state.original.clone())
    }

    /// Ends when an earlier process is found that runs as this store. This process must then end (C15).
    pub fn next_copy(&self) -> BoxFuture<'static, HostedError> {
        self.until(|state| state.original.clone()?.err())
    }

    /// Says that the store is about to join a cluster, so that it founds none. False if it founds or has founded one.
    pub fn join(&self, cluster: ClusterId) -> bool {
        self.0.change(|state| match state.known.join_state {
            JoinState::Empty | JoinState::Joining(_) => {
                state.known.enter(JoinState::Joining(cluster));
                true
            }
            JoinState::Asking | JoinState::Founding | JoinState::Broken(_) => false,
            JoinState::Member(_) => !state.known.has_founded,
        })
    }

    /// Says that the store's cluster has a hosted coordinator. The store gossips with its seeds, although it has no
    /// membership list.
    pub fn search(&self) {
        self.0.change(|state| state.known.searches = true);
    }

    /// Says that the store joins through a hosted coordinator. Unlike [`search`](Self::search), this starts no gossip.
    pub fn expect_membership_list(&self) {
        self.0.change(|state| state.expects_membership_list = true);
    }

    /// Whether the store is open, and still lacks the membership list that it [expects](Self::expect_membership_list).
    pub fn awaits_membership_list(&self) -> bool {
        self.0.read(|state| {
            state.expects_membership_list && state.store.is_some() && state.known.membership_list().is_none()
        })
    }

    /// Checks that the store is empty, or the only store of its cluster.
    ///
    /// # Errors
    /// [`HostedError::NotAlone`].
    pub fn check_single(&self) -> Result<(), HostedError> {
        self.0.read(|State { known, .. }| {
            let is_alone =
                |membership: &Arc<MembershipList>| membership.live().all(|(store, _)| Some(store) == known.id());
            let cluster = known.cluster().filter(|_| !known.membership_list().is_some_and(is_alone));
            cluster.map_or(Ok(()), |cluster| Err(HostedError::NotAlone { cluster }))
        })
    }

    /// Must get the events of the store.
    pub fn observer(&self) -> Arc<dyn StoreObserver> {
        Arc::new(tasks::Observer(Arc::downgrade(&self.0)))
    }

    /// Takes the open store, before or after it runs.
    pub fn attach(&self, store: &StoreHandle) {
        self.0.change(|state| {
            state.known.enter(JoinState::Member(store.ident()));
            state.store = Some(store.downgrade());
        });
        // From here on the observer misses no change, and its news are newer than this view.
        if let Some(view) = store.system_region() {
            self.0.change(|state| (!state.has_seen_peer).then(|| state.known.see(&view)));
        }
    }

    /// Takes a decision that this attached store has read itself, and delivers it until a leader is known. After a
    /// crash too few voters may exist, so each start without a leader must adopt the decision again.
    pub fn adopt(&self, decision: Decision) -> BoxFuture<'static, ()> {
        let hosted = self.clone();
        Box::pin(async move {
            let discovery = &*hosted.0;
            decision::take(discovery, decision.clone()).await;
            let delivered = async {
                let (_, membership) = deliver(&hosted, discovery.executor(), &decision, discovery.logger()).await;
                discovery.change(|state| state.known.is_in(&membership).then(|| state.known.merge(&membership)));
            };
            unless(hosted.next_leader(None), delivered).await;
        })
    }

    /// Gives the leadership of the system region to another voter, before a stop (C6). Takes at most 3 s.
    pub fn hand_over(&self) -> BoxFuture<'static, ()> {
        let discovery = Arc::clone(&self.0);
        Box::pin(async move { announce::hand_over(&discovery).await })
    }

    /// Has the leader's store answer a question. Without a leader that serves, the question waits for 1.5 s.
    ///
    /// The error is `Undetermined` if the question may have taken effect.
    pub fn ask_leader(&self, question: Question) -> Reply<Answer> {
        let hosted = self.clone();
        Box::pin(async move { asking::ask_leader(&hosted.0, &hosted, question).await })
    }

    /// The leader, unless it is unknown or in doubt. Its coordinator may still load its records.
    pub fn leader(&self) -> Option<Leader> {
        self.0.read(|state| state.known.leader())
    }

    /// The store that has led before the newest known leader. It may have died.
    pub fn former_leader(&self) -> Option<StoreId> {
        self.0.read(|state| state.known.former)
    }

    /// Ends when there is a leader that differs from `known` in store, term or address.
    pub fn next_leader(&self, known: Option<Leader>) -> BoxFuture<'static, Leader> {
        self.until(move |state| state.known.leader().filter(|leader| Some(leader) != known.as_ref()))
    }

    /// Says that a call has not reached this leader. The store searches until it reaches the leader or a successor.
    pub fn doubt(&self, leader: &Leader) {
        self.0.change(|state| state.known.doubt(leader.term));
    }

    /// The store's ident, once it has founded a cluster or is open.
    pub fn ident(&self) -> Option<StoreIdent> {
        self.0.read(|state| state.known.ident())
    }

    fn answer_recovery(&self, request: recovery::Request) -> Reply<Answer> {
        let store = self.0.store();
        let wall_clock = Arc::clone(&self.0.env.machine.wall_clock);
        // A store that starts has not failed (U1).
        if store.is_none() && self.ident().is_some_and(|ident| ident.store.0 == request.store_id) {
            return Box::pin(ready(Ok(refusal(Code::Busy, "it is starting"))));
        }
        let reply = answer_recovery(store, request);
        Box::pin(async move {
            let mut answer = reply.await?;
            if let Some(answer::Kind::Recovery(recovery::Response { report: Some(report), .. })) = &mut answer.kind {
                // The driver takes 0 for a member without a coordinator.
                report.unix_ms = wall_clock.unix_ms().max(1);
            }
            Ok(answer)
        })
    }

    /// The membership list. An empty seed has one too, in memory, after a member with the same seeds has gossiped with
    /// it.
    pub fn membership_list(&self) -> Option<Arc<MembershipList>> {
        self.0.read(|state| state.known.membership_list().cloned())
    }

    /// The address of a store, by the membership list.
    pub fn address_of(&self, store: StoreId) -> Option<String> {
        self.0.read(|state| state.known.membership_list()?.address_of(store).map(str::to_owned))
    }

    /// The store's coordinator, which serves only while the store leads. There is one soon after an attached store has
    /// a membership list.
    pub fn coordinator(&self) -> Option<Coordinator> {
        self.0.read(|state| state.coordinator.clone())
    }

    /// Ends as soon as the store has its coordinator.
    pub fn next_coordinator(&self) -> BoxFuture<'static, Coordinator> {
        self.until(|state| state.coordinator.clone())
    }

    /// The leader, the voters and the clocks.
    pub fn status(&self) -> Status {
        self.0.read(|State { known, clocks_off_ms, .. }| Status {
            leader: known.leader(),
            voters: known.membership_list().iter().flat_map(|membership| membership.voters()).collect(),
            clocks_off_ms: clocks_off_ms.clone().unwrap_or_default(),
            waits_for_clocks: known.leads().is_some() && clocks_off_ms.is_none(),
        })
    }

    fn until<T: 'static>(&self, find: impl Fn(&State) -> Option<T> + Send + Sync + 'static) -> BoxFuture<'static, T> {
        let discovery = Arc::clone(&self.0);
        Box::pin(async move { discovery.until(&find).await })
    }
}

/// The store's wire, which also reaches the store itself.
impl Wire for Hosted {
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        let is_here = to.store.is_some() && to.store == self.0.read(|state| state.known.id());
        if is_here { self.answer(question) } else { self.0.env.wire.ask(to, question) }
    }
}

#[cfg(test)]
mod tests;
