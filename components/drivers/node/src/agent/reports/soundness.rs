//! What the store's heartbeats say about damage, and its proofs for the rebuild of another store (H5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use engine::Awaits;
use parking_lot::Mutex;
use proto::coordinator::suspicion::Left;
use proto::coordinator::{Damage, Inquiry, Proof, Quorum, Server, Soundness, Suspicion};
use proto::pdpb::StoreStats;
use region::{Inspector, MemberStatus, RegionStatus, Role};
use types::{LogIndex, RegionId, Responder};

use crate::agent::contract::AgentEnv;
use crate::agent::inbox::{Event, Inbox};

/// Replies to the coordinator's inquiries, one at a time.
#[derive(Default)]
pub(super) struct Proofs {
    /// Whether the last answer had an inquiry.
    is_asked: bool,
    /// The proof whose regions have not all answered yet.
    begun: Option<Proof>,
    /// The proof for the next heartbeat.
    ready: Option<Proof>,
    /// The commit index of each led region at the last proof. Under load a member is never at the present one.
    committed: BTreeMap<RegionId, LogIndex>,
}

impl Proofs {
    /// Whether the coordinator needs a heartbeat each second.
    pub(super) fn are_urgent(&self, env: &AgentEnv) -> bool {
        self.is_asked || env.store.soundness().is_in_doubt()
    }

    /// The part of the next heartbeat.
    pub(super) fn tell(&mut self, env: &AgentEnv) -> Option<Soundness> {
        Some(Soundness { proof: self.ready.take(), ..findings(env.store.soundness()) })
            .filter(|told| *told != Soundness::default())
    }

    /// Takes an answer of the coordinator.
    pub(super) fn ask(&mut self, env: &AgentEnv, inquiry: Option<Inquiry>) {
        self.is_asked = inquiry.is_some();
        let Some(inquiry) = inquiry else { return self.committed.clear() };
        if self.begun.is_some() {
            return;
        }
        let store = &env.store;
        let soundness = store.soundness();
        let is_in_doubt = soundness.is_in_doubt();
        let within = Duration::from_millis(inquiry.scrub_within_ms);
        let differing = env.inbox.differing().findings().into_iter().map(|found| found.descriptor.id);
        let proof = Proof {
            inquiry: Some(inquiry),
            scrubbed_ago_ms: soundness.scrubbed_ago.map(|ago| ago.as_millis() as u64),
            unsound_regions: soundness.unreadable.into_iter().chain(differing).map(|region| region.0).collect(),
            quorums: Vec::new(),
        };
        // A scrub may take hours, and the regions are not woken before it counts.
        if is_in_doubt || proof.scrubbed_ago_ms.is_none_or(|ago| ago > inquiry.scrub_within_ms) {
            if !is_in_doubt {
                store.scrub_within(within);
            }
            self.ready = Some(proof);
            return;
        }
        self.begun = Some(proof);
        let answers = Arc::new(Answers { inbox: env.inbox.clone(), found: Mutex::default() });
        for view in store.all_regions().into_iter().filter(|view| view.role == Role::Leader) {
            let region = view.descriptor.id;
            let (confirmed, inspected) = (Arc::clone(&answers), Arc::clone(&answers));
            let note = move |result: Result<(), _>| confirmed.found.lock().0.extend(result.ok().map(|()| region));
            store.confirm_leader(region, view.term, Responder::new(note));
            store.inspect(region, Inspector::new(move |status| inspected.found.lock().1.extend(status)));
        }
    }

    /// The led regions have answered.
    pub(super) fn confirmed(&mut self, env: &AgentEnv, statuses: &[RegionStatus]) {
        let silent = env.store.silent_neighbours();
        let earlier = std::mem::take(&mut self.committed);
        let mut proof = self.begun.take().expect("only a proof asks the regions");
        for status in statuses {
            let region = status.descriptor.id;
            let needed = earlier.get(&region).copied().unwrap_or(status.committed).max(status.apply_state.truncated);
            let keeps_up = |member: &&MemberStatus| {
                member.peer.id == status.peer.id || member.matched >= needed && !silent.contains(&member.peer.store_id)
            };
            let stores = status.members.iter().filter(keeps_up).map(|member| member.peer.store_id.0).collect();
            proof.quorums.push(Quorum { region_id: region.0, conf_ver: status.descriptor.epoch.conf_ver, stores });
            self.committed.insert(region, status.committed);
        }
        self.ready = Some(proof);
    }
}

/// Collects the confirmed regions and the statuses. After the last answer it posts those of confirmed leaders.
struct Answers {
    inbox: Inbox,
    found: Mutex<(BTreeSet<RegionId>, Vec<RegionStatus>)>,
}

impl Drop for Answers {
    fn drop(&mut self) {
        let (confirmed, mut statuses) = std::mem::take(self.found.get_mut());
        statuses.retain(|status| status.role == Role::Leader && confirmed.contains(&status.descriptor.id));
        self.inbox.post(Event::Confirmed(statuses));
    }
}

/// The part of a heartbeat that tells of the store's own damage.
fn findings(store::Soundness { damage, suspicion, .. }: store::Soundness) -> Soundness {
    let damage = damage.map(|damage| Damage { kind: damage.kind.name().to_owned(), cause: damage.cause });
    let suspicion = suspicion.map(|engine::Suspicion { cause, awaits }| {
        let left = match awaits {
            Awaits::Scrub(bytes) => Some(Left::ScrubBytes(bytes)),
            Awaits::Time(time) => Some(Left::Seconds(time.as_secs())),
            Awaits::Disk => None,
        };
        Suspicion { cause, left }
    });
    Soundness { damage, suspicion, ..Soundness::default() }
}

/// The rebuild request: the heartbeat of a damaged store whose engines are shut. It only asks for the permit. A
/// coordinator below [`level::REBUILD`](types::level::REBUILD) must never get it, because it would take the store for
/// an empty one.
pub fn rebuild_request(ident: engine::StoreIdent, found: store::Soundness, server: Server) -> StoreStats {
    let soundness = Soundness { server: Some(Server { is_shut: true, ..server }), ..findings(found) };
    StoreStats {
        store_id: ident.store.0,
        instance: ident.instance.0,
        soundness: Some(soundness),
        ..StoreStats::default()
    }
}
