//! Carries a plan out: first the region that gives ids, then all others (U7, U8).

use std::collections::BTreeMap;

use futures::TryFutureExt;
use futures::future::join_all;
use metadata::allocate::ids::BLOCK;
use prost::Message;
use proto::log::RecordChange;
use proto::recovery::request::Kind;
use proto::recovery::{Order, Orders};
use types::reserved::RESERVED_KEY;
use types::{ClusterKind, KeyRange, Peer, RegionDescriptor, RegionEpoch, StoreId};

use super::error::RecoverError;
use super::plan::{Part, Replica};
use super::records;
use super::stores::{Stores, unexpected_response};
use super::survey::Survey;

/// Most regions for which ids are taken at once, and most orders in a request. The orders of a request share their
/// fences.
const BATCH: usize = 256;
/// A request ends with the order that passes this size.
const BATCH_BYTES: usize = 1 << 20;
/// New ids begin so many times the recovery fence's version above the known ones: billions, and further with each
/// recovery fence.
const IDS_PER_VERSION: u64 = 1000;

const CURSORS_STAY: &str = "warning: the coordinator keeps its safe point, so watches do not notice the lost writes: begin each \
    watch and each log backup anew";

/// Makes the order for the region that gives ids, and does not send it. So its refusals come before the first change.
pub(super) async fn rehearse(stores: &Stores, survey: &Survey, parts: &[Part]) -> Result<(), RecoverError> {
    let Some(part) = parts.iter().find(|part| part.ranges.iter().any(|range| gives_ids(stores, range))) else {
        return Ok(());
    };
    let store = part.source().store.or(survey.reports.keys().next().copied()).expect("a survey has a survivor");
    first_order(stores, survey, survey.next_version(), part, store).await.map(drop)
}

fn gives_ids(stores: &Stores, range: &KeyRange) -> bool {
    if stores.directory().is_some() { range.is_system() } else { range.contains(&RESERVED_KEY) }
}

pub(super) async fn start_successors(
    stores: &Stores,
    survey: &Survey,
    version: u64,
    mut parts: Vec<Part>,
) -> Result<(), RecoverError> {
    // First: a fenced peer has no data, but it keeps its keys from a hole's successor.
    send(stores, version, survey.recovery_fenced().filter(|replica| replica.reported.is_fenced).map(removal).collect())
        .await?;

    let survivors: Vec<StoreId> = survey.reports.keys().copied().collect();
    // By chance: a store may refuse a hole, because a peer there has not released the keys.
    let spare = survivors[stores.env.executor.seed() as usize % survivors.len()];
    let store_of = |part: &Part| part.source().store.unwrap_or(spare);
    let directory = stores.directory();
    let gives_ids = |range: &KeyRange| gives_ids(stores, range);
    let mut counter =
        survey.served.values().find(|(_, region)| gives_ids(&region.range)).map_or(spare, |(leader, _)| *leader);
    if let Some(at) = parts.iter().position(|part| part.ranges.iter().any(gives_ids)) {
        let part = parts.swap_remove(at);
        counter = store_of(&part);
        if stores.membership.is_some() {
            stores.tell("starting a new coordinator");
        }
        let order = first_order(stores, survey, version, &part, counter).await?;
        send(stores, version, vec![(counter, order)]).await?;
    }
    // Before the first successor with keys: no older cursor may go on over the lost writes (U12).
    give_up_stores(stores).await?;
    if let Some(directory) = directory.as_ref().filter(|_| survey.kind() == ClusterKind::TXN) {
        let has_ended = stores.retry("the coordinator", || directory.end_history()).await?;
        if !has_ended {
            stores.tell(CURSORS_STAY);
        }
    }

    let needed = 2 * parts.iter().map(|part| part.ranges.len()).sum::<usize>();
    let mut ids = Vec::new();
    while ids.len() < needed {
        let count = (needed - ids.len()).min(2 * BATCH) as u32;
        let from_counter = || {
            stores
                .ask(counter, Kind::TakeIds(count / 2))
                .map_ok(|response| response.ids)
                .map_err(|error| error.to_string())
        };
        let taken = match &directory {
            Some(directory) => stores.retry("the coordinator", || directory.allocate_ids(count)).await?,
            None => stores.retry("the first region", from_counter).await?,
        };
        if taken.len() != count as usize {
            return Err(unexpected_response(counter));
        }
        ids.extend(taken);
    }
    ids.sort_unstable();
    stores.tell("starting regions from the best replicas");
    let mut ids = ids.into_iter();
    send(
        stores,
        version,
        parts.iter().map(|part| (store_of(part), order(part, store_of(part), version, &mut ids))).collect(),
    )
    .await
}

/// The order for the system region, or for the first region of a static cluster. Its ids lie above all that the lost
/// one has given.
async fn first_order(
    stores: &Stores,
    survey: &Survey,
    version: u64,
    part: &Part,
    store: StoreId,
) -> Result<Order, RecoverError> {
    // Such a member runs no coordinator, and tells no time.
    if let Some(member) = survey.reports.values().find(|report| report.membership.is_some() && report.unix_ms == 0) {
        let id = member.store_id;
        return Err(RecoverError::Usage(format!(
            "store {id} runs without Config::replicas: open it with that setting"
        )));
    }
    let mut old = Vec::new();
    if let Some(winner) = part.winner.as_ref().filter(|winner| winner.region.is_system()) {
        let read = stores.ask(store, Kind::ReadRecords(winner.region.id.0)).await?.records;
        old = records::decode(read.into_iter().map(|record| (record.key, record.value.unwrap_or_default())))?;
    }
    // By chance, so that two sides that recover without each other get different system regions (U11).
    let offset = if stores.membership.is_some() { stores.env.executor.seed() % BLOCK } else { 0 };
    let margin = version * IDS_PER_VERSION + offset;
    let known = survey.largest_id().max(records::id_bound(&old));
    let first = known.checked_add(margin).filter(|first| *first < u64::MAX / 2);
    let mut ids = first.ok_or_else(|| {
        RecoverError::Usage(format!("no ids are left above {known}: restore a backup into a new cluster"))
    })?..;
    let mut order = order(part, store, version, &mut ids);
    if stores.membership.is_some() {
        let system = order.successors[0].clone().try_into().expect("the order was made from a descriptor");
        let records = records::renew(old, system, ids.start, stores, survey)?;
        order.records = records.into_iter().map(|(key, value)| RecordChange { key, value: Some(value) }).collect();
    } else {
        order.next_id = Some(ids.start);
    }
    Ok(order)
}

fn order(part: &Part, store: StoreId, version: u64, ids: &mut dyn Iterator<Item = u64>) -> Order {
    let mut next = || ids.next().expect("two ids were taken for each range");
    let epoch = RegionEpoch { version, ..RegionEpoch::INITIAL };
    let successor = |range: &KeyRange| {
        (&RegionDescriptor {
            id: next().into(),
            range: range.clone(),
            epoch,
            peers: vec![Peer::voter(next().into(), store)],
        })
            .into()
    };
    Order {
        replica: part.winner.as_ref().map(|winner| winner.reported.clone()),
        successors: part.ranges.iter().map(successor).collect(),
        ..Order::default()
    }
}

/// The order that removes a replica.
pub(super) fn removal(replica: &Replica) -> (StoreId, Order) {
    (replica.store, Order { replica: Some(replica.reported.clone()), ..Order::default() })
}

/// Tells the coordinator, if there is one, that the failed stores have left.
pub(super) async fn give_up_stores(stores: &Stores) -> Result<(), RecoverError> {
    let Some(directory) = stores.directory() else { return Ok(()) };
    for store in &stores.failed {
        stores.retry("the coordinator", || directory.ban(*store)).await?;
    }
    Ok(())
}

/// Sends each order once. All stores work at the same time.
pub(super) async fn send(
    stores: &Stores,
    recovery_fence: u64,
    orders: Vec<(StoreId, Order)>,
) -> Result<(), RecoverError> {
    let mut by_store: BTreeMap<StoreId, Vec<Order>> = BTreeMap::new();
    orders.into_iter().for_each(|(store, order)| by_store.entry(store).or_default().push(order));
    join_all(by_store.into_iter().map(|(store, orders)| send_to(stores, store, recovery_fence, orders)))
        .await
        .into_iter()
        .collect()
}

async fn send_to(
    stores: &Stores,
    store: StoreId,
    recovery_fence: u64,
    mut left: Vec<Order>,
) -> Result<(), RecoverError> {
    while !left.is_empty() {
        let mut orders = Vec::new();
        let mut bytes = 0;
        while let Some(order) = left.pop_if(|_| orders.len() < BATCH && bytes < BATCH_BYTES) {
            bytes += order.encoded_len();
            orders.push(order);
        }
        stores.ask(store, Kind::Orders(Orders { recovery_fence, orders })).await?;
    }
    Ok(())
}
