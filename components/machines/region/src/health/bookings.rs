//! A leader books the space of each write before the write enters the log (D18).
//!
//! The write needs a booking at the leader and at a quorum. While the members with free space are no quorum, every
//! member gets every entry. The write then also needs a booking at each member that keeps up, because a full member
//! that falls behind may never catch up. Any other member protects its own disk: see `entry_space.rs`.

use engine::DiskUsage;
use lease::{LockedAccounts, MemberDisk, Shortage, Turn};
use types::{Growth, Peer, RequestError, planted};

use super::{Health, grows};
use crate::contract::{Proposal, is_quorum};
use crate::core::Core;

/// What becomes of a write that is not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Booking {
    /// The write may enter the log.
    Made,
    /// The write must wait until open bookings have ended.
    Waits,
}

/// One write, and the disks of its region.
struct Demand<'a> {
    core: &'a Core,
    health: &'a Health,
    /// `None` for a peer without a store around it.
    accounts: Option<LockedAccounts<'a>>,
    /// The region's place among those that wait for room.
    turn: &'a mut Turn,
    growth: Growth,
    bytes: u64,
    has_quorum_with_space: bool,
    has_put: bool,
}

impl Health {
    /// Books a write of so many bytes. `is_first` says that no earlier write of the region waits.
    #[inline]
    pub(crate) fn book(
        &self,
        core: &Core,
        proposal: &Proposal,
        bytes: u64,
        is_first: bool,
        turn: &mut Turn,
    ) -> Result<Booking, RequestError> {
        let has_ample_room = || core.accounts().is_none_or(|all| !all.has_shares() && all.book_if_ample(bytes));
        if is_first && !self.is_any_disk_full(core) && has_ample_room() {
            return Ok(Booking::Made);
        }
        self.book_at_members(core, proposal, bytes, is_first, turn)
    }

    #[cold]
    fn book_at_members(
        &self,
        core: &Core,
        proposal: &Proposal,
        bytes: u64,
        is_first: bool,
        turn: &mut Turn,
    ) -> Result<Booking, RequestError> {
        // The coordinator's records are bounded, and no transaction can end without its timestamps (C1).
        if core.descriptor().is_system() || planted!("growth-on-full-disk") {
            return Ok(Booking::Made);
        }
        let has_put = grows(&proposal.command);
        let growth = if has_put { proposal.growth } else { Growth::Ends };
        planted!("frees-when-spent", growth = if growth == Growth::Frees { Growth::Ends } else { growth });
        let mut demand = Demand {
            core,
            health: self,
            has_quorum_with_space: self.has_quorum_with_space(core),
            accounts: core.accounts().map(lease::Accounts::lock),
            turn,
            growth,
            bytes,
            has_put,
        };
        if is_first && demand.fits(|_| false) {
            demand.book();
            Ok(Booking::Made)
        } else if demand.may_fit_later() {
            if is_first {
                demand.wait();
            }
            Ok(Booking::Waits)
        } else {
            Err(demand.refusal())
        }
    }
}

impl Demand<'_> {
    fn members(&self) -> &[Peer] {
        &self.core.descriptor().peers
    }

    fn is_leader(&self, member: &Peer) -> bool {
        member.id == self.core.peer().id
    }

    fn disk_of(&self, member: &Peer) -> MemberDisk {
        if self.is_leader(member) { MemberDisk::Own } else { MemberDisk::Neighbour(member.store_id) }
    }

    /// Why a member's disk does not take the write now.
    fn shortage(&self, member: &Peer) -> Option<Shortage> {
        let usage = self.health.usage_of(self.core, member.id);
        if self.growth == Growth::Grows && usage != DiskUsage::Ample {
            return Some(Shortage::Lasting);
        }
        let checked = self.accounts.as_ref().and_then(|accounts| match self.is_leader(member) {
            true => Some(accounts.check(self.growth, self.bytes)),
            false => accounts.check_at(member.store_id, self.growth, self.bytes),
        });
        match checked {
            Some(Ok(())) => self.must_yield_at(member).then_some(Shortage::Passing),
            Some(Err(shortage)) => Some(shortage),
            // A store of an earlier release tells no room, but its messages say whether its disk is spent.
            None => (self.growth == Growth::Frees && usage == DiskUsage::Spent).then_some(Shortage::Lasting),
        }
    }

    /// Whether the write would take the room of a region that has waited longer.
    fn must_yield_at(&self, member: &Peer) -> bool {
        let displaces =
            |all: &LockedAccounts<'_>| all.displaces_earlier_turn(self.turn, self.disk_of(member), self.bytes);
        self.accounts.as_ref().is_some_and(displaces) && !planted!("regions-take-no-turns")
    }

    /// Whether the leader would send the write's entry to a member.
    fn gets_entry(&self, member: &Peer) -> bool {
        let Self { core, health, .. } = self;
        let is_spared = self.has_put && self.has_quorum_with_space && health.has_full_disk(core, member.id);
        self.is_leader(member)
            || health.is_healthy(core, member.id) && !core.waits_for_snapshot(member.id) && !is_spared
    }

    /// Whether all members that the write needs take it, if some shortages are ignored.
    fn fits(&self, is_ignored: impl Fn(Shortage) -> bool) -> bool {
        let takes = |member: &Peer| self.shortage(member).is_none_or(&is_ignored);
        let must_take = |member: &Peer| {
            let keeps_up = || self.gets_entry(member) && !self.health.lags(self.core, member.id);
            self.is_leader(member) || !self.has_quorum_with_space && keeps_up()
        };
        self.members().iter().all(takes)
            || self.members().iter().all(|member| takes(member) || !must_take(member))
                && is_quorum(self.members(), |_, member| self.gets_entry(member) && takes(member))
    }

    fn may_fit_later(&self) -> bool {
        // A new leader does not know yet on which members it can count.
        let may_take = |member: &Peer| self.shortage(member) != Some(Shortage::Lasting);
        let awaits_members = || {
            !is_quorum(self.members(), |_, member| self.gets_entry(member))
                && may_take(&self.core.peer())
                && is_quorum(self.members(), |_, member| may_take(member))
        };
        self.fits(|shortage| shortage == Shortage::Passing) || awaits_members()
    }

    fn book(&mut self) {
        let Some(mut accounts) = self.accounts.take() else { return };
        accounts.book(self.bytes);
        for member in self.members().iter().filter(|member| self.gets_entry(member)) {
            accounts.book_at(member.store_id, self.bytes);
        }
    }

    fn wait(&mut self) {
        let awaited = self.members().iter().filter(|member| self.shortage(member) == Some(Shortage::Passing));
        let disks = Vec::from_iter(awaited.map(|member| self.disk_of(member)));
        if let Some(accounts) = &mut self.accounts {
            accounts.wait(self.turn, disks, self.growth, self.bytes);
        }
    }

    fn refusal(&self) -> RequestError {
        let Self { core, health, .. } = self;
        if health.should_make_way(core) && health.successor_with_space(core).is_some() {
            // The successor leads soon. Until then no member can take the write.
            return core.try_elsewhere();
        }
        let full = self.members().iter().filter(|member| self.shortage(member) == Some(Shortage::Lasting));
        RequestError::DiskFull { region: core.region(), stores: full.map(|member| member.store_id).collect() }
    }
}
