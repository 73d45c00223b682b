//! The cover: the ranges that this store leads and serves under a valid leader lease (W6).
//!
//! Invariants:
//! - The end of a member's read lease, range guard or tenure posts a notice before anything follows from that end. So a
//!   member without a notice has not ended, and a look at the cover visits only the notices.
//! - Members with the same backing form a group, and one of their read leases says whether the supports of all hold.
//! - The ranges of the members do not overlap.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use layer::{Cover, CoverChanges};
use region::{Backing, EndListener, ReadLease};
use types::{KeyRange, RegionId, Uptime};

use super::Layers;
use crate::regions::LeaseNotices;

/// The cover of a store. It holds one entry for each region that the store leads.
pub(super) struct LeaseCover {
    layers: Weak<Layers>,
    notices: Arc<LeaseNotices>,
    /// The regions that the next look visits without a notice.
    unseen: BTreeSet<RegionId>,
    members: BTreeMap<RegionId, Arc<ReadLease>>,
    groups: BTreeMap<Backing, Group>,
}

struct Group {
    /// A read lease with the group's backing. It may have ended.
    sample: Arc<ReadLease>,
    /// Whether the supports held at the last look. Only then the ranges are in the cover.
    holds: bool,
    ranges: BTreeMap<RegionId, KeyRange>,
}

impl LeaseCover {
    pub(super) fn new(layers: &Layers) -> Self {
        let notices = Arc::clone(layers.regions.notices());
        // Before the table is read: a read lease is in the table, or brings a notice.
        let mut unseen = notices.take();
        unseen.extend(layers.regions.table().led());
        Self { layers: layers.this.clone(), notices, unseen, members: BTreeMap::new(), groups: BTreeMap::new() }
    }

    fn remove(&mut self, region: RegionId, changes: &mut CoverChanges) {
        let Some(read_lease) = self.members.remove(&region) else { return };
        let backing = read_lease.backing();
        let group = self.groups.get_mut(&backing).expect("each member has a group");
        changes.left.extend(group.ranges.remove(&region).filter(|_| group.holds));
        if group.ranges.is_empty() {
            self.groups.remove(&backing);
        }
    }

    fn check_groups(&mut self, now: Uptime, changes: &mut CoverChanges) {
        for group in self.groups.values_mut() {
            let holds = group.sample.is_supported(now);
            if holds != group.holds {
                group.holds = holds;
                if holds { &mut changes.joined } else { &mut changes.left }.extend(group.ranges.values().cloned());
            }
        }
    }

    fn add(&mut self, layers: &Layers, read_lease: Arc<ReadLease>, now: Uptime, changes: &mut CoverChanges) {
        let region = Arc::clone(&read_lease.range_guard.descriptor);
        let id = region.id;
        let notices = Arc::clone(&self.notices);
        read_lease.listen(&(Arc::new(move || notices.post(id)) as EndListener));
        // After the listener is set: the read lease may have ended before, even before it was published.
        let serves = read_lease.tenure.as_ref().is_some_and(|tenure| !layers.has_ended(tenure));
        if !serves || read_lease.has_ended() || region.is_system() {
            return;
        }
        let begin =
            || Group { sample: Arc::clone(&read_lease), holds: read_lease.is_supported(now), ranges: BTreeMap::new() };
        let group = self.groups.entry(read_lease.backing()).or_insert_with(begin);
        group.ranges.insert(id, region.range.clone());
        changes.joined.extend(group.holds.then(|| region.range.clone()));
        self.members.insert(id, read_lease);
    }
}

impl Cover for LeaseCover {
    fn advance(&mut self) -> CoverChanges {
        let mut changes = CoverChanges::default();
        let Some(layers) = self.layers.upgrade().filter(|layers| layers.env.status.refusal().is_none()) else {
            self.members.clear();
            self.groups.clear();
            changes.left.push(KeyRange::all());
            return changes;
        };
        let now = layers.env.clock.uptime();
        types::planted!("cover-by-wrong-clock", now = Uptime(layers.env.clock.now().0));
        let mut changed = self.notices.take();
        changed.append(&mut self.unseen);
        let newest: Vec<_> = changed.iter().filter_map(|region| layers.regions.table().leased(*region)).collect();
        if !newest.is_empty() {
            // After the look at the table: a member that overlaps one of these read leases has ended before that one
            // began.
            changed.append(&mut self.notices.peek());
        }
        changed.into_iter().for_each(|region| self.remove(region, &mut changes));
        self.check_groups(now, &mut changes);
        newest.iter().for_each(|leased| self.add(&layers, Arc::clone(&leased.read_lease), now, &mut changes));
        changes
    }
}

impl Drop for LeaseCover {
    fn drop(&mut self) {
        self.notices.stop();
    }
}
