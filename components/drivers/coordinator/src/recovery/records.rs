//! The first records of a new system region, from the best replica of the lost one and from the membership lists (U7).

use std::collections::{BTreeMap, BTreeSet};

use metadata::allocate::ids::blocks_behind;
use metadata::contract::safe_point::outlasts_its_time;
use metadata::rebuild::{records_after_loss, timestamp_bound_after_loss};
use metadata::records::first_records::empty_layout;
use metadata::records::record::ClusterRecord;
use metadata::{CoordinatorConfig, FirstRecords, RawRecord, Record, StoreRecord};
use types::{Bounds, ClusterKind, InstanceId, RegionDescriptor, SafePoints, StoreId, StoreState};

use super::error::RecoverError;
use super::stores::Stores;
use super::survey::Survey;
use crate::discovery::MembershipList;

pub(super) fn decode(records: impl Iterator<Item = RawRecord>) -> Result<Vec<Record>, RecoverError> {
    records.map(|(key, value)| Record::decode(&key, &value).map_err(unusable)).collect()
}

pub(super) fn id_bound(records: &[Record]) -> u64 {
    records.iter().find_map(|record| if let Record::IdBound(bound) = record { Some(*bound) } else { None }).unwrap_or(0)
}

/// `old` is empty if no replica has survived. The new coordinator gives no id below `next_id`.
pub(super) fn renew(
    old: Vec<Record>,
    system: RegionDescriptor,
    next_id: u64,
    stores: &Stores,
    survey: &Survey,
) -> Result<Vec<RawRecord>, RecoverError> {
    let id = survey.largest(|report| report.cluster_id).into();
    let unix_ms = survey.unix_ms();
    // Too many replicas cost space, and too few lose data.
    let least = if survey.shows_replicas() { 1 } else { CoordinatorConfig::new(id).replicas };
    let replicas = survey.voters().unwrap_or(0).max(least) as u32;
    let mut cluster = ClusterRecord { id, replicas, created_unix_ms: unix_ms, kind: ClusterKind::Open };
    let mut old_bound_ms = 0;
    let mut safe_points = SafePoints::default();
    let mut members = BTreeMap::new();
    let mut records = Vec::new();
    for record in old {
        match record {
            Record::Cluster(known) => cluster = known,
            Record::TimestampBound(bound) => old_bound_ms = bound,
            Record::SafePoints(known) => safe_points = known,
            Record::Store(store) => drop(members.insert(store.description.id, store)),
            Record::Setting(..)
            | Record::Pause(..)
            | Record::Rule(_)
            | Record::Barrier(..)
            | Record::Level(_)
            | Record::Policy(_) => records.push(record),
            // An evicted store may be the only survivor, and a founding may never get its copies.
            Record::Eviction(_) | Record::Founding => {}
            // A damaged store is banned now, or is a survivor and asks anew.
            Record::Rebuild(_) => {}
            Record::Claim(_)
            | Record::IdBound(_)
            | Record::Layout { .. }
            | Record::LayoutRegion(_)
            | Record::Sealed(_) => {}
        }
    }
    let known_ms = old_bound_ms.max(survey.largest(|report| report.timestamp_bound_ms));
    let bounds =
        Bounds { ids: blocks_behind(next_id, 1), timestamps_ms: timestamp_bound_after_loss(known_ms, unix_ms) };
    if cluster.kind == ClusterKind::Open {
        cluster.kind = survey.kind();
    }
    if cluster.kind != ClusterKind::Raw {
        // The transaction safe point passes them all (T18). Some are records too, and stay as such (W21, K17).
        records.retain_mut(|record| {
            let Record::Barrier(name, barrier) = record else { return true };
            barrier.expires_unix_ms = 0;
            outlasts_its_time(name)
        });
    }
    records.extend(records_after_loss(cluster, bounds, Some(safe_points)));
    records.push(empty_layout());
    records.extend(store_records(members, stores, survey).map(Record::Store));
    let first = FirstRecords::read(system, records.iter().map(Record::raw).collect()).map_err(|cause| {
        RecoverError::Usage(format!("no new coordinator can be made ({cause}): restore a backup into a new cluster"))
    })?;
    Ok(first.records)
}

/// Only the survivors stay (U11). The old records may lack stores, and their addresses may have changed.
fn store_records(
    mut known: BTreeMap<StoreId, StoreRecord>,
    stores: &Stores,
    survey: &Survey,
) -> impl Iterator<Item = StoreRecord> {
    let entries = || stores.membership.iter().flat_map(|membership| &membership.stores);
    for &id in survey.reports.keys().chain(&stores.failed).chain(entries().map(|(id, _)| id)) {
        known.entry(id).or_insert(StoreRecord::unknown(id));
    }
    let banned: BTreeSet<StoreId> = stores.membership.iter().flat_map(MembershipList::banned).collect();
    for (id, record) in &mut known {
        let entry = stores.membership.as_ref().and_then(|membership| membership.stores.get(id));
        let has_left = !record.is_live() || entry.is_some_and(|entry| entry.is_removed);
        record.bootstrapped = true;
        if let Some(report) = survey.reports.get(id) {
            // A store that was leaving is needed now.
            (record.state, record.instance) = (StoreState::Up, Some(InstanceId(report.instance)));
            if let Some(entry) = entry {
                record.description.address.clone_from(&entry.address);
                record.description.status_address.clone_from(&entry.status_address);
            }
        } else if has_left && !stores.failed.contains(id) && !banned.contains(id) {
            record.state = StoreState::Tombstone;
        } else {
            *record = record.clone().banned();
        }
    }
    known.into_values().map(StoreRecord::shrunk)
}

fn unusable(cause: impl std::fmt::Display) -> RecoverError {
    RecoverError::Usage(format!(
        "the coordinator's records cannot be used ({cause}): recover with the release of the stores"
    ))
}
