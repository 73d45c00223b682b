//! What people can do when replicas do not leave a store.

use types::{Instant, Remedy, StoreId};

use crate::checker::obstacle::Obstacle;
use crate::config::PlacementConfig;
use crate::machine::Placement;
use crate::plan::candidates::Unfit;

impl Obstacle {
    /// The words of [`why`](Self::why) without their advice, for a text that has remedies in its place.
    pub fn finding(self) -> &'static str {
        let why = self.why();
        why.split_once(": ").map_or(why, |(finding, _)| finding)
    }
}

impl Placement {
    /// The remedies for an obstacle that keeps replicas on `store`. The result is never empty.
    pub fn remedies(&self, now: Instant, store: StoreId, obstacle: Obstacle) -> Vec<Remedy> {
        let mut remedies = match obstacle {
            Obstacle::Halted => vec![Remedy::run("config set schedule.halt-scheduling false")],
            Obstacle::Operators if self.config().replica_schedule_limit == 0 => {
                let usual = PlacementConfig::default().replica_schedule_limit;
                vec![Remedy::run(&format!("config set schedule.replica-schedule-limit {usual}"))]
            }
            Obstacle::Quorum | Obstacle::NoSuccessor | Obstacle::NoStore(Unfit::Disconnected) => {
                self.starts_of_others(now, store)
            }
            Obstacle::NoStore(_) if obstacle.needs_people() => vec![self.addition_like(store)],
            _ => vec![self.wait_for_drain(now, store)],
        };
        if remedies.is_empty() {
            remedies.push(Remedy::inspect("docs/alerts.md#repairs-cannot-proceed"));
        }
        remedies
    }

    /// The remedies for a store whose replicas move away: a wait, unless people must act. The result is never empty.
    pub fn drain_remedies(&self, now: Instant, store: StoreId) -> Vec<Remedy> {
        let drain = self.drain(now, store);
        match drain.main_obstacle().filter(|_| drain.is_stalled()) {
            Some(obstacle) => self.remedies(now, store, obstacle),
            None => vec![self.wait_for_drain(now, store)],
        }
    }

    /// A wait for the replicas that leave a store. Each adds one MiB, so the number falls with an empty region too.
    fn wait_for_drain(&self, now: Instant, store: StoreId) -> Remedy {
        let cluster = self.cluster();
        let leaves = |region| cluster.region(region).is_some_and(|region| region.peer_on(store).is_some());
        let moved = self.context(now).controller.copies().moved_bytes(leaves);
        Remedy::wait_for_copied_mib((cluster.counts(store).bytes.saturating_sub(moved) >> 20) + cluster.peers(store))
    }

    /// A start for each store that is not heard of, except for `store`. A damaged store gets none here: its server may
    /// run with shut engines, or as a new store, and its own repair names its steps.
    pub fn starts_of_others(&self, now: Instant, store: StoreId) -> Vec<Remedy> {
        let damaged = &self.context(now).policy.damaged;
        let absent = self.cluster().stores().filter(|other| other.id != store && !other.is_connected(now));
        absent.filter(|other| !damaged.contains(&other.id)).map(|other| Remedy::start(other.id)).collect()
    }

    /// A new server that can take the replicas of `store`. It needs that store's wider locations, such as its zone, and
    /// the labels by which rules choose that store. Its narrowest location, such as its host, is its own.
    pub fn addition_like(&self, store: StoreId) -> Remedy {
        let mut labels = self.cluster().store(store).map(|known| known.labels.clone()).unwrap_or_default();
        let narrowest = self.config().location_labels.iter().skip(1).next_back();
        match narrowest.and_then(|key| labels.remove_entry(key)) {
            Some((key, _)) => Remedy::AddServer { labels, new_label: Some(key) },
            None => Remedy::add_server(labels, &self.config().isolation_level),
        }
    }
}
