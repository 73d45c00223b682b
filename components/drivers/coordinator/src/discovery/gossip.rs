//! Gossip between two stores, and the rounds that keep a store in touch with its cluster (C7).
//!
//! The caller sends the digest of its membership list. The answer has the other membership list if that differs. A
//! second call then has the merged membership list, or only its digest if both are the same now. A banned store is not
//! heard, but it gets the membership list, and stops (U11).

use std::time::Duration;

use futures::future::{join, join_all};
use layer::{BoxFuture, Pauses, Retry, unless};
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Gossip, Question, answer, question};
use slog::{debug, info};
use types::{Instant, StoreId};

use super::error::HostedError;
use super::local_view::JoinState;
use super::membership::MembershipList;
use super::state::{Discovery, State};
use super::wire::{Destination, ask_for_gossip, refusal};

/// The longest wait for one call of a gossip exchange.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two gossip rounds with the seeds and the leader.
const INTERVAL: Duration = Duration::from_secs(10);
/// The first and the longest pause of a search for the leader.
const PAUSES: Pauses = Pauses::growing_ms(50, 1000);
/// How many stores each round of a search calls, beside the voters and the seeds.
const OTHERS_PER_ROUND: usize = 4;

/// What another store of the cluster has told.
pub(super) struct GossipResult {
    pub(super) store: StoreId,
    /// The digest of its membership list after the exchange.
    pub(super) digest: Option<u32>,
    /// Its wall clock, and the moment at which that reading arrived.
    pub(super) clock: (u64, Instant),
}

/// This store's side of a gossip exchange. The membership list goes along if the other side is known to have another
/// one, or none.
pub(super) fn tell(discovery: &Discovery, other: Option<&Gossip>) -> Gossip {
    let (mut gossip, membership, join_state) = discovery
        .read(|state| (state.known.tell(), state.known.membership_list().cloned(), state.known.join_state.clone()));
    gossip.unix_ms = discovery.env.machine.wall_clock.unix_ms();
    gossip.seeds = discovery.seed_list();
    gossip.uptime_us = Some(discovery.uptime_us());
    if other.is_some_and(|other| other.digest != gossip.digest && [0, gossip.cluster_id].contains(&other.cluster_id)) {
        gossip.membership = membership.map(|membership| membership.to_message());
    }
    if gossip.cluster_id == 0 {
        let is_founding = !matches!(join_state, JoinState::Empty);
        gossip.empty = Some(super::seeds::describe(discovery, is_founding));
    }
    gossip
}

/// The store has a ban before the membership list has it (U3), and the membership list is there before the store opens.
fn has_banned(discovery: &Discovery, other: StoreId) -> bool {
    discovery.read(|state| state.known.membership_list().is_some_and(|membership| membership.bans(other)))
        || discovery.store().is_some_and(|store| store.is_banned(other))
}

/// Takes the other side of a gossip exchange. Returns whether that side is known to be of the same cluster.
fn hear(discovery: &Discovery, gossip: &mut Gossip) -> Result<bool, HostedError> {
    let membership = gossip.membership.take().map(MembershipList::from_message).transpose()?;
    if has_banned(discovery, gossip.store_id.into()) {
        return Ok(false);
    }
    Ok(discovery.change(|state| {
        if let Some((own, theirs)) = state.known.membership_list().zip(membership.as_ref()) {
            if state.known.ident().is_some_and(|ident| theirs.shuts_out(ident.store, ident.instance, own)) {
                state.banned_by = Some(gossip.store_id.into());
                // No merge: a lost coordinator that still runs here would add its records to the new membership list.
                return false;
            } else if theirs.version() < own.version() {
                gossip.leader = None;
            } else if theirs.version() > own.version() && theirs.stores.is_empty() {
                // It would replace all addresses. Its store is about to read the first records.
                return false;
            }
        }
        state.known.hear(gossip, membership.as_ref())
    }))
}

/// Stops the store as soon as it is open, if gossip has told of its ban. Never ends.
async fn obey_ban(discovery: &Discovery) {
    loop {
        let by = discovery.until(&|state| state.store.as_ref().and(state.banned_by)).await;
        discovery.change(|state| state.banned_by = None);
        if let Some(store) = discovery.store() {
            discovery.job(move || store.hear_of_ban(by)).await;
        }
    }
}

/// Answers the caller of a gossip exchange.
pub(super) fn answer(discovery: &Discovery, mut gossip: Gossip) -> Answer {
    match hear(discovery, &mut gossip) {
        Ok(_) => Answer { kind: Some(answer::Kind::Gossip(tell(discovery, Some(&gossip)))) },
        Err(error) => refusal(Code::Invalid, error),
    }
}

/// One call, without any effect on this store.
pub(super) async fn call(discovery: &Discovery, to: &Destination, gossip: Gossip) -> Result<Gossip, String> {
    let question = Question { cluster_id: gossip.cluster_id, kind: Some(question::Kind::Gossip(gossip)) };
    ask_for_gossip(discovery.env.wire.ask(to, question), discovery.executor(), TIMEOUT).await
}

/// Gossips with a store. `None` if no store of this cluster answers, or another store than the destination names.
pub(super) fn gossip_with(discovery: &Discovery, to: Destination) -> BoxFuture<'_, Option<GossipResult>> {
    Box::pin(async move {
        let heard = exchange(discovery, &to).await;
        let heard = heard.inspect_err(|cause| debug!(discovery.logger(), "no gossip"; "with" => ?to, "cause" => cause));
        heard.ok().filter(|heard| to.store.is_none_or(|store| store == heard.store))
    })
}

async fn exchange(discovery: &Discovery, to: &Destination) -> Result<GossipResult, String> {
    let is_for_seed = discovery.env.seeds.iter().any(|seed| seed.is_same(to));
    let mut theirs = call(discovery, to, Gossip { is_for_seed, ..tell(discovery, None) }).await?;
    let clock = (theirs.unix_ms, discovery.env.machine.clock.now());
    theirs.is_for_seed = false;
    if has_banned(discovery, theirs.store_id.into()) {
        call(discovery, to, tell(discovery, Some(&theirs))).await?;
        return Err(format!("a recovery has banned store {}", theirs.store_id));
    }
    let has_differed = theirs.membership.is_some();
    let is_ours = hear(discovery, &mut theirs).map_err(|error| error.to_string())?;

    let own = Gossip { is_for_seed, ..tell(discovery, Some(&theirs)) };
    if ![0, own.cluster_id].contains(&theirs.cluster_id) || has_differed && !is_ours {
        return Err(format!("the store there belongs to another cluster, with the id {}", theirs.cluster_id));
    }
    let store = StoreId(theirs.store_id);
    let mut digest = theirs.digest;
    if has_differed || own.membership.is_some() && (is_for_seed || theirs.cluster_id != 0) {
        digest = call(discovery, to, own).await?.digest;
    }
    Ok(GossipResult { store, digest, clock })
}

/// Gossips with other stores, and obeys a ban that they tell of. Never ends.
pub(super) async fn keep_in_touch(discovery: &Discovery) {
    join(gossip_regularly(discovery), obey_ban(discovery)).await;
}

/// Gossips with the seeds and the leader now and then, and searches while there is no leader. Never ends.
async fn gossip_regularly(discovery: &Discovery) {
    discovery.until(&|state| (state.known.membership_list().is_some() || state.known.searches).then_some(())).await;
    loop {
        unless(discovery.until(&|state| state.known.leader()), search(discovery)).await;
        let Some(leader) = discovery.read(|state| state.known.leader()) else { continue };
        info!(discovery.logger(), "the coordinator has a leader"; "leader" => leader.store.0, "term" => leader.term.0);
        loop {
            let round = join(gossip_with_all(discovery, [leader.store].into_iter()), discovery.sleep(INTERVAL));
            let has_changed = |state: &State| (state.known.leader().as_ref() != Some(&leader)).then_some(());
            if unless(discovery.until(&has_changed), round).await.is_none() {
                break;
            }
        }
    }
}

/// Runs until it is dropped.
async fn search(discovery: &Discovery) {
    let mut retry = Retry::endless(discovery.executor(), PAUSES);
    // The voters and the seeds come first. Any other store may know where they have gone.
    let mut others = 0;
    let mut cursor = StoreId(0);
    loop {
        let mut stores = Vec::new();
        if let Some(membership) = discovery.read(|state| state.known.membership_list().cloned()) {
            stores.extend(membership.voters());
            let live = membership.live().map(|(store, _)| store).filter(|store| !stores.contains(store)).collect();
            stores.extend(in_turn(live, &mut cursor, others));
        }
        join(gossip_with_all(discovery, stores.into_iter()), retry.pause()).await;
        others = OTHERS_PER_ROUND;
    }
}

/// Gossips with the seeds and these stores at once, each one once.
fn gossip_with_all(discovery: &Discovery, stores: impl Iterator<Item = StoreId>) -> BoxFuture<'_, ()> {
    let (id, membership, leader) =
        discovery.read(|state| (state.known.id(), state.known.membership_list().cloned(), state.known.leader()));
    let mut all = vec![Destination { store: id, address: discovery.env.address.clone() }];
    let named = stores.filter_map(|store| Some(Destination::in_membership_list(membership.as_deref()?, store)));
    for to in named.chain(discovery.env.seeds.iter().cloned()) {
        if !all.iter().any(|known| known.is_same(&to)) {
            all.push(to);
        }
    }
    let visit = move |to: Destination| {
        let leader = leader.clone().filter(|leader| to.store == Some(leader.store));
        async move {
            if let (None, Some(leader)) = (gossip_with(discovery, to).await, leader) {
                discovery.change(|state| state.known.doubt(leader.term));
            }
        }
    };
    let visits = join_all(all.into_iter().skip(1).map(visit));
    Box::pin(async move { drop(visits.await) })
}

/// At most `count` of these ascending stores, from behind the cursor on and round again. Moves the cursor.
pub(super) fn in_turn(mut stores: Vec<StoreId>, cursor: &mut StoreId, count: usize) -> Vec<StoreId> {
    let passed = stores.partition_point(|store| store <= cursor);
    stores.rotate_left(passed);
    stores.truncate(count);
    *cursor = stores.last().copied().unwrap_or(*cursor);
    stores
}
