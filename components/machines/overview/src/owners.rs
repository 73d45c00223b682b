//! Finds keys that two stores lead.
//!
//! The coordinator's regions never overlap. So one of two such leaders makes a claim that the coordinator's regions do
//! not explain. Splits and elections cause such claims for a moment. Only for a claim that lasts does the caller ask
//! the stores for their ranges.

use std::collections::{BTreeMap, BTreeSet};

use types::{KeyRange, StoreId};

use crate::answers::Region;
use crate::poll::{HANGS_MS, PendingFinding, Poll};

/// A store, and a region that it leads.
pub(crate) type Claim = (StoreId, u64);

/// The leaders that are no members of a region of the coordinator, and those of regions with several leaders.
pub(crate) fn unexplained(poll: &Poll) -> Vec<Claim> {
    if poll.pd_error.is_some() || poll.regions.len() < poll.region_count {
        return Vec::new();
    }
    let mut leaders: BTreeMap<u64, Vec<StoreId>> = BTreeMap::new();
    // A store that hangs has not learned of its successors, and serves nothing.
    for (store, vitals) in poll.probes.all_vitals().filter(|(_, vitals)| vitals.hangs_ms < HANGS_MS) {
        for region in vitals.led.iter().filter(|region| poll.has_keys(**region)) {
            leaders.entry(*region).or_default().push(store);
        }
    }
    for region in &poll.regions {
        let is_member = |store: StoreId| region.peers.iter().any(|peer| peer.store_id == store.0);
        if leaders.get(&region.id).is_some_and(|stores| matches!(stores[..], [only] if is_member(only))) {
            leaders.remove(&region.id);
        }
    }
    leaders.into_iter().flat_map(|(region, stores)| stores.into_iter().map(move |store| (store, region))).collect()
}

/// The leaders whose keys overlap, by the stores' own ranges. Each overlap has a claim that has lasted.
pub(crate) fn overlapping(poll: &Poll) -> BTreeSet<Claim> {
    let range = |region: &Region| KeyRange::new(region.start_key.0.clone(), region.end_key.0.clone());
    let mut led: Vec<(Claim, KeyRange, u64)> =
        poll.led.iter().map(|(store, region)| ((*store, region.id), range(region), region.epoch.version)).collect();
    led.sort_by(|(_, one, _), (_, other, _)| one.start.cmp(&other.start));
    let has_lasted = |(store, region): Claim| poll.lasting.contains(&PendingFinding::Claim(store, region));
    let known: BTreeMap<u64, &Region> = poll.regions.iter().map(|region| (region.id, region)).collect();
    // A store with a voter of the newer region has only not applied the split or the merge yet.
    let lags = |(store, region): Claim, version: u64, (_, other): Claim| {
        let newer = known.get(&other).filter(|newer| newer.id != region && newer.epoch.version > version);
        newer.is_some_and(|newer| newer.peers.iter().any(|peer| peer.store_id == store.0 && !peer.is("learner")))
    };
    let mut found = BTreeSet::new();
    for (place, (one, keys, version)) in led.iter().enumerate() {
        for (other, _, other_version) in led[place + 1..].iter().take_while(|(_, later, _)| keys.overlaps(later)) {
            let is_explained = lags(*one, *version, *other) || lags(*other, *other_version, *one);
            if one.0 != other.0 && !is_explained && (has_lasted(*one) || has_lasted(*other)) {
                found.extend([*one, *other]);
            }
        }
    }
    found
}
