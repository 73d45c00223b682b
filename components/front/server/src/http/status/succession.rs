//! Keeps a store from being ready while regions still count on its predecessor.
//!
//! A machine that returns with an empty disk is a new store (C8). The machine looks well, but each region of the old
//! store lacks a replica, and would lose its quorum with the next store that stops. Any other silent store is no
//! predecessor: its own probe fails.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::PdClient;
use coordinator::discovery::Hosted;
use net::host_and_port;
use parking_lot::Mutex;
use proto::metapb::{Store, StoreState};
use tokio::time::sleep;
use types::{KeyRange, PeerRole, StoreId};

/// The pause between two checks.
const PAUSE: Duration = Duration::from_secs(1);

/// The regions of one question to the coordinator.
const PAGE_REGIONS: u32 = 1024;

/// What a store waits for; cheap to clone.
#[derive(Clone)]
pub(crate) struct Succession(Arc<Mutex<Option<String>>>);

impl Succession {
    /// Watches on the current runtime, until no predecessor has a replica. `own` describes the store, and `is_empty`
    /// says that it has started without a region. `seeds` are the addresses of `--join`.
    pub(crate) fn watch(own: Store, is_empty: bool, seeds: Vec<String>, pd: PdClient, hosted: Hosted) -> Self {
        let reason =
            "the store asks the coordinator whether it replaces another store: see `raftyard ctl health` if this lasts";
        let succession = Self(Arc::new(Mutex::new(Some(reason.to_owned()))));
        let successor = Successor { own, is_empty, seeds, first_reports: BTreeMap::new() };
        tokio::spawn(succession.clone().run(successor, pd, hosted));
        succession
    }

    /// Why the store is not ready, with the way out. The words name no key.
    pub(super) fn waits_for(&self) -> Option<String> {
        self.0.lock().clone()
    }

    async fn run(self, mut successor: Successor, pd: PdClient, hosted: Hosted) {
        // A store with data must become ready without the coordinator.
        let mut needs_answer = successor.is_empty;
        loop {
            match needed_predecessor(&mut successor, &pd, &hosted).await {
                Ok(None) => break,
                Ok(Some(predecessor)) => {
                    *self.0.lock() = Some(reason(&predecessor));
                    needs_answer = true;
                }
                Err(Unknown) if needs_answer => {}
                Err(Unknown) => *self.0.lock() = None,
            }
            sleep(PAUSE).await;
        }
        *self.0.lock() = None;
    }
}

/// The coordinator does not answer, or does not know all regions yet.
struct Unknown;

/// A store that may have taken the place of others.
struct Successor {
    own: Store,
    is_empty: bool,
    seeds: Vec<String>,
    /// The time of each store's last report, as of the first check.
    first_reports: BTreeMap<u64, i64>,
}

impl Successor {
    /// The older stores that this one seems to replace, and that have not reported since the first check.
    fn predecessors(&mut self, mut stores: Vec<Store>) -> Vec<Store> {
        // A tombstone has lost its address, so no probe can fail for it.
        stores.retain(|store| store.id < self.own.id && (is_given_up(store) || self.has_place_of(store)));
        stores.retain(|store| {
            store.last_heartbeat <= *self.first_reports.entry(store.id).or_insert(store.last_heartbeat)
        });
        stores
    }

    /// The predecessor for which a region waits. `members` are the stores of its peers, and `voters` those of its
    /// voters.
    fn awaited(&self, predecessors: &[Store], members: &[StoreId], voters: &[StoreId]) -> Option<Store> {
        // With a voter here, the region needs yet another store. That store may start only when this one is ready.
        let is_voter = voters.contains(&StoreId(self.own.id));
        let is_awaited = |store: &&Store| members.contains(&StoreId(store.id)) && !(is_voter && is_given_up(store));
        predecessors.iter().find(is_awaited).cloned()
    }

    /// The same address is a sure sign. The other signs also fit a neighbour, so they count only for a store without
    /// data.
    fn has_place_of(&self, other: &Store) -> bool {
        let own = &self.own;
        let is_on_machine = machines(own).any(|machine| machines(other).any(|others| others == machine));
        let has_seat = self.seeds.contains(&own.address) && !self.seeds.contains(&other.address);
        own.address == other.address || self.is_empty && (is_on_machine || has_seat)
    }
}

fn is_given_up(store: &Store) -> bool {
    store.state() == StoreState::Tombstone
}

/// The names of a store's machine: its label `host`, and the host of its address. All stores of a trial share the
/// loopback address.
fn machines(store: &Store) -> impl Iterator<Item = &str> {
    let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let host = host_and_port(&store.address).map(|(host, _)| host).filter(|host| !is_loopback(host));
    store.labels.iter().filter(|label| label.key == "host").map(|label| label.value.as_str()).chain(host)
}

/// A predecessor that is still a member of a region.
async fn needed_predecessor(
    successor: &mut Successor,
    pd: &PdClient,
    hosted: &Hosted,
) -> Result<Option<Store>, Unknown> {
    // With the tombstones: the copies only begin when a store is given up.
    let predecessors = successor.predecessors(pd.list_stores(false).await.map_err(|_| Unknown)?);
    if predecessors.is_empty() {
        return Ok(None);
    }
    let voters = hosted.status().voters;
    if let Some(voter) = successor.awaited(&predecessors, &voters, &voters) {
        return Ok(Some(voter));
    }
    let mut from = Bytes::new();
    let mut has_gap = false;
    loop {
        let rest = KeyRange::new(from.clone(), Bytes::new());
        for route in pd.scan_regions(&rest, PAGE_REGIONS).await.map_err(|_| Unknown)? {
            let region = route.descriptor;
            let members: Vec<StoreId> = region.peers.iter().map(|peer| peer.store_id).collect();
            let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
            let voters: Vec<StoreId> = voters.map(|peer| peer.store_id).collect();
            if let Some(member) = successor.awaited(&predecessors, &members, &voters) {
                return Ok(Some(member));
            }
            has_gap |= region.range.start > from;
            from = region.range.end;
            if from.is_empty() {
                return if has_gap { Err(Unknown) } else { Ok(None) };
            }
        }
        if from <= rest.start {
            return Err(Unknown);
        }
    }
}

fn reason(predecessor: &Store) -> String {
    let id = predecessor.id;
    let way_out = if predecessor.state() == StoreState::Up {
        format!(
            "start that store with its data, or give it up with `raftyard ctl store remove {id} --lost` if its disk is lost"
        )
    } else {
        format!("wait for the copies; `raftyard ctl store {id}` shows what they wait for")
    };
    format!("the store seems to replace store {id}, whose replicas are missing, so stop no other store: {way_out}")
}

#[cfg(test)]
mod tests {
    use proto::metapb::StoreLabel;

    use super::*;

    fn store(id: u64, address: &str, host: &str) -> Store {
        let labels = (!host.is_empty()).then(|| StoreLabel { key: "host".to_owned(), value: host.to_owned() });
        Store { id, address: address.to_owned(), labels: labels.into_iter().collect(), ..Store::default() }
    }

    fn successor(own: Store, is_empty: bool, seeds: &[&str]) -> Successor {
        let seeds = seeds.iter().map(|seed| (*seed).to_owned()).collect();
        Successor { own, is_empty, seeds, first_reports: BTreeMap::new() }
    }

    #[test]
    fn a_predecessor_is_known_by_its_address_its_machine_or_its_place_among_the_seeds() {
        let old = || vec![store(1, "a:1", "x"), store(2, "b:1", ""), store(3, "127.0.0.1:1", "")];
        let seeds = ["a:1", "b:1", "127.0.0.1:1"];
        for (own, seeds, when_empty, with_data) in [
            (store(9, "b:1", ""), seeds, &[2][..], &[2][..]),
            (store(9, "b:2", ""), seeds, &[2], &[]),
            (store(9, "d:1", "x"), seeds, &[1], &[]),
            (store(9, "d:1", ""), ["a:1", "d:1", "127.0.0.1:1"], &[2], &[]),
            (store(9, "d:1", "y"), seeds, &[], &[]),
            (store(9, "127.0.0.1:2", ""), seeds, &[], &[]),
            (store(1, "b:1", ""), seeds, &[], &[]),
        ] {
            for (is_empty, expected) in [(true, when_empty), (false, with_data)] {
                let found = successor(own.clone(), is_empty, &seeds).predecessors(old());
                assert_eq!(found.iter().map(|store| store.id).collect::<Vec<_>>(), expected, "{own:?} {is_empty}");
            }
        }
    }

    #[test]
    fn a_store_that_was_given_up_counts_until_this_store_has_a_voter() {
        let lost = Store { id: 3, state: StoreState::Tombstone.into(), ..Store::default() };
        let mut successor = successor(store(9, "a:1", ""), false, &[]);
        let found = successor.predecessors(vec![lost, store(4, "a:1", "")]);
        let awaited = |members: [u64; 3], voters: usize| {
            let members = members.map(StoreId);
            successor.awaited(&found, &members, &members[..voters]).map(|store| store.id)
        };
        assert_eq!([awaited([1, 2, 3], 3), awaited([1, 3, 9], 2), awaited([1, 3, 9], 3)], [Some(3), Some(3), None]);
        assert_eq!([awaited([1, 4, 9], 3), awaited([1, 2, 9], 3)], [Some(4), None]);
    }

    #[test]
    fn a_store_that_reports_is_no_predecessor() {
        let mut successor = successor(store(9, "a:2", ""), true, &[]);
        let mut count =
            |last_heartbeat| successor.predecessors(vec![Store { last_heartbeat, ..store(1, "a:1", "") }]).len();
        // A new leader of the coordinator has heard no store yet.
        assert_eq!([5, 5, 0, 6].map(&mut count), [1, 1, 1, 0]);
    }
}
