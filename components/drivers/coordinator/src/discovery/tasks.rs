//! The one task that a store runs for the hosted coordinator, and the observer that feeds it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{join, join5};
use layer::BoxFuture;
use metadata::Record;
use slog::{error, warn};
use store::{RegionView, StoreError, StoreHandle, StoreObserver};
use types::{InstanceId, RegionDescriptor, RegionId, StoreId};

use super::announce::lead;
use super::clock::ClusterClock;
use super::gossip::keep_in_touch;
use super::membership::{Entry, MembershipList};
use super::state::Discovery;
use super::{copies, decision};
use crate::{Coordinator, HandOver, Hosting, SystemJournal};

/// The shortest time between two reads of the store's own records.
const READ_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the executor drops it.
pub(super) fn run(discovery: Arc<Discovery>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let discovery = &discovery;
        let exchanges = async {
            // A copy must not spread its address (C15).
            discovery.until(&|state| state.original.clone()?.ok()).await;
            keep_in_touch(discovery).await;
        };
        let exchanges = join(copies::watch(discovery), exchanges);
        join5(
            exchanges,
            complete_membership_list(discovery),
            keep_on_disk(discovery),
            host(discovery),
            decision::pass_on(discovery),
        )
        .await;
    })
}

/// Adds the stores in the records of the store's own system peer, while the membership list lacks a member of that
/// region (C8). This must not need a coordinator, because a coordinator serves only after it has gossiped with its
/// voters (C13).
async fn complete_membership_list(discovery: &Discovery) {
    loop {
        discovery
            .until(&|state| {
                let membership = state.store.as_ref().and(state.known.membership_list())?;
                let lacks_one =
                    membership.system.peers.iter().any(|peer| !membership.stores.contains_key(&peer.store_id));
                lacks_one.then_some(())
            })
            .await;
        let Some(store) = discovery.store() else { return };
        if let Some(Some(membership)) = discovery.job(move || recorded_membership_list(&store)).await {
            discovery.change(|state| state.known.merge(&membership));
        }
        discovery.sleep(READ_PAUSE).await;
    }
}

/// All applied records are committed. A store's record comes before its peer in the log.
/// The membership list has the peer's own descriptor, because the peer may be of a region that a recovery has replaced
/// (U11).
fn recorded_membership_list(store: &StoreHandle) -> Option<MembershipList> {
    let system = RegionDescriptor::clone(&store.system_region()?.descriptor);
    let mut stores = BTreeMap::new();
    for (key, value) in engine::meta::read_records(&*store.engines().state, system.id).ok()? {
        if let Ok(Record::Store(record)) = Record::decode(&key, &value) {
            stores.insert(record.description.id, Entry::of_record(&record));
        }
    }
    Some(MembershipList { cluster: store.ident().cluster, system, stores })
}

/// Writes each new membership list to the log engine, with its instances (C8) and bans (U11). A membership list on disk
/// makes its store a member at the next start, so only a membership list that names the store's disk is written.
async fn keep_on_disk(discovery: &Discovery) {
    let mut written: Option<Arc<MembershipList>> = None;
    loop {
        let is_new = |membership: &Arc<MembershipList>| {
            !written.as_ref().is_some_and(|written| Arc::ptr_eq(written, membership))
        };
        let membership = discovery
            .until(&|state| {
                let membership = state
                    .known
                    .membership_list()
                    .filter(|membership| is_new(membership) && state.known.is_in(membership));
                state.store.as_ref().and(membership).cloned()
            })
            .await;
        let Some(store) = discovery.store() else { return };
        written = Some(Arc::clone(&membership));
        if let Some(Err(failure)) = discovery.job(move || write(&store, &membership)).await {
            error!(discovery.logger(), "the membership list is not written"; "code" => %failure.code(), "error" => %failure);
        }
    }
}

fn write(store: &StoreHandle, membership: &MembershipList) -> Result<(), StoreError> {
    let others = membership.live().filter(|(id, entry)| *id != store.ident().store && entry.instance != InstanceId(0));
    store.remember_instances(&others.map(|(id, entry)| (id, entry.instance)).collect::<Vec<_>>())?;
    let new_bans: Vec<StoreId> = membership.banned().filter(|other| !store.is_banned(*other)).collect();
    if !new_bans.is_empty() {
        store.adopt_bans(&new_bans)?;
    }
    store.remember_roster(membership.encode())
}

/// Makes the coordinator as soon as the store is open and has a membership list.
async fn host(discovery: &Arc<Discovery>) {
    discovery.until(&|state| state.store.as_ref().and(state.known.membership_list()).map(drop)).await;
    let Some(journal) = discovery.store().map(SystemJournal::new) else { return };
    let env = &discovery.env;
    let weak = Arc::downgrade(discovery);
    let hand_over = Box::new(move |cause: HandOver| {
        let Some(discovery) = weak.upgrade() else { return };
        // The other disks may be as slow. If they are not, the scheduler moves this leader (B7).
        let is_in_vain = cause == HandOver::Stalled && discovery.store().is_some_and(|store| store.is_steadily_slow());
        if !is_in_vain || types::planted!("slow-coordinator-leaves") {
            warn!(discovery.logger(), "the coordinator asks for another leader"; "cause" => %cause);
            discovery.change(|state| state.must_hand_over = true);
        }
    });
    let hosting = Hosting { executor: Arc::clone(&env.executor), admission: env.admission, hand_over };
    let clock = Arc::new(ClusterClock::new(Arc::clone(&env.machine.clock), Arc::clone(&env.machine.wall_clock)));
    let machine = crate::CoordinatorEnv { wall_clock: clock.clone(), ..env.machine.clone() };
    let coordinator = Coordinator::hosted(env.config.clone(), journal, machine, hosting);
    let coordinator = coordinator.expect("the settings were checked at the start");
    if let Some(commands) = &env.commands {
        coordinator.send_commands_by(Arc::clone(commands));
    }
    let _release = Release(discovery);
    discovery.change(|state| state.coordinator = Some(coordinator.clone()));
    lead(discovery, &coordinator, &clock).await;
}

/// Lets go of the coordinator when the task is dropped. The coordinator keeps the store open, whose network may hold
/// the state.
struct Release<'a>(&'a Discovery);

impl Drop for Release<'_> {
    fn drop(&mut self) {
        drop(self.0.change(|state| state.coordinator.take()));
    }
}

/// Notes the changes of the store's system peer. The store's threads do no more than that (C6).
pub(super) struct Observer(pub(super) Weak<Discovery>);

impl StoreObserver for Observer {
    fn region_changed(&self, view: &RegionView) {
        if let Some(discovery) = view.descriptor.is_system().then(|| self.0.upgrade()).flatten() {
            discovery.change(|state| {
                state.has_seen_peer = state.store.is_some();
                state.known.see(view);
            });
        }
    }

    fn region_gone(&self, region: RegionId) {
        let Some(discovery) = self.0.upgrade() else { return };
        if discovery
            .read(|state| state.known.membership_list().is_some_and(|membership| membership.system.id == region))
        {
            discovery.change(|state| state.known.lose_peer());
        }
    }

    fn store_failed(&self, _: &StoreError) {
        if let Some(discovery) = self.0.upgrade() {
            discovery.change(|state| state.known.lose_peer());
        }
    }
}
