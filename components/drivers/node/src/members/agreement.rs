//! What the members of a static cluster must agree on (D14).
//!
//! Each member creates the first regions by itself, from its own list of members and split keys. If two members had
//! different lists, one region id would stand for different keys or voters, and acknowledged writes would be lost.
//!
//! A member describes the regions on its disk, not its configuration: the lists count only when the store is created. A
//! region with its first epoch is still as it was created. All regions of a new member are such regions, so new members
//! compare everything. This also needs no record, and so works with the directories of every release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use types::{ClusterId, ClusterKind, RegionDescriptor, RegionEpoch, RegionId, StoreId};
use xxhash_rust::xxh3::Xxh3;

/// Most bytes of [`Setup::ends`]. Members send them to each other again and again.
const MAX_END_BYTES: usize = 64 << 10;

/// What a member was created with, as far as its regions still show that, and the settings that all members should
/// share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setup {
    /// The voters of the first regions; empty when they are not known.
    pub members: BTreeSet<StoreId>,
    /// Where some of the first regions end. An empty key is the end of all keys.
    pub ends: BTreeMap<RegionId, Bytes>,
    /// All split keys, while no region has changed.
    pub split_keys: Option<Digest>,
    /// Members with different timeouts are safe (P3), but lose their leaders without need. `None` when it is not known.
    pub election_timeout: Option<Duration>,
    /// The [digest](types::KeyGroups::digest) of its groups of keys. Members differ while a new rule reaches one after
    /// the other.
    pub groups: u64,
}

/// A list of keys in short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// How many keys the list has.
    pub count: u64,
    /// XXH3 of the keys, each after its length as a big-endian `u64`.
    pub hash: u64,
}

/// What two members disagree on: the value of this member, then that of the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Difference {
    Cluster([ClusterId; 2]),
    Kind([ClusterKind; 2]),
    Members([BTreeSet<StoreId>; 2]),
    /// The first split key that differs.
    SplitKey([Bytes; 2]),
    /// A split key after those that members tell each other. The values are the numbers of keys.
    LateSplitKey([u64; 2]),
}

impl Setup {
    /// The setup of a member with these regions, which are ordered by start key.
    pub(crate) fn of<'a>(regions: impl IntoIterator<Item = &'a RegionDescriptor>, election_timeout: Duration) -> Self {
        let first: Vec<_> = regions.into_iter().filter(|region| region.epoch == RegionEpoch::INITIAL).collect();
        let members = first.iter().take(1).flat_map(|region| &region.peers).map(|peer| peer.store_id).collect();
        let mut bytes = 0;
        let mut ends = BTreeMap::new();
        for region in &first {
            bytes += size_of::<RegionId>() + region.range.end.len();
            if bytes > MAX_END_BYTES {
                break;
            }
            ends.insert(region.id, region.range.end.clone());
        }
        Self { members, ends, split_keys: Digest::of(&first), election_timeout: Some(election_timeout), groups: 0 }
    }

    /// The first difference that both setups show.
    pub(crate) fn difference(&self, other: &Self) -> Option<Difference> {
        if !self.members.is_empty() && !other.members.is_empty() && self.members != other.members {
            return Some(Difference::Members([self.members.clone(), other.members.clone()]));
        }
        // With the same members, the n-th region has the same id everywhere.
        let mut ends = self.ends.iter().filter_map(|(region, own)| Some((own, other.ends.get(region)?)));
        if let Some((own, other)) = ends.find(|(own, other)| own != other) {
            return Some(Difference::SplitKey([own.clone(), other.clone()]));
        }
        let (own, other) = self.split_keys.zip(other.split_keys)?;
        (own != other).then_some(Difference::LateSplitKey([own.count, other.count]))
    }
}

impl Digest {
    /// Of the keys between these regions; `None` unless the regions hold all keys.
    fn of(regions: &[&RegionDescriptor]) -> Option<Self> {
        let (last, before) = regions.split_last()?;
        let is_whole = regions[0].range.start.is_empty()
            && last.range.end.is_empty()
            && regions.windows(2).all(|pair| pair[0].range.end == pair[1].range.start);
        let mut hash = Xxh3::new();
        for key in before.iter().map(|region| &region.range.end) {
            hash.update(&(key.len() as u64).to_be_bytes());
            hash.update(key);
        }
        is_whole.then(|| Self { count: before.len() as u64, hash: hash.digest() })
    }
}

impl Difference {
    /// The setting, and its values at this store and at the other.
    pub(crate) fn describe(&self, [own, other]: [StoreId; 2]) -> String {
        let list = |members: &BTreeSet<StoreId>| format!("{:?}", members.iter().map(|id| id.0).collect::<Vec<_>>());
        let key = |key: &Bytes| match &key[..] {
            [] => "no further key".to_owned(),
            key => format!("\"{}\"", key.escape_ascii()),
        };
        let (setting, [here, there]) = match self {
            Self::Cluster(ids) => ("the cluster id (Config::cluster)", ids.map(|id| id.to_string())),
            Self::Kind(kinds) if kinds.contains(&ClusterKind::TXN) => (setting_of(*kinds), kinds.map(layer_in_words)),
            Self::Kind(kinds) => ("the layer (Config::layer)", kinds.map(layer_in_words)),
            Self::Members(members) => ("the first members (Config::members)", members.each_ref().map(list)),
            Self::SplitKey(keys) => ("the split keys (Config::split_keys)", keys.each_ref().map(key)),
            Self::LateSplitKey(counts) => (
                "the later split keys (Config::split_keys)",
                [format!("{} keys", counts[0]), format!("another list of {} keys", counts[1])],
            ),
        };
        format!("{setting}: store {own} was created with {here}, store {other} with {there}")
    }
}

/// A cluster's kind, as the program of a member knows it.
pub(crate) fn layer_in_words(kind: ClusterKind) -> String {
    match kind {
        _ if kind == ClusterKind::TXN => "transactions".to_owned(),
        ClusterKind::Layer(_) => format!("the layer {kind}"),
        ClusterKind::Raw => "no layer".to_owned(),
        ClusterKind::Open => "an open kind".to_owned(),
    }
}

/// The setting that makes the difference between two kinds.
pub(crate) fn setting_of(kinds: [ClusterKind; 2]) -> &'static str {
    if kinds.contains(&ClusterKind::TXN) { "Config::transactions" } else { "Config::layer" }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use store::layout::static_regions;

    use super::*;

    fn regions(members: &[u64], keys: &[&str]) -> Vec<RegionDescriptor> {
        let members: Vec<_> = members.iter().copied().map(StoreId).collect();
        static_regions(&members, &keys.iter().map(|key| key.to_string().into()).collect::<Vec<_>>()).unwrap()
    }

    fn said(own: &[RegionDescriptor], other: &[RegionDescriptor]) -> Option<String> {
        let [own, other] = [own, other].map(|regions| Setup::of(regions, Duration::ZERO));
        own.difference(&other).map(|difference| difference.describe([StoreId(1), StoreId(2)]))
    }

    #[test]
    fn any_two_layouts_differ_unless_they_are_the_same() {
        let keys: [&[&str]; 7] = [&[], &["h"], &["m"], &["hm"], &["h", "m"], &["h", "t"], &["h", "m", "t"]];
        let members: [&[u64]; 4] = [&[1, 2], &[1, 2, 3], &[3, 2, 1], &[1, 2, 4]];
        let layouts: Vec<_> = members.iter().flat_map(|members| keys.map(|keys| regions(members, keys))).collect();
        for (own, other) in layouts.iter().flat_map(|own| layouts.iter().map(move |other| (own, other))) {
            assert_eq!(said(own, other).is_some(), own != other, "{own:?} and {other:?}");
        }
        let said = said(&regions(&[1, 2], &["h"]), &regions(&[1, 2], &["h", "m\n"])).unwrap();
        assert!(said.ends_with(r#"store 1 was created with no further key, store 2 with "m\n""#), "{said}");
    }

    #[test]
    fn long_lists_of_keys_are_told_in_part_and_compared_whole() {
        let keys: Vec<String> = (0..10_000).map(|number| format!("{number:08}")).collect();
        let mut keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let own = regions(&[1, 2], &keys);
        assert_eq!(Setup::of(&own, Duration::ZERO).ends.len(), MAX_END_BYTES / 16);
        assert_eq!(said(&own, &own), None);
        keys[9_999] = "x";
        let said = said(&own, &regions(&[1, 2], &keys)).unwrap();
        assert!(said.ends_with("store 2 with another list of 10000 keys"), "{said}");
    }

    #[test]
    fn regions_that_have_changed_are_not_compared() {
        let first = regions(&[1, 2], &["h", "m"]);
        for changed in 0..first.len() {
            let mut later = first.clone();
            later[changed].epoch.version += 1;
            later[changed].range.end = "other".into();
            assert_eq!(said(&first, &later), None);
        }
        assert_eq!(said(&first, &[]), None);
    }
}
