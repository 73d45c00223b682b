//! The keys and values that store leases (as in etcd), and the distributed locks that are built on them (X9).
//! `docs/internals/format.md` has their bytes.
//!
//! All records are ordinary transactional keys below one prefix:
//!
//! | key | name | content |
//! |---|---|---|
//! | `l/id` | | The key exists while the lease lives. |
//! | `r/id` | TTL record, or `countdown` | The time to live (TTL), and the remaining time. |
//! | `k/id/key` | entry | One key of the lease. All entries of a lease are its *list*. |
//! | `o/key` | ownership record | The lease of a key, and the hash of the key's value. |
//! | `q/name/id` | place | One contender in the queue of a lock. |
//!
//! With RBAC, applications keep their leases below separate prefixes. Each such prefix is a *space*. The *reaper* is
//! the task that revokes expired leases. `put_for` is the put with a TTL: it lets keys that end at about the same time
//! use one *shared lease*.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use parking_lot::Mutex;
use rights::{SPACES, named_space_of};
use types::{Instant, KeyRange, Timestamp, etcd_keys, planted};
use xxhash_rust::xxh3::xxh3_128;

/// The shortest time to live of a lease.
pub const MIN_LEASE_TTL: Duration = Duration::from_secs(1);
/// The longest time to live of a lease: about 285 years, as in etcd.
pub const MAX_LEASE_TTL: Duration = Duration::from_secs(9_000_000_000);
/// The most leases below one prefix. The bound exists because a reaper keeps all of them in its memory.
pub const MAX_LEASES: usize = 1_000_000;
/// The most shared leases that a process remembers for later calls of `put_for`.
const MAX_SHARED_LEASES: usize = 256;
/// No further transaction joins a shared lease that has this number of keys, so that its revoke is short.
const MAX_SHARED_KEYS: usize = 1000;
/// The format version, which is the first byte of each value that has fields.
const VERSION: u8 = 1;

/// The name of a lease in the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Builds the keys of the records below one prefix, and holds what this process knows of those leases.
#[doc(hidden)]
pub struct Records {
    prefix: Bytes,
    /// How many leases exist, as the reapers last reported. This process has the number from its own reaper, or from a
    /// server.
    pub counted: AtomicUsize,
    /// Grants are refused when `counted` has reached this number. Tests lower it.
    pub limit: AtomicUsize,
    /// The shared leases that this process has granted and committed, the newest first.
    shared: Mutex<VecDeque<SharedLease>>,
}

impl Records {
    pub fn new(prefix: Bytes) -> Self {
        Self { prefix, counted: AtomicUsize::new(0), limit: MAX_LEASES.into(), shared: Mutex::default() }
    }

    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    pub fn is_record(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix)
    }

    /// Returns the prefix of the space in which `key` lies: this prefix, or that of another space (J14). Returns `None`
    /// for a key outside of all spaces.
    pub fn space_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        if self.is_record(key) { Some(&key[..self.prefix.len()]) } else { named_space_of(key) }
    }

    /// Returns the key range in which the other spaces lie.
    pub fn all_spaces() -> KeyRange {
        KeyRange::prefix(SPACES)
    }

    /// Like [`space_of`](Self::space_of), but returns `None` unless `key` is a TTL record.
    pub fn space_of_countdown<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        self.space_of(key).filter(|space| key[space.len()..].starts_with(b"r/"))
    }

    /// Like `space_of`, but returns `None` unless `key` is an ownership record.
    pub fn space_of_ownership<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        self.space_of(key).filter(|space| key[space.len()..].starts_with(b"o/"))
    }

    /// Returns whether a pair is an entry, of any space, whose value names the transaction that has put its key (X14).
    pub fn names_writer(&self, key: &[u8], value: &[u8]) -> bool {
        self.space_of(key).is_some_and(|space| key[space.len()..].starts_with(b"k/")) && Writer::decode(value).is_some()
    }

    fn key(&self, parts: &[&[u8]]) -> Bytes {
        [&self.prefix[..], &parts.concat()].concat().into()
    }

    /// Returns the key `l/id`, which exists while the lease lives. Only the grant and the revoke write it.
    pub fn living(&self, id: LeaseId) -> Bytes {
        self.key(&[b"l/", &id.0.to_be_bytes()])
    }

    pub fn all_living(&self) -> KeyRange {
        KeyRange::prefix(self.key(&[b"l/"]))
    }

    /// Returns the key `r/id`, whose value is the lease's [`Countdown`].
    pub fn countdown(&self, id: LeaseId) -> Bytes {
        self.key(&[b"r/", &id.0.to_be_bytes()])
    }

    pub fn all_countdowns(&self) -> KeyRange {
        KeyRange::prefix(self.key(&[b"r/"]))
    }

    /// Returns the key `r/`, which exists while a restore or an import is unfinished. Both write the TTL records last,
    /// so that no lease expires before all of its keys are there (X15).
    pub fn unfinished(&self) -> Bytes {
        self.key(&[b"r/"])
    }

    /// Returns a restored TTL record, changed so that its remaining time counts from `now`. A value that is no TTL
    /// record stays as it is.
    pub fn resumed(record: Bytes, now: Timestamp) -> Bytes {
        Countdown::decode(&record).map_or(record, |countdown| Countdown { written: now, ..countdown }.encode().into())
    }

    pub fn all_listed(&self) -> KeyRange {
        KeyRange::prefix(self.key(&[b"k/"]))
    }

    /// Returns the key `k/id/key`, the entry for one key of the lease. Its value is empty, a [`Writer`] or a
    /// [`Reserved`].
    pub fn listed(&self, id: LeaseId, key: &[u8]) -> Bytes {
        self.key(&[b"k/", &id.0.to_be_bytes(), key])
    }

    /// Returns whether the lists may have *tickets*: entries that are written ahead of a put, which may then not
    /// happen. Such lists may have any number of entries whose keys do not have the lease (X16). Only the etcd port's
    /// prefix has tickets. In another space, a user could forge a ticket for a key of that port, and the end of the
    /// user's lease could delete that key.
    pub fn has_tickets(&self) -> bool {
        self.prefix == etcd_keys::LEASES
    }

    /// Returns the key of a *ticket*, `k/id/etcd/t/KEY`: an entry that is written ahead of a put, and says that
    /// `etcd/k/KEY` may have the lease. Returns `None` for a key that can have no ticket.
    pub fn ticket(&self, id: LeaseId, key: &[u8]) -> Option<Bytes> {
        if !self.has_tickets() {
            return None;
        }
        let key = key.strip_prefix(etcd_keys::KEYS)?;
        Some(self.key(&[b"k/", &id.0.to_be_bytes(), etcd_keys::TICKET, key]))
    }

    /// Parses the key of an entry or a ticket. Returns `None` if the key is too short.
    pub(crate) fn entry(&self, name: &Bytes) -> Option<Entry> {
        let (id, key) = name.get(self.prefix.len() + "k/".len()..)?.split_first_chunk()?;
        // `planted!` switches on a deliberate bug for mutation tests. It is always false in production.
        let of_ticket =
            key.strip_prefix(etcd_keys::TICKET).filter(|_| self.has_tickets() && !planted!("revoke-needs-ownership"));
        Some(Entry {
            name: name.clone(),
            lease: LeaseId(u64::from_be_bytes(*id)),
            key: of_ticket.map_or_else(|| name.slice_ref(key), |key| [etcd_keys::KEYS, key].concat().into()),
            is_ticket: of_ticket.is_some(),
        })
    }

    /// Returns the length of the longest key that can have a lease. The key's entry must fit the limit of keys too.
    pub fn longest_key(&self) -> usize {
        mvcc::MAX_KEY_BYTES.saturating_sub(self.listed(LeaseId(0), &[]).len())
    }

    /// Returns the key `o/key`, whose value is the key's [`Ownership`].
    pub fn ownership(&self, key: &[u8]) -> Bytes {
        self.key(&[b"o/", key])
    }

    /// Returns the range of the ownership records of all keys in a range.
    pub fn ownerships(&self, keys: &KeyRange) -> KeyRange {
        let end = keys.end_bound().map_or_else(|| KeyRange::prefix(self.ownership(&[])).end, |end| self.ownership(end));
        KeyRange::new(self.ownership(&keys.start), end)
    }

    /// Returns the records of a lease that no user owns, and of whose TTL the time `left` remains. The restore of an
    /// etcd snapshot writes them directly, which is safe because no reaper runs yet (M4).
    pub fn of_grant(&self, id: LeaseId, ttl: Duration, left: Duration, now: Timestamp) -> [(Bytes, Bytes); 2] {
        let countdown = Countdown { left, ..Countdown::full(ttl, now) };
        [(self.living(id), Bytes::new()), (self.countdown(id), countdown.encode().into())]
    }

    /// Returns the entry and the ownership record that attach a key to a lease from `of_grant`.
    pub fn of_attachment(&self, id: LeaseId, key: &[u8], value: &[u8]) -> [(Bytes, Bytes); 2] {
        [(self.listed(id, key), Bytes::new()), (self.ownership(key), Ownership::new(id, value).encode().into())]
    }

    /// Decodes a TTL record. Returns its lease, the time that a keep-alive gives, and the time that was left when the
    /// record was written. Both times are zero if the lease has ended.
    pub fn granted(key: &[u8], record: &[u8]) -> Option<(LeaseId, Duration, Duration)> {
        let countdown = Countdown::decode(record)?;
        Some((id_in(key)?, if countdown.has_ended() { Duration::ZERO } else { countdown.ttl }, countdown.left))
    }

    /// Decodes an ownership record. Returns its lease if the record's hash fits `value`.
    pub fn owner(record: &[u8], value: &[u8]) -> Option<LeaseId> {
        let ownership = Ownership::decode(record)?;
        (ownership == Ownership::new(ownership.lease, value)).then_some(ownership.lease)
    }

    /// Returns the prefix of the queue of a lock. The prefix has the name's length, which keeps the queues of `a` and
    /// of `ab` apart.
    pub fn queue(&self, name: &[u8]) -> Bytes {
        self.key(&[b"q/", &(name.len() as u16).to_be_bytes(), name])
    }

    /// Returns the key of a contender's place in the queue of a lock.
    pub fn place(&self, name: &[u8], id: LeaseId) -> Bytes {
        [&self.queue(name)[..], &id.0.to_be_bytes()].concat().into()
    }

    /// Finds a shared lease that has room, that the snapshot at `at` shows, and that ends between the two moments of
    /// `ends`. Counts one more key in that lease, and returns its id.
    pub fn join_shared(&self, ends: (Instant, Instant), at: Timestamp) -> Option<LeaseId> {
        SharedLease::join(self.shared.lock().iter_mut().filter(|lease| lease.committed <= at), ends)
    }

    /// Counts a further key in a shared lease that the transaction has joined before.
    pub fn count_shared(&self, id: LeaseId) {
        SharedLease::count(self.shared.lock().iter_mut(), id);
    }

    /// Offers the shared leases that a committed transaction has granted to later transactions.
    pub(crate) fn share(&self, leases: Vec<SharedLease>, committed: Timestamp) {
        let mut shared = self.shared.lock();
        leases.into_iter().for_each(|lease| shared.push_front(SharedLease { committed, ..lease }));
        shared.truncate(MAX_SHARED_LEASES);
    }

    pub fn forget_shared(&self, id: LeaseId) {
        self.shared.lock().retain(|lease| lease.id != id);
    }
}

/// A parsed entry in the list of a lease.
pub struct Entry {
    /// The key under which the entry is stored.
    pub name: Bytes,
    pub lease: LeaseId,
    /// The user's key that the entry lists.
    pub key: Bytes,
    pub is_ticket: bool,
}

/// Returns the id at the end of the key `l/id`, of `r/id`, or of a place in a lock's queue.
pub fn id_in(key: &[u8]) -> Option<LeaseId> {
    key.last_chunk().map(|id| LeaseId(u64::from_be_bytes(*id)))
}

/// A lease that `put_for` has granted, and that later keys may share. It gets no keep-alives.
pub struct SharedLease {
    id: LeaseId,
    /// The lease lives at least until this moment.
    end: Instant,
    keys: usize,
    committed: Timestamp,
}

impl SharedLease {
    /// Returns a lease with its first key, for a transaction that has not committed yet.
    pub fn new(id: LeaseId, end: Instant) -> Self {
        Self { id, end, keys: 1, committed: Timestamp::MAX }
    }

    /// Counts one more key in the lease `id`, even if that lease is full.
    pub fn count<'a>(mut leases: impl Iterator<Item = &'a mut Self>, id: LeaseId) {
        if let Some(lease) = leases.find(|lease| lease.id == id) {
            lease.keys += 1;
        }
    }

    /// Counts one more key in the first lease that has room, and that ends between the two moments. Returns that lease.
    pub fn join<'a>(mut leases: impl Iterator<Item = &'a mut Self>, ends: (Instant, Instant)) -> Option<LeaseId> {
        let lease = leases.find(|lease| lease.keys < MAX_SHARED_KEYS && (ends.0..=ends.1).contains(&lease.end))?;
        lease.keys += 1;
        Some(lease.id)
    }
}

/// The TTL record of a lease: the value of `r/id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Countdown {
    /// The time that each keep-alive gives.
    pub ttl: Duration,
    /// The remaining time when this record was written. It exceeds `ttl` if the keep-alive has stored *TTL slack*:
    /// extra time that lets the leader answer the next keep-alives from memory (X13). Zero means that the lease has
    /// ended, and that some of its keys are still to be deleted.
    pub left: Duration,
    /// The start timestamp of the grant or of the last written keep-alive. It only identifies that write, and is never
    /// read as a time.
    pub renewal: Timestamp,
    /// The start timestamp of the transaction that has written this record. Only estimates of the remaining time use
    /// it.
    pub written: Timestamp,
}

impl Countdown {
    /// Returns the record of a grant or a keep-alive, with the whole TTL left.
    pub fn full(ttl: Duration, start_ts: Timestamp) -> Self {
        Self { ttl, left: ttl, renewal: start_ts, written: start_ts }
    }

    pub fn has_ended(&self) -> bool {
        self.left.is_zero()
    }

    /// Returns the time between two *checkpoints*: writes of the remaining time by a reaper, so that a restarted reaper
    /// does not give the whole TTL again (X11).
    pub fn checkpoint_period(&self) -> Duration {
        (self.ttl / 32).clamp(Duration::from_secs(60), Duration::from_secs(3600))
    }

    /// Encodes the record. Durations are rounded up to milliseconds.
    pub fn encode(&self) -> Vec<u8> {
        let millis = |time: Duration| time.as_nanos().div_ceil(1_000_000) as u64;
        let mut bytes = vec![VERSION];
        for field in [millis(self.ttl), millis(self.left), self.renewal.get(), self.written.get()] {
            bytes.put_u64(field);
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.strip_prefix(&[VERSION]).filter(|fields| fields.len() == 32)?;
        let ttl = Duration::from_millis(fields.get_u64());
        let left = Duration::from_millis(fields.get_u64());
        Some(Self { ttl, left, renewal: Timestamp(fields.get_u64()), written: Timestamp(fields.get_u64()) })
    }
}

/// The value of `o/key`: the lease of a key, and the hash of the value that was put with that lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    pub lease: LeaseId,
    value_hash: u128,
}

impl Ownership {
    pub fn new(lease: LeaseId, value: &[u8]) -> Self {
        Self { lease, value_hash: xxh3_128(value) }
    }

    pub fn encode(&self) -> Vec<u8> {
        [&[VERSION][..], &self.lease.0.to_be_bytes(), &self.value_hash.to_be_bytes()].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = bytes.strip_prefix(&[VERSION]).filter(|fields| fields.len() == 24)?;
        Some(Self { lease: LeaseId(fields.get_u64()), value_hash: fields.get_u128() })
    }
}

/// A value of `k/id/key`: the start timestamp of the transaction that has put the key. It attaches the lease to that
/// one write, so any later write detaches the key from the lease. Release 0.3 treats this value as an empty one.
pub struct Writer(pub Timestamp);

impl Writer {
    const TAG: u8 = 2;

    pub fn encode(&self) -> Vec<u8> {
        [&[Self::TAG][..], &self.0.get().to_be_bytes()].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(Timestamp(u64::from_be_bytes(bytes.strip_prefix(&[Self::TAG])?.try_into().ok()?))))
    }
}

/// A value of `k/id/key` for a key that a worker of a job queue has reserved: the key is deleted, and gets this value
/// back when the lease ends (T35).
pub struct Reserved(pub Bytes);

impl Reserved {
    pub fn encode(&self) -> Vec<u8> {
        [&[VERSION][..], &self.0].concat()
    }

    pub fn decode(bytes: &Bytes) -> Option<Self> {
        bytes.starts_with(&[VERSION]).then(|| Self(bytes.slice(1..)))
    }
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    #[test]
    fn records_keep_their_bytes() {
        let records = Records::new("p/".into());
        let id = LeaseId(0x0102);
        assert_eq!(records.living(id), &b"p/l/\0\0\0\0\0\0\x01\x02"[..]);
        assert_eq!(records.countdown(id), &b"p/r/\0\0\0\0\0\0\x01\x02"[..]);
        assert_eq!(records.listed(id, b"key"), &b"p/k/\0\0\0\0\0\0\x01\x02key"[..]);
        assert_eq!(records.ownership(b"key"), "p/o/key");
        assert_eq!(records.place(b"ab", id), &b"p/q/\0\x02ab\0\0\0\0\0\0\x01\x02"[..]);
        assert_eq!(records.ticket(id, b"etcd/k/a"), None);
        assert!(records.entry(&records.listed(id, b"etcd/t/a")).is_some_and(|entry| entry.key == "etcd/t/a"));
        let of_port = Records::new("etcd/l/".into());
        let ticket = of_port.ticket(id, b"etcd/k/a").unwrap_or_default();
        assert_eq!(ticket, &b"etcd/l/k/\0\0\0\0\0\0\x01\x02etcd/t/a"[..]);
        assert!(of_port.entry(&ticket).is_some_and(|entry| entry.key == "etcd/k/a" && entry.lease == id));
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let left = Duration::from_micros(1001);
        let countdown = Countdown { ttl: MIN_LEASE_TTL, left, renewal: Timestamp(3), written: Timestamp(4) };
        assert_eq!(hex(countdown.encode()), "0100000000000003e8000000000000000200000000000000030000000000000004");
        assert_eq!(hex(Ownership::new(id, b"").encode()), "01000000000000010299aa06d3014798d86001c324468d497f");
        assert_eq!(hex(Reserved("a".into()).encode()), "0161");
        assert_eq!(hex(Writer(Timestamp(5)).encode()), "020000000000000005");
    }

    #[test]
    fn any_bytes_are_refused_or_written_back_unchanged() {
        let mut chance = Rng::new(9);
        let mut accepted = 0;
        for _ in 0..5000 {
            let length = chance.next_u64() % 40;
            let mut bytes: Vec<u8> = (0..length).map(|_| chance.next_u64() as u8).collect();
            bytes.iter_mut().take(1).for_each(|version| *version %= 3);
            let countdown = Countdown::decode(&bytes).map(|record| record.encode());
            let writer = Writer::decode(&bytes).map(|record| record.encode());
            for again in
                countdown.into_iter().chain(writer).chain(Ownership::decode(&bytes).map(|record| record.encode()))
            {
                assert_eq!(again, bytes);
                accepted += 1;
            }
        }
        assert!((20..200).contains(&accepted), "{accepted}");
    }
}
