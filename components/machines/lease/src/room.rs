//! The account of disk space: work books its space before it uses any, at each store that must give it (D18).
//!
//! For example, a delete of 1 MB frees nothing at first. Its entry goes into the log, its tombstones go into a table,
//! and compactions write both again. So it books 8 MB of the store's *room*, until a flush of the state engine has
//! ended the booking. A second delete that does not fit beside the first one waits for that flush.
//!
//! A leader also books at the other members. A store whose room is short tells each neighbour a share of it, in every
//! liveness heartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use types::{Growth, StoreId, planted};

use crate::turns::{MemberDisk, Turn, Turns, WaitingWrite};

/// The bytes that one byte of an entry books. Each engine writes it to a table and compacts that table, and the old
/// files stay until the new ones are complete.
pub const BOOKED_PER_BYTE: u64 = 8;

/// How many bytes of a disk may be booked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// What all bookings together may take, if the newest one is not marked [`Growth::Ends`].
    pub for_writes: u64,
    /// The same if it is. This includes the last part of the reserve.
    pub for_ends: u64,
    /// While less than this is booked, the account is *idle*: a wait would not bring more room.
    pub idle_below: u64,
    /// The largest booking that an idle account takes beyond its room. [`Growth::Ends`] has no such limit.
    pub largest: u64,
    /// Whether the disk counts as full.
    pub is_full: bool,
}

/// Why a write gets no booking now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// Open bookings must end first.
    Passing,
    /// The write does not fit an idle account either.
    Lasting,
}

impl Room {
    /// The room of a disk without an end, or without a reserve.
    pub const ENDLESS: Self =
        Self { for_writes: u64::MAX, for_ends: u64::MAX, idle_below: u64::MAX, largest: u64::MAX, is_full: false };

    /// Whether a write fits beside the open bookings.
    fn fits(&self, booked: u64, growth: Growth, bytes: u64) -> bool {
        let room = if growth == Growth::Ends { self.for_ends } else { self.for_writes };
        booked.saturating_add(cost_of(bytes)) <= room
    }

    fn check(&self, booked: u64, growth: Growth, bytes: u64) -> Result<(), Shortage> {
        let booked = if planted!("no-sum-of-bookings") { 0 } else { booked };
        let growth = if planted!("frees-take-last-eighth") { Growth::Ends } else { growth };
        if self.fits(booked, growth, bytes) {
            Ok(())
        } else if booked >= self.idle_below {
            Err(Shortage::Passing)
        } else if growth == Growth::Ends || cost_of(bytes) <= self.largest {
            Ok(())
        } else {
            Err(Shortage::Lasting)
        }
    }

    /// One of so many equal parts of what is not booked.
    fn share(&self, booked: u64, parts: u64) -> Self {
        let part = |bytes: u64| bytes.saturating_sub(booked).div_ceil(parts);
        Self {
            for_writes: part(self.for_writes),
            for_ends: part(self.for_ends),
            idle_below: part(self.idle_below),
            ..*self
        }
    }
}

const fn cost_of(bytes: u64) -> u64 {
    bytes.saturating_mul(BOOKED_PER_BYTE)
}

/// A store's own account, and its shares of the rooms of its neighbours. All regions of the store share the object.
#[derive(Debug)]
pub struct Accounts {
    /// What the open bookings of writes take on the own disk.
    booked: AtomicU64,
    /// While less than this is booked, no write can wait for the own disk, here or at a neighbour. Writes then take no
    /// lock.
    ample_below: AtomicU64,
    has_shares: AtomicBool,
    /// Whether work has waited for open bookings since the store asked last.
    has_waited: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The own room at the last measurement, without any booking.
    measured: Room,
    /// What the open bookings of files take.
    files: u64,
    largest_entry_bytes: u64,
    neighbours: u64,
    /// The share that each neighbour has told last, and what was booked there since.
    shares: BTreeMap<StoreId, (Room, u64)>,
    turns: Turns,
}

impl State {
    /// The own room that the files leave to the writes. Files do not end an idle time: they may last for long.
    fn room(&self) -> Room {
        let Room { for_writes, for_ends, .. } = self.measured;
        let [for_writes, for_ends] = [for_writes, for_ends].map(|bytes| bytes.saturating_sub(self.files));
        Room { for_writes, for_ends, ..self.measured }
    }

    /// Each neighbour gets one part of the room. One more part is left for the store's own leaders.
    fn parts(&self) -> u64 {
        self.neighbours + 1
    }
}

impl Default for Accounts {
    fn default() -> Self {
        let state = State {
            measured: Room::ENDLESS,
            files: 0,
            largest_entry_bytes: 0,
            neighbours: 0,
            shares: BTreeMap::new(),
            turns: Turns::default(),
        };
        Self {
            booked: AtomicU64::new(0),
            ample_below: AtomicU64::new(u64::MAX),
            has_shares: AtomicBool::new(false),
            has_waited: AtomicBool::new(false),
            state: Mutex::new(state),
        }
    }
}

impl Accounts {
    /// Takes a new measurement of the own disk.
    pub fn set_room(&self, room: Room, largest_entry_bytes: u64) {
        self.change(|state| (state.measured, state.largest_entry_bytes) = (room, largest_entry_bytes));
    }

    /// What the next heartbeats tell each store with which this one shares a region. `None` while they need not book
    /// here. The shares of all other stores are forgotten.
    pub fn share_among(&self, neighbours: &BTreeSet<StoreId>) -> Option<Room> {
        let (room, parts) = self.change(|state| {
            state.neighbours = neighbours.len() as u64;
            state.shares.retain(|store, _| neighbours.contains(store));
            (state.room(), state.parts())
        });
        (self.is_short() || room.is_full).then(|| room.share(self.booked.load(Ordering::Relaxed), parts))
    }

    /// Takes the share from a neighbour's heartbeat. The neighbour has counted the entries that it has got.
    pub fn set_share(&self, store: StoreId, share: Option<Room>) {
        match share {
            Some(share) => self.change(|state| _ = state.shares.insert(store, (share, 0))),
            None if self.has_shares.load(Ordering::Relaxed) => self.change(|state| _ = state.shares.remove(&store)),
            None => {}
        }
    }

    /// Whether a neighbour has told that its disk is full.
    pub fn is_full_at(&self, store: StoreId) -> bool {
        self.state.lock().shares.get(&store).is_some_and(|(share, _)| share.is_full)
    }

    /// Whether a neighbour has told a share of its room.
    #[inline]
    pub fn has_shares(&self) -> bool {
        self.has_shares.load(Ordering::Relaxed)
    }

    /// Whether a large write may have to wait for room, on the own disk or at a neighbour.
    pub fn may_delay_writes(&self) -> bool {
        self.is_short() || self.has_shares()
    }

    /// Books entries on the own disk if its room is ample. Otherwise the caller must [`lock`](Self::lock) the accounts.
    #[inline]
    pub fn book_if_ample(&self, bytes: u64) -> bool {
        let cost = cost_of(bytes);
        let is_ample = self.booked.load(Ordering::Relaxed) + cost < self.ample_below.load(Ordering::Relaxed);
        if is_ample {
            self.booked.fetch_add(cost, Ordering::Relaxed);
        }
        is_ample
    }

    /// Keeps other writers out between a check and its booking.
    pub fn lock(&self) -> LockedAccounts<'_> {
        LockedAccounts { accounts: self, state: self.state.lock() }
    }

    /// Books the space of a file on the own disk, such as a snapshot or the output of a compaction. `None` if it does
    /// not fit now.
    pub fn book_file(self: &Arc<Self>, bytes: u64) -> Option<FileBooking> {
        let fits = self.change(|state| {
            let fits = bytes <= state.room().for_ends.saturating_sub(self.booked.load(Ordering::Relaxed));
            state.files += if fits { bytes } else { 0 };
            fits
        });
        self.has_waited.fetch_or(!fits, Ordering::Relaxed);
        fits.then(|| FileBooking { accounts: Arc::clone(self), bytes })
    }

    /// What files could take on the own disk if nothing were booked.
    pub fn room_for_files(&self) -> u64 {
        self.state.lock().measured.for_ends
    }

    /// The bytes of the entries whose bookings are open.
    pub fn open_bytes(&self) -> u64 {
        self.booked.load(Ordering::Relaxed) / BOOKED_PER_BYTE
    }

    /// Ends the bookings of so many bytes of entries.
    pub fn end_bookings(&self, bytes: u64) {
        let booked = self.booked.fetch_sub(cost_of(bytes), Ordering::Relaxed);
        assert!(booked >= cost_of(bytes), "bookings for {bytes} bytes end, and only {booked} bytes are booked");
    }

    /// Whether the open bookings hold work up, or may do so at a neighbour. The store must then flush.
    pub fn take_pressure(&self) -> bool {
        let is_idle = self.booked.load(Ordering::Relaxed) < self.state.lock().measured.idle_below;
        self.has_waited.swap(false, Ordering::Relaxed) || self.is_short() && !is_idle
    }

    fn is_short(&self) -> bool {
        self.booked.load(Ordering::Relaxed) >= self.ample_below.load(Ordering::Relaxed)
    }

    /// Changes the state, and then the copies of it that are read without the lock.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut *self.state.lock();
        let result = change(state);
        let for_largest_entries = cost_of(state.largest_entry_bytes).saturating_mul(state.parts());
        self.ample_below.store(state.room().for_writes.saturating_sub(for_largest_entries), Ordering::Relaxed);
        self.has_shares.store(!state.shares.is_empty(), Ordering::Relaxed);
        result
    }
}

/// The accounts, while one region checks and books.
pub struct LockedAccounts<'a> {
    accounts: &'a Accounts,
    state: MutexGuard<'a, State>,
}

impl LockedAccounts<'_> {
    /// Checks that the own disk takes a write now.
    ///
    /// # Errors
    /// Why it does not.
    pub fn check(&self, growth: Growth, bytes: u64) -> Result<(), Shortage> {
        let checked = self.state.room().check(self.accounts.booked.load(Ordering::Relaxed), growth, bytes);
        self.accounts.has_waited.fetch_or(checked == Err(Shortage::Passing), Ordering::Relaxed);
        checked
    }

    /// The same for a neighbour's disk. `None` if the neighbour tells no share.
    pub fn check_at(&self, store: StoreId, growth: Growth, bytes: u64) -> Option<Result<(), Shortage>> {
        let share = self.state.shares.get(&store).filter(|_| !planted!("only-leader-books"));
        share.map(|(share, booked)| share.check(*booked, growth, bytes))
    }

    /// Whether a booking of so many bytes would take the room that an earlier turn could have at a disk now. A write
    /// may overtake if the room holds both, and also while the earlier one must wait for a flush anyway.
    pub fn displaces_earlier_turn(&self, turn: &Turn, disk: MemberDisk, bytes: u64) -> bool {
        let account = || match disk {
            MemberDisk::Own => Some((self.state.room(), self.accounts.booked.load(Ordering::Relaxed))),
            MemberDisk::Neighbour(store) => self.state.shares.get(&store).copied(),
        };
        let Some(first) = self.state.turns.first_before(turn, disk) else { return false };
        account().is_some_and(|(room, booked)| {
            let passes_beside = |booked| room.check(booked, first.growth, first.bytes).is_ok();
            passes_beside(booked) && !passes_beside(booked + cost_of(bytes))
        })
    }

    /// Notes the disks for which the first write of a region waits.
    pub fn wait(&mut self, turn: &mut Turn, disks: impl IntoIterator<Item = MemberDisk>, growth: Growth, bytes: u64) {
        self.state.turns.wait(turn, disks, WaitingWrite { growth, bytes });
    }

    /// Whether entries fit the own room, without the exception for an idle account.
    pub fn has_left(&self, growth: Growth, bytes: u64) -> bool {
        self.state.room().fits(self.accounts.booked.load(Ordering::Relaxed), growth, bytes)
    }

    /// Books a write on the own disk.
    pub fn book(&mut self, bytes: u64) {
        self.accounts.booked.fetch_add(cost_of(bytes), Ordering::Relaxed);
    }

    /// Books a write on a neighbour's disk, until the neighbour's next heartbeat.
    pub fn book_at(&mut self, store: StoreId, bytes: u64) {
        if let Some((_, booked)) = self.state.shares.get_mut(&store) {
            *booked += cost_of(bytes);
        }
    }
}

/// The space of a file that is being written. Dropping the value ends the booking.
#[derive(Debug)]
pub struct FileBooking {
    accounts: Arc<Accounts>,
    bytes: u64,
}

impl Drop for FileBooking {
    fn drop(&mut self) {
        self.accounts.change(|state| state.files -= self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEIGHBOUR: StoreId = StoreId(2);
    const ROOM: Room = Room { for_writes: 800, for_ends: 960, idle_below: 16, largest: 1_200, is_full: true };

    fn accounts(room: Room) -> Arc<Accounts> {
        let accounts = Arc::new(Accounts::default());
        accounts.set_room(room, 100);
        accounts
    }

    fn book(accounts: &Accounts, growth: Growth, bytes: u64) -> Result<(), Shortage> {
        let mut locked = accounts.lock();
        locked.check(growth, bytes).map(|()| locked.book(bytes))
    }

    #[test]
    fn bookings_add_up_and_only_ends_take_the_last_part() {
        let accounts = accounts(ROOM);
        assert_eq!(
            [60, 60, 40].map(|bytes| book(&accounts, Growth::Frees, bytes)),
            [Ok(()), Err(Shortage::Passing), Ok(())]
        );
        assert_eq!([20, 1].map(|bytes| book(&accounts, Growth::Ends, bytes)), [Ok(()), Err(Shortage::Passing)]);
        assert!(accounts.take_pressure());
        accounts.end_bookings(accounts.open_bytes());
        assert!(!accounts.take_pressure());
        assert_eq!(book(&accounts, Growth::Frees, 60), Ok(()));
    }

    #[test]
    fn an_idle_account_takes_one_write_beyond_its_room() {
        let accounts = accounts(Room { for_writes: 0, for_ends: 0, ..ROOM });
        assert!(!accounts.lock().has_left(Growth::Ends, 1));
        assert_eq!(book(&accounts, Growth::Frees, 151), Err(Shortage::Lasting));
        assert_eq!([150, 1].map(|bytes| book(&accounts, Growth::Frees, bytes)), [Ok(()), Err(Shortage::Passing)]);
        accounts.end_bookings(150);
        assert_eq!(book(&accounts, Growth::Ends, 1_000), Ok(()), "an end is never refused");
    }

    #[test]
    fn no_write_takes_the_room_of_a_region_that_has_waited_longer() {
        let accounts = accounts(ROOM);
        let [mut first, mut second, newcomer] = [(); 3].map(|()| Turn::default());
        let displaces = |turn: &Turn, bytes| accounts.lock().displaces_earlier_turn(turn, MemberDisk::Own, bytes);
        accounts.lock().book(100);
        accounts.lock().wait(&mut first, [MemberDisk::Own], Growth::Frees, 60);
        accounts.lock().wait(&mut second, [MemberDisk::Own], Growth::Ends, 100);
        assert!(!displaces(&newcomer, 20), "the first region waits for a flush anyway");

        accounts.end_bookings(100);
        accounts.lock().wait(&mut first, [MemberDisk::Own], Growth::Frees, 60);
        assert!(!displaces(&first, 60) && displaces(&second, 100));
        assert!(!displaces(&newcomer, 40) && displaces(&newcomer, 41));

        accounts.lock().wait(&mut first, [MemberDisk::Neighbour(NEIGHBOUR)], Growth::Frees, 60);
        assert!(!displaces(&second, 100), "the first region now waits for another disk");
        assert!(displaces(&newcomer, 21));
        drop(second);
        assert!(!displaces(&newcomer, 100));
    }

    #[test]
    fn a_store_tells_shares_only_while_a_write_could_wait() {
        let accounts = accounts(Room { for_writes: 3_000, for_ends: 3_300, is_full: false, ..ROOM });
        assert_eq!(accounts.share_among(&[NEIGHBOUR, StoreId(3)].into()), None);
        assert!(accounts.book_if_ample(70) && !accounts.book_if_ample(5));
        assert_eq!(book(&accounts, Growth::Grows, 5), Ok(()));
        let share = Room { for_writes: 800, for_ends: 900, idle_below: 0, largest: 1_200, is_full: false };
        assert_eq!(accounts.share_among(&[NEIGHBOUR, StoreId(3)].into()), Some(share));
        assert!(accounts.take_pressure(), "a neighbour may wait");
    }

    #[test]
    fn a_booking_at_a_neighbour_lasts_until_its_next_heartbeat() {
        let accounts = Accounts::default();
        let check = || accounts.lock().check_at(NEIGHBOUR, Growth::Frees, 60);
        assert_eq!(check(), None);
        accounts.set_share(NEIGHBOUR, Some(ROOM));
        accounts.lock().book_at(NEIGHBOUR, 60);
        assert_eq!(check(), Some(Err(Shortage::Passing)));
        accounts.set_share(NEIGHBOUR, Some(ROOM));
        assert!(check() == Some(Ok(())) && accounts.is_full_at(NEIGHBOUR));
        accounts.set_share(NEIGHBOUR, None);
        assert!(check().is_none() && !accounts.has_shares());
        accounts.set_share(NEIGHBOUR, Some(ROOM));
        accounts.share_among(&BTreeSet::new());
        assert!(!accounts.has_shares(), "the stores share no region any more");
    }

    #[test]
    fn a_file_takes_room_until_its_booking_is_dropped() {
        let accounts = accounts(ROOM);
        let file = accounts.book_file(600);
        assert!(file.is_some() && accounts.book_file(600).is_none());
        assert_eq!([20, 20].map(|bytes| book(&accounts, Growth::Frees, bytes)), [Ok(()), Err(Shortage::Passing)]);
        drop(file);
        assert!(accounts.book_file(801).is_none() && accounts.book_file(800).is_some());
    }
}
