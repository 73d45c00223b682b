//! The steps after all keys are served (U9).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use proto::recovery::request::Kind;
use proto::recovery::{Member, Members, Order, Replica};
use types::{PeerRole, RegionDescriptor, RegionId, StoreId};

use super::error::RecoverError;
use super::stores::Stores;
use super::successors::{removal, send};
use super::survey::Survey;

/// Most changes of members at a time. Each new voter needs a snapshot.
const PARALLEL_CHANGES: usize = 8;
/// Most members in one question.
const BATCH: usize = 1 << 16;

/// The served regions, each with the store of its leader.
type Served<'a> = BTreeMap<RegionId, &'a (StoreId, RegionDescriptor)>;

/// Takes the next step. False if none is left. `newcomers` are those of the survey before this one.
pub(super) async fn clean_up(stores: &Stores, survey: &Survey, newcomers: &[Member]) -> Result<bool, RecoverError> {
    let served: Served<'_> = survey.served.iter().map(|((id, _), served)| (*id, served)).collect();
    // The region of an earlier newcomer would be among the served ones, if it still had keys.
    let orphans = survey.reports.values().flat_map(|report| &report.newcomers);
    let orphans = orphans.filter(|peer| !served.contains_key(&peer.region_id.into()) && newcomers.contains(peer));
    let orders: Vec<_> = survey.recovery_fenced().map(removal).chain(orphans.map(dismissal)).collect();
    if !orders.is_empty() {
        stores.tell("removing the old replicas");
        return send(stores, survey.recovery_fences.newest(), orders).await.map(|()| true);
    }
    let mut changes = gone_members(stores, &served).await?;
    if changes.is_empty() && stores.directory().is_none() {
        changes = missing_voters(survey, &served);
    }
    let mut has_changed = false;
    let mut failure = None;
    for batch in changes.chunks(PARALLEL_CHANGES) {
        stores.tell("giving the regions their members");
        for answer in join_all(batch.iter().map(|(leader, change)| stores.ask(*leader, change.clone()))).await {
            has_changed |= answer.is_ok();
            failure = failure.or(answer.err());
        }
    }
    failure.filter(|_| !has_changed).map_or(Ok(has_changed), Err)
}

fn dismissal(peer: &Member) -> (StoreId, Order) {
    let region = Some((&RegionDescriptor { id: peer.region_id.into(), ..RegionDescriptor::default() }).into());
    (
        peer.store_id.into(),
        Order { replica: Some(Replica { region, peer_id: peer.peer_id, ..Replica::default() }), ..Order::default() },
    )
}

/// A lagging member of a served region was recovery-fenced if it had lost keys too. Its region would wait long for it.
async fn gone_members(stores: &Stores, served: &Served<'_>) -> Result<Vec<(StoreId, Kind)>, RecoverError> {
    let mut changes = Vec::new();
    for store in stores.survivors().collect::<Vec<_>>() {
        let member = |region: &RegionDescriptor| {
            Some(Member { region_id: region.id.0, peer_id: region.peer_on(store)?.id.0, store_id: store.0 })
        };
        let members: Vec<Member> = served.values().filter_map(|(_, region)| member(region)).collect();
        for batch in members.chunks(BATCH) {
            let gone =
                BTreeSet::from_iter(stores.ask(store, Kind::FindGone(Members { members: batch.to_vec() })).await?.ids);
            let gone = batch.iter().filter(|member| gone.contains(&member.peer_id));
            changes.extend(gone.map(|member| (served[&member.region_id.into()].0, Kind::RemoveMember(*member))));
        }
    }
    Ok(changes)
}

/// In a static cluster each member has each region. The first region comes first, because a leader takes ids from its
/// own replica.
fn missing_voters(survey: &Survey, served: &Served<'_>) -> Vec<(StoreId, Kind)> {
    let change = |(leader, region): &(StoreId, RegionDescriptor)| {
        let store = survey
            .reports
            .keys()
            .find(|store| region.peer_on(**store).is_none_or(|peer| peer.role != PeerRole::Voter))?;
        Some((*leader, Kind::AddVoter(Member { region_id: region.id.0, peer_id: 0, store_id: store.0 })))
    };
    let regions = || served.values().copied();
    let first = regions().filter(|(_, region)| region.range.start.is_empty()).find_map(change);
    first.map_or_else(|| regions().filter_map(change).collect(), |first| vec![first])
}
