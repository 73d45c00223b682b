//! The life of a member with replicas: it finds its coordinator, registers, and runs its agent.

use std::sync::Arc;

use engine::StoreIdent;
use futures::channel::oneshot;
use futures::future::select;
use layer::{Pauses, Retry};
use metadata::CoordinatorConfig;
use node::agent::{self, Agent, AgentConfig, CallErrorKind};
use node::members::{IdAllocator, Member};
use node::route::Writer;
use proto::metapb;
use proto::pdpb::ErrorType;
use proto::remote::request::Kind as Request;
use slog::info;
use types::{ClusterKind, StoreId, planted};

use super::closing::Closing;
use super::link::Link;
use crate::discovery::Jobs;

/// The first and the longest pause between two tries to register.
const PAUSES: Pauses = Pauses::growing_ms(20, 1000);

/// What the first task of a member works with.
pub(super) struct Life {
    pub(super) link: Arc<Link>,
    pub(super) member: Member,
    pub(super) writer: Writer,
    pub(super) ids: IdAllocator,
    pub(super) seeds: Vec<StoreId>,
    pub(super) description: metapb::Store,
    pub(super) config: CoordinatorConfig,
    pub(super) agent: (AgentConfig, agent::AgentEnv),
    pub(super) jobs: Jobs,
}

impl Life {
    /// Ends only if the member is refused.
    pub(super) async fn run(self) {
        let Self { link, member, writer, ids, config, .. } = &self;
        let is_guest = member.awaits_admission();
        if !is_guest {
            link.hosted.attach(member.store());
            let closing = Closing { link, member, writer, ids, config, unix_ms: self.agent.1.wall_clock.unix_ms() };
            select(link.hosted.next_leader(None), Box::pin(closing.run())).await;
        }
        if !self.register(is_guest).await {
            return;
        }
        // C8: only now, because the member takes part as soon as it remembers its own disk.
        let (admitted, is_admitted) = oneshot::channel::<()>();
        let guest = member.clone();
        (self.jobs)(Box::new(move || {
            guest.admit();
            drop(admitted);
        }));
        let _ = is_admitted.await;
        if is_guest {
            link.hosted.attach(member.store());
        }
        *link.wait.lock() = None;
        info!(link.logger, "the coordinator knows the member");
        // From here on the store takes its ids from the coordinator.
        let agent = Agent::new(link.executor.now(), self.agent.0, self.agent.1, None);
        super::agent::drive(agent, self.link, self.jobs).await;
    }

    /// Tells the coordinator of this start. False if the member is refused.
    async fn register(&self, is_guest: bool) -> bool {
        let link = &self.link;
        let mut retry = Retry::endless(&*link.executor, PAUSES);
        loop {
            if is_guest {
                self.check_seeds().await;
            }
            if self.member.is_refused() {
                return false;
            }
            if !is_guest && !self.belongs() {
                link.waits("the cluster does not know this member: a new member needs Config::joins".to_owned());
                retry.pause().await;
                continue;
            }
            let state = if is_guest { metapb::NodeState::Preparing } else { metapb::NodeState::Serving };
            let description = metapb::Store { node_state: state.into(), ..self.description.clone() };
            let Err(error) = link.call(Request::PutStore(description)).await else { return true };
            let id = self.member.id();
            match error.kind {
                CallErrorKind::Refused(ErrorType::StoreTombstone) => self.member.turn_away(removed(id)),
                CallErrorKind::Refused(_) if is_guest => self.member.turn_away(error.to_string()),
                // A member that holds regions serves them all the same.
                _ => link.waits(format!("store {id} is not registered: {error}")),
            }
            retry.pause().await;
        }
    }

    /// Whether the member has begun, or is in the membership list. Any other member that does not join has first
    /// regions of its own, under the ids of the cluster's regions. The coordinator would admit it.
    fn belongs(&self) -> bool {
        let id = self.member.id();
        self.member.has_begun()
            || self.link.hosted.membership_list().is_some_and(|membership| membership.stores.contains_key(&id))
    }

    /// Refuses a guest that the answers of its seeds rule out.
    async fn check_seeds(&self) {
        let survey = self.link.survey(self.seeds.clone()).await;
        let own = self.link.wire.ident;
        for (&seed, standing) in &survey.standings {
            let kind = ClusterKind::from_name(&standing.kind).unwrap_or(ClusterKind::Open);
            let cluster = standing.cluster_id.into();
            let instance = standing.instance.into();
            self.member.compare_seed(StoreIdent { cluster, store: seed, instance, kind });
            let had_other_disk =
                standing.met.iter().any(|disk| disk.store_id == own.store.0 && disk.instance != own.instance.0);
            planted!("instances-unrecorded", had_other_disk = false);
            if had_other_disk {
                self.member.refuse(seed);
            }
        }
        if let Some(seed) = survey.without_replicas.first().filter(|_| survey.standings.is_empty()) {
            self.member.turn_away(format!(
                "store {} would stay empty, because store {seed} runs without Config::replicas: open all members with it first; to \
                 replace a member of a static cluster, join without it",
                own.store
            ));
        }
    }
}

/// Why a removed member cannot be opened.
pub(super) fn removed(store: StoreId) -> String {
    format!("store {store} was removed from its cluster: delete its data directory, and join under a new id")
}
