//! Which replica gets each lost key, and what the key loses (U6). No IO.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use proto::recovery;
use types::{KeyRange, KeySet, PeerId, RegionDescriptor, StoreId};

use super::outcome::{Loss, Source};

/// A peer on a survivor.
#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) store: StoreId,
    pub(super) region: RegionDescriptor,
    /// As its store has reported it.
    pub(super) reported: recovery::Replica,
}

/// The lost keys that one replica has won, or a hole.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) winner: Option<Replica>,
    pub(super) ranges: Vec<KeyRange>,
    pub(super) loss: Loss,
}

impl Part {
    pub(super) fn source(&self) -> Source {
        Source { store: self.winner.as_ref().map(|winner| winner.store), loss: self.loss }
    }
}

/// Gives each lost key to one part. `known` are the descriptors of all replicas, served regions and routes.
pub(super) fn plan(lost: &KeySet, replicas: &[Replica], mut known: Vec<&RegionDescriptor>) -> Vec<Part> {
    let mut replicas: Vec<&Replica> = replicas.iter().filter(|replica| !replica.reported.is_fenced).collect();
    replicas.sort_by_key(|Replica { store, region, reported }| {
        (Reverse((region.epoch.version, !reported.is_quarantined, reported.last_term, reported.last_index)), *store)
    });
    known.sort_by_key(|region| (region.epoch.version, region.epoch.conf_ver));
    let newest: BTreeMap<_, _> = known.iter().map(|region| (region.id, *region)).collect();

    let mut left = lost.clone();
    let mut moved_on = KeySet::default();
    let mut parts = Vec::new();
    for replica in replicas {
        let Replica { region, reported, .. } = replica;
        while let Some(later) = known.pop_if(|later| later.epoch.version > region.epoch.version) {
            moved_on.insert(&later.range);
        }
        let ranges: Vec<KeyRange> = left.within(&region.range).collect();
        if !ranges.is_empty() {
            left.remove(&region.range);
            let is_member = newest.get(&region.id).unwrap_or(&region).peer(PeerId(reported.peer_id)).is_some();
            let is_old =
                !is_member || reported.is_stranded || reported.is_quarantined || moved_on.overlaps(&region.range);
            parts.push(Part {
                winner: Some(replica.clone()),
                ranges,
                loss: if is_old { Loss::Old } else { Loss::Newest },
            });
        }
    }
    parts.extend(left.ranges().map(|hole| Part { winner: None, ranges: vec![hole], loss: Loss::All }));
    parts
}

#[cfg(test)]
mod tests {
    use types::{Peer, RegionEpoch, RegionId};

    use super::*;

    /// A replica on a store, of the region with the id `version` and members on stores 1 to 3.
    fn replica(
        store: u64,
        [start, end]: [&'static str; 2],
        version: u64,
        (last_term, last_index): (u64, u64),
    ) -> Replica {
        let peers = (1..=3).map(|id| Peer::voter(PeerId(id), StoreId(id))).collect();
        let region = RegionDescriptor {
            id: RegionId(version),
            range: KeyRange::new(start, end),
            epoch: RegionEpoch { conf_ver: 1, version },
            peers,
        };
        Replica {
            store: StoreId(store),
            region,
            reported: recovery::Replica { peer_id: store, last_term, last_index, ..Default::default() },
        }
    }

    fn planned(replicas: &[Replica], routes: &[RegionDescriptor]) -> Vec<String> {
        let known = replicas.iter().map(|replica| &replica.region).chain(routes).collect();
        let parts = plan(&KeySet::from_iter([KeyRange::new("A", "E")]), replicas, known);
        parts
            .iter()
            .map(|part| format!("{:?} {} {}", part.ranges, part.source().store.unwrap_or_default(), part.loss))
            .map(|line| line.replace('"', ""))
            .collect()
    }

    #[test]
    fn a_child_wins_against_its_parents_longer_log_and_the_rest_is_a_hole() {
        let replicas = [replica(1, ["", "D"], 1, (9, 900)), replica(2, ["B", "C"], 2, (5, 5))];
        assert_eq!(planned(&replicas, &[]), ["[[B, C)] 2 newest", "[[A, B), [C, D)] 1 old", "[[D, E)] 0 all"]);
    }

    #[test]
    fn within_a_version_the_later_term_wins_then_the_longer_log_then_the_lower_store() {
        for (logs, winner) in [([(6, 90), (7, 20)], 2), ([(7, 20), (7, 21)], 2), ([(7, 20), (7, 20)], 1)] {
            let replicas = [replica(2, ["", ""], 1, logs[1]), replica(1, ["", ""], 1, logs[0])];
            assert_eq!(planned(&replicas, &[]), [format!("[[A, E)] {winner} newest")]);
        }
    }

    #[test]
    fn a_replica_that_differs_comes_last_and_a_fenced_one_never() {
        let mut replicas = [replica(1, ["", ""], 1, (9, 90)), replica(2, ["", ""], 1, (6, 20))];
        replicas[0].reported.is_quarantined = true;
        assert_eq!(planned(&replicas, &[]), ["[[A, E)] 2 newest"]);
        replicas[1].reported.is_fenced = true;
        assert_eq!(planned(&replicas, &[]), ["[[A, E)] 1 old"]);
        assert_eq!(planned(&replicas[1..], &[]), ["[[A, E)] 0 all"]);
    }

    #[test]
    fn a_replica_is_old_if_later_members_lack_it() {
        let replicas = [replica(1, ["", ""], 1, (6, 20))];
        for (removed, loss) in [(0, "old"), (1, "newest")] {
            let mut route = replicas[0].region.clone();
            route.epoch.conf_ver += 1;
            route.peers.remove(removed);
            assert_eq!(planned(&replicas, &[route]), [format!("[[A, E)] 1 {loss}")]);
        }
    }
}
