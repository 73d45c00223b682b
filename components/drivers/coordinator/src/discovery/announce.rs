//! The work of the store that leads the system region: it tells the other stores (C7), and hands the leadership over
//! (C6).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use futures::channel::oneshot;
use futures::future::join3;
use futures::stream::FuturesUnordered;
use layer::{strict_timeout, unless};
use metadata::{CoordinatorError, View};
use slog::{info, warn};
use types::{PeerRole, Responder, StoreId, Term};

use super::clock::{self, ClusterClock};
use super::gossip::{gossip_with, in_turn};
use super::membership::{Entry, MembershipList};
use super::state::Discovery;
use super::wire::Destination;
use crate::Coordinator;

/// The time between two rounds of the leader's gossip.
const INTERVAL: Duration = Duration::from_secs(1);
/// Most stores that one round calls only because they have another membership list.
const OUTDATED_PER_ROUND: usize = 64;
/// How long a hand-over may take, and how long one voter has to take over.
const HAND_OVER_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(1));

/// Tells the coordinator of each leadership of its store, and does the leader's work meanwhile. Never ends.
pub(super) async fn lead(discovery: &Discovery, coordinator: &Coordinator, clock: &ClusterClock) {
    loop {
        let term = discovery.until(&|state| state.known.leads()).await;
        let work = join3(
            clock::keep(discovery, coordinator, clock, term),
            announce(discovery, coordinator),
            give_way(discovery),
        );
        unless(deposed(discovery, term), work).await;
        coordinator.deposed();
        discovery.change(|state| (state.clocks_off_ms, state.must_hand_over) = (None, false));
    }
}

async fn deposed(discovery: &Discovery, term: Term) {
    discovery.until(&|state| (state.known.leads() != Some(term)).then_some(())).await;
}

/// The coordinator's records of the stores.
#[derive(Default)]
struct Recorded {
    entries: BTreeMap<StoreId, Entry>,
    /// The stores that have reported in this term.
    reported: BTreeSet<StoreId>,
}

/// Gossips with the stores that may not know this leader or its membership list. Runs until it is dropped.
async fn announce(discovery: &Discovery, coordinator: &Coordinator) {
    let mut recorded = Recorded::default();
    let mut digests = BTreeMap::new();
    let mut cursor = StoreId(0);
    let mut exchanges = FuturesUnordered::new();
    loop {
        let (id, membership, digest) = discovery
            .until(&|state| Some((state.known.id()?, state.known.membership_list().cloned()?, state.known.digest())))
            .await;
        let others = membership.live().map(|(store, _)| store).filter(|store| *store != id);
        let (mut outdated, mut due): (Vec<_>, Vec<_>) = others.partition(|store| recorded.reported.contains(store));
        outdated.retain(|store| digests.get(store) != Some(&digest));
        due.extend(in_turn(outdated, &mut cursor, OUTDATED_PER_ROUND));
        exchanges.extend(due.into_iter().map(|store| gossip_with(discovery, recorded.destination(&membership, store))));

        // A call to a silent store goes on in the next round, and delays no other store.
        let hear_all = async {
            while let Some(heard) = exchanges.next().await {
                digests.extend(heard.map(|heard| (heard.store, heard.digest)));
            }
            pending::<()>().await;
        };
        strict_timeout(discovery.executor(), INTERVAL, hear_all).await;

        if let Some(Ok(Some(newer))) =
            strict_timeout(discovery.executor(), INTERVAL, read_records(discovery, coordinator)).await
        {
            recorded = newer;
            let membership = MembershipList { stores: recorded.entries.clone(), ..MembershipList::clone(&membership) };
            discovery.change(|state| state.known.merge(&membership));
        }
    }
}

impl Recorded {
    /// A store that has never had the membership list tells a new address only to the coordinator.
    fn destination(&self, membership: &MembershipList, store: StoreId) -> Destination {
        match self.entries.get(&store) {
            Some(entry) if membership.stores.get(&store).is_some_and(|known| known.start == 0) => {
                Destination { store: Some(store), address: entry.address.clone() }
            }
            _ => Destination::in_membership_list(membership, store),
        }
    }
}

/// Gives `None` while the coordinator does not serve.
fn read_records(discovery: &Discovery, coordinator: &Coordinator) -> oneshot::Receiver<Option<Recorded>> {
    let (done, recorded) = oneshot::channel();
    let look = move |view: Result<View<'_>, CoordinatorError>| {
        let recorded = view.ok().map(|view| {
            let mut recorded = Recorded::default();
            for store in view.stores(false) {
                let id = store.record.description.id;
                recorded.entries.insert(id, Entry::of_record(store.record));
                recorded.reported.extend(store.stats.map(|_| id));
            }
            recorded
        });
        drop(done.send(recorded));
    };
    // A query may step the machine. A panic there must not end this task, which then has to hand over (C6).
    let coordinator = coordinator.clone();
    discovery.executor().spawn(Box::pin(async move { coordinator.query(look) }));
    recorded
}

/// Hands over each time that the coordinator asks for that. Runs until it is dropped.
async fn give_way(discovery: &Discovery) {
    loop {
        discovery.until(&|state| state.must_hand_over.then_some(())).await;
        hand_over(discovery).await;
        discovery.change(|state| state.must_hand_over = false);
    }
}

/// Gives the leadership to another voter, if the store leads and a voter answers.
pub(super) async fn hand_over(discovery: &Discovery) {
    let Some(term) = discovery.read(|state| state.known.leads()) else { return };
    let transfers = unless(deposed(discovery, term), transfer(discovery));
    if strict_timeout(discovery.executor(), HAND_OVER_TIMEOUTS.0, transfers).await.is_none() {
        warn!(discovery.logger(), "no other voter has taken the coordinator over");
    }
}

/// Offers the leadership to the voters that answer, first to the one with the longest log.
async fn transfer(discovery: &Discovery) -> Option<()> {
    let store = discovery.store()?;
    let region = store.system_region()?.descriptor.id;
    let (done, status) = oneshot::channel();
    store.inspect(region, Responder::new(move |status| drop(done.send(status))));
    let status = status.await.ok()??;
    let mut members = status.members;
    members.retain(|member| member.active && member.peer.role == PeerRole::Voter && member.peer.id != status.peer.id);
    members.sort_by_key(|member| Reverse(member.matched));
    for to in members.into_iter().map(|member| member.peer.store_id) {
        info!(discovery.logger(), "the store hands the coordinator over"; "to" => to.0);
        store.transfer_leader_when_caught_up(region, to, Responder::new(drop));
        discovery.sleep(HAND_OVER_TIMEOUTS.1).await;
    }
    Some(())
}
