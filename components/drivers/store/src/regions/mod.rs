//! What the store knows of its regions outside of their machines: the table, the load of each region, and sums.
//!
//! Invariants:
//! - Only this module changes the table. It tells the observer after each change, without a lock.
//! - A peer is in the table only while it is a member that serves.
//! - A split or a merge changes the table in one step, so a request never finds a key in two regions.

pub(crate) mod effort;
mod ends;
pub mod flow;
mod notices;
mod problem;
mod samples;
mod served;
mod table;
mod totals;

use std::sync::Arc;

use region::{Destroy, MembersEffect, ReadLease, Role, RoleChange};
use slog::warn;
use types::{Instant, RegionDescriptor, RegionId};

use self::flow::Flows;
use self::totals::Totals;
use crate::env::{Env, RegionView, metrics};

pub(crate) use self::notices::LeaseNotices;
pub use self::problem::RegionProblem;
pub(crate) use self::problem::Stopwatch;
pub(crate) use self::served::RequestKind;
pub use self::served::Served;
pub(crate) use self::table::{Leased, RegionTable};
pub(crate) use self::totals::Share;

/// The regions of a store, as other threads than the pollers see them.
pub(crate) struct Regions {
    env: Arc<Env>,
    table: RegionTable,
    flows: Flows,
    totals: Totals,
    notices: Arc<LeaseNotices>,
}

impl Regions {
    pub(crate) fn new(env: &Arc<Env>) -> Self {
        let flows = Flows::new(env.config.region.seed);
        Self {
            env: Arc::clone(env),
            table: RegionTable::default(),
            flows,
            totals: Totals::default(),
            notices: Arc::default(),
        }
    }

    pub(crate) fn table(&self) -> &RegionTable {
        &self.table
    }

    pub(crate) fn flows(&self) -> &Flows {
        &self.flows
    }

    pub(crate) fn totals(&self) -> &Totals {
        &self.totals
    }

    pub(crate) fn notices(&self) -> &Arc<LeaseNotices> {
        &self.notices
    }

    /// Carries out an effect on roles and members. Returns the peer's removal, if its machine has ended for one.
    ///
    /// `campaigning` is the start of the peer's present campaign.
    pub(crate) fn carry_out(&self, effect: MembersEffect, campaigning: &mut Option<Instant>) -> Option<Box<Destroy>> {
        match effect {
            MembersEffect::RoleChanged(change) => self.change_role(&change, campaigning),
            MembersEffect::Changed(descriptor) => self.change_descriptor(descriptor),
            MembersEffect::LeaderMissing(region) => self.env.observer.leader_missing(region),
            MembersEffect::Destroy(destroy) => {
                self.hide(destroy.descriptor.id);
                return Some(Box::new(destroy));
            }
        }
        None
    }

    /// Adds a region that the store has found at its start. The observer is not told.
    pub(crate) fn restore(&self, view: RegionView) {
        self.table.insert(view);
    }

    /// Shows a region whose peer has a new machine.
    pub(crate) fn show(&self, view: &RegionView) {
        self.flows.forget_ends(view.descriptor.id);
        self.table.insert(view.clone());
        self.report_changed(view);
    }

    /// Takes a region out of the table.
    pub(crate) fn hide(&self, region: RegionId) {
        if let Some(view) = self.table.remove(region) {
            self.report_gone(&view);
        }
    }

    /// Shows a parent with its smaller range, and the children.
    pub(crate) fn split(&self, derived: &Arc<RegionDescriptor>, children: impl Iterator<Item = RegionView>) {
        for view in self.table.split(derived, children) {
            if let Some(group) = self.env.groups.get().and_then(|all| all.parted_by(&view.descriptor.range.start)) {
                warn!(self.env.logger, "a split has parted keys that shall stay together: give all members the same \
                    Config::keep_together"; "group" => %group);
            }
            self.report_changed(&view);
        }
    }

    /// Hides the source of a merge, and shows the target with its larger range.
    pub(crate) fn merge(&self, source: RegionId, merged: &Arc<RegionDescriptor>) {
        let (gone, target) = self.table.merge(source, merged);
        // After the table has the larger range: a pass that begins later reads all of it (X6).
        self.flows.forget_ends(merged.id);
        if let Some(view) = gone {
            self.report_gone(&view);
        }
        if let Some(view) = target {
            self.report_changed(&view);
        }
    }

    /// Shows readers a region's newest read lease (V3).
    pub(crate) fn publish(&self, read_lease: Arc<ReadLease>) {
        let region = read_lease.range_guard.descriptor.id;
        self.table.set_leased(region, Leased { read_lease, counters: self.flows.open(region) });
        // After the table has it: the cover takes the read lease from there (W6).
        self.notices.post(region);
    }

    /// Shows a region with new members or a new epoch. A removed peer leaves the table (D9).
    pub(crate) fn change_descriptor(&self, descriptor: Arc<RegionDescriptor>) {
        let id = descriptor.id;
        let Some(peer) = descriptor.peer_on(self.env.ident.store).copied() else {
            self.env.status.removed(id);
            return self.hide(id);
        };
        if let Some(view) = self.table.update(id, |view| (view.descriptor, view.peer) = (descriptor, peer)) {
            self.report_changed(&view);
        }
    }

    fn change_role(&self, change: &RoleChange, campaigning: &mut Option<Instant>) {
        let Some(before) = self.table.get(change.region) else { return };
        metrics::role_changed(&self.env.metrics, &before, change, campaigning, self.env.clock.now());
        let view = self.table.update(change.region, |view| {
            view.role = change.role;
            view.term = change.term;
            view.leader = change.leader;
        });
        if before.role == Role::Leader || change.role == Role::Leader {
            // After the table has the new role: the split checker reads the role there.
            self.flows.open(change.region).announce();
        }
        if let Some(view) = view {
            self.report_changed(&view);
        }
    }

    fn report_changed(&self, view: &RegionView) {
        self.env.observer.region_changed(view);
        self.tell_watchers(view.descriptor.id);
    }

    fn tell_watchers(&self, region: RegionId) {
        self.env.watchers.note(region, || self.table.get(region).is_some());
    }

    fn report_gone(&self, view: &RegionView) {
        let region = view.descriptor.id;
        let metrics = &self.env.metrics;
        self.flows.forget(region);
        metrics.regions.set(self.table.len() as i64);
        metrics.leaders.sub(i64::from(view.role == Role::Leader));
        self.env.observer.region_gone(region);
        self.tell_watchers(region);
    }
}
