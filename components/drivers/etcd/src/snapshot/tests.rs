//! Tests of the writer and the reader of etcd's snapshot file. The whole-system tests use files of a real etcd.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{KeyValue, SavedLease, SavedRole, SavedUser};
use rights::{Grant, Key, Password, Policy, Right, Scope, User};
use ring::digest::{SHA256, digest};
use txn::{LeaseId, LeaseRecords};
use types::Timestamp;
use types::seed::Rng;

use super::layout::{self, revision_key};
use super::save::{saved_lease, write_rest};
use super::writer::{PAGE_BYTES, Writer};
use super::{SnapshotFile, Source};
use crate::permission_of;

/// A file in memory that counts the bytes that are read from it.
struct InMemory(Vec<u8>, AtomicU64);

impl Source for InMemory {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read(&self, place: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.1.fetch_add(buffer.len() as u64, Ordering::Relaxed);
        io::Read::read_exact(&mut self.0.get(place as usize..).unwrap_or_default(), buffer)
    }
}

impl InMemory {
    fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into(), AtomicU64::new(0))
    }

    fn hashed(mut pages: Vec<u8>) -> Self {
        pages.extend_from_slice(digest(&SHA256, &pages).as_ref());
        Self::new(pages)
    }

    fn open(&self) -> Result<SnapshotFile<'_>, String> {
        SnapshotFile::open(self, true, &mut |_| {}).map_err(|error| error.to_string())
    }

    fn refusal(&self) -> String {
        self.open().err().unwrap()
    }
}

fn pages_of(mut writer: Writer) -> Vec<u8> {
    [writer.finish().meta_pages(), writer.out].concat()
}

fn policy() -> Policy {
    let user = User { roles: ["r".into()].into(), password: Some(Password::default()), ..User::default() };
    let grant = Grant { scope: Scope::Etcd(Key("a".into()), Key("b".into())), right: Right::Write };
    let users = [("u".into(), user), ("v".into(), User::default())].into();
    Policy { enabled: true, users, roles: [("r".into(), vec![grant])].into(), ..Policy::default() }
}

/// Builds a file with one change in each revision, and with the lease 1. A pair with the version 0 is a delete.
fn pages_with(changes: &[KeyValue]) -> Vec<u8> {
    pages_with_lease(changes, SavedLease { id: 1, ttl: 600, ..Default::default() })
}

fn pages_with_lease(changes: &[KeyValue], lease: SavedLease) -> Vec<u8> {
    let mut writer = Writer::default();
    for (revision, pair) in (2..).zip(changes) {
        let mark = if pair.version == 0 { &b"t"[..] } else { &[] };
        writer.put([&revision_key(revision, 0), mark].concat(), pair.encode_to_vec());
    }
    writer.end_bucket(layout::KEYS);
    writer.put(lease.id.to_be_bytes().to_vec(), lease.encode_to_vec());
    writer.end_bucket(layout::LEASES);
    write_rest(&mut writer, 0, &policy());
    pages_of(writer)
}

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> KeyValue {
    KeyValue { key: key.into(), value: value.into(), create_revision: 1, mod_revision: 1, version: 1, lease: 0 }
}

fn history(rng: &mut Rng, changes: u64, value_bytes: u64) -> Vec<KeyValue> {
    let change = |at: u64| KeyValue {
        mod_revision: at as i64 + 2,
        version: rng.below(4) as i64,
        lease: rng.below(3) as i64,
        ..put(rng.below(changes).to_string(), vec![at as u8; rng.below(value_bytes) as usize])
    };
    (0..changes).map(change).collect()
}

#[test]
fn a_file_gives_the_last_version_of_each_key_its_leases_and_its_users() {
    for seed in 0..60 {
        let rng = &mut Rng::new(seed);
        let (changes, value_bytes) = [(0, 1), (1, 1), (30, 100_000), (3000, 100)][seed as usize % 4];
        let changes = history(rng, changes, value_bytes);
        let mut present = BTreeMap::from_iter(changes.iter().map(|pair| (&pair.key, pair.clone())));
        present.retain(|_, pair| pair.version > 0);
        let source = InMemory::hashed(pages_with(&changes));
        let file = source.open().unwrap();
        assert!(file.pairs().map(Result::unwrap).eq(present.values().cloned()), "seed {seed}");
        assert_eq!((file.revision, &file.policy), (changes.len() as i64 + 1, &policy()), "seed {seed}");
        let missing = present.values().any(|pair| pair.lease == 2).then_some((LeaseId(2), 2));
        let leases = file.leases.iter().map(|(id, (ttl, _))| (*id, ttl.as_secs()));
        assert!(leases.eq([(LeaseId(1), 600)].into_iter().chain(missing)), "seed {seed}");
    }
}

/// Returns the seconds that remain of a lease after its restore.
fn seconds_left(lease: SavedLease) -> u64 {
    let source = InMemory::hashed(pages_with_lease(&[], lease));
    let (_, left) = source.open().unwrap().leases[&LeaseId(1)];
    left.as_secs()
}

#[test]
fn a_lease_keeps_the_checkpoint_of_etcd_within_its_ttl() {
    let left = |remaining_ttl| seconds_left(SavedLease { id: 1, ttl: 600, remaining_ttl, checkpoint: 0 });
    assert_eq!([i64::MIN, 0, 1, 300, 601, i64::MAX].map(left), [600, 600, 2, 300, 600, 600]);
}

#[test]
fn a_saved_lease_keeps_its_checkpoint_in_a_field_that_etcd_ignores() {
    let records = LeaseRecords::new("leases/".into());
    for (left_ms, restored) in [(300_001, 301), (600_000, 600), (660_000, 600)] {
        let (ttl, left) = (Duration::from_secs(600), Duration::from_millis(left_ms));
        let [_, (key, record)] = records.of_grant(LeaseId(1), ttl, left, Timestamp(1));
        let saved = saved_lease(&key, &record).unwrap();
        assert_eq!((saved.ttl, saved.remaining_ttl, seconds_left(saved)), (600, 0, restored));
    }
}

#[test]
fn each_branch_of_a_deep_tree_has_two_children() {
    for count in 1..100_u8 {
        let mut writer = Writer::default();
        (0..count).for_each(|at| writer.put(vec![at; 12_000], ""));
        writer.end_bucket("long keys");
        write_rest(&mut writer, 0, &Policy::default());
        writer.end_bucket(layout::KEYS);
        let pages = pages_of(writer);
        let (mut page, mut pairs) = (2, 0);
        while let Some(&[.., kind, _, elements, _, further, _, _, _]) = pages[page * PAGE_BYTES..].first_chunk::<16>() {
            assert!(kind == 2 || elements >= 2, "{count} keys: page {page}");
            pairs += if kind == 2 && further > 0 { elements } else { 0 };
            page += 1 + usize::from(further);
        }
        assert_eq!(pairs, count);
        InMemory::hashed(pages).open().unwrap();
    }
}

#[test]
fn each_refusal_names_its_cause() {
    let pages = pages_with(&[put("a", "b")]);
    let whole = InMemory::hashed(pages.clone()).0;
    let flipped = |at: usize| InMemory::new([&whole[..at], &[whole[at] ^ 1], &whole[at + 1..]].concat());
    let with = |pair: KeyValue| InMemory::hashed(pages_with(&[pair]));
    let mut foreign = Writer::default();
    foreign.end_bucket("v1");
    for (source, cause) in [
        (InMemory::new(""), "it is empty"),
        (InMemory::new("key,value\n"), "does not begin like one"),
        (InMemory::new(*b"\x1f\x8b\x08\0"), "gunzip"),
        (InMemory::new([&[0; 257][..], b"ustar"].concat()), "tar xf"),
        (InMemory::new(pages.clone()), "member/snap/db"),
        (InMemory::new(&whole[..3 * PAGE_BYTES]), "it is cut"),
        (InMemory::new(&whole[..whole.len() - 1]), "it is cut"),
        (InMemory::new([&whole[..], b"\n"].concat()), "bytes, and not"),
        (flipped(40), "its first page"),
        (flipped(3 * PAGE_BYTES), "SHA-256"),
        (InMemory::hashed(pages_of(foreign)), "another program"),
        (with(put(vec![b'k'; 8001], "")), "kkk' has 8001 bytes"),
        (with(put("large", vec![0; 8 << 20])), "the value of the key 'large'"),
        (with(KeyValue { create_revision: 0, ..put("a", "") }), "the revisions of the key 'a'"),
    ] {
        let refusal = source.refusal();
        assert!(refusal.contains(cause), "{cause}: {refusal}");
    }
}

#[test]
fn what_is_deleted_or_left_out_is_not_refused() {
    let long = put(vec![b'k'; 8001], "");
    let of_bump = KeyValue::default();
    let source = InMemory::hashed(pages_with(&[long.clone(), KeyValue { version: 0, ..long }, of_bump]));
    assert_eq!(source.open().map(|file| (file.key_count(), file.revision)), Ok((0, 4)));

    let mut writer = Writer::default();
    writer.put("u", SavedUser { name: "u".into(), password: "plain".into(), ..Default::default() }.encode_to_vec());
    [layout::USERS, layout::KEYS, layout::RECORDS].into_iter().for_each(|name| writer.end_bucket(name));
    let source = InMemory::hashed(pages_of(writer));
    assert!(
        source.refusal().contains("the user \"u\" is no hash of bcrypt: change that in etcd, or give --skip-users")
    );
    assert!(SnapshotFile::open(&source, false, &mut |_| {}).is_ok());
}

#[test]
fn grants_mean_the_same_here_and_in_etcd() {
    let grant = |key: &'static str, right| Grant { scope: Scope::Etcd(Key(key.into()), Key("m".into())), right };
    let grants_in = |writer: Writer| InMemory::hashed(pages_of(writer)).open().unwrap().policy.roles["r"].clone();
    let mut ours = Writer::default();
    ours.end_bucket(layout::KEYS);
    let all = Grant { scope: Scope::All, right: Right::Read };
    write_rest(&mut ours, 0, &Policy { roles: [("r".into(), vec![all, grant("", Right::Read)])].into(), ..policy() });
    assert_eq!(grants_in(ours), [grant("\0", Right::Read)]);

    let stored = [("", Right::Read), ("a", Right::Read), ("a", Right::Write), ("z", Right::Read)];
    let key_permission = stored.iter().filter_map(|(key, right)| permission_of(&grant(key, *right))).collect();
    let mut theirs = Writer::default();
    theirs.put("r", SavedRole { name: "r".into(), key_permission }.encode_to_vec());
    [layout::ROLES, layout::KEYS, layout::RECORDS].into_iter().for_each(|name| theirs.end_bucket(name));
    assert_eq!(grants_in(theirs), [grant("a", Right::ReadWrite)]);
}

#[test]
fn damage_below_a_right_hash_ends_after_three_readings() {
    let rng = &mut Rng::new(7);
    let pages = pages_with(&history(rng, 60, 3000));
    let mut counts = [0; 2];
    for _ in 0..1500 {
        let mut damaged = pages.clone();
        for _ in 0..=rng.below(3) {
            // The headers and the elements lie at the start of a page.
            let span = if rng.one_in(4) { PAGE_BYTES } else { 64 };
            let place =
                rng.below((pages.len() / PAGE_BYTES) as u64) as usize * PAGE_BYTES + rng.below(span as u64) as usize;
            damaged[place] = if rng.one_in(2) { rng.below(40) } else { rng.next_u64() } as u8;
        }
        let source = InMemory::hashed(damaged);
        let file = source.open();
        assert!(source.1.load(Ordering::Relaxed) <= 3 * source.size());
        counts[usize::from(file.is_ok())] += 1;
        file.iter().flat_map(SnapshotFile::pairs).for_each(|pair| assert!(pair.unwrap().create_revision > 0));
    }
    assert!(counts.iter().all(|count| *count > 150), "{counts:?}");
}

#[test]
fn a_page_that_links_to_itself_is_refused() {
    let mut pages = pages_with(&history(&mut Rng::new(1), 60, 3000));
    let is_branch = |page: &usize| pages[page * PAGE_BYTES..].starts_with(&[*page as u8, 0, 0, 0, 0, 0, 0, 0, 1, 0]);
    let branch = (2..).find(is_branch).unwrap();
    pages[branch * PAGE_BYTES + 24] = branch as u8;
    assert!(InMemory::hashed(pages).refusal().contains(&format!("the link to page {branch}")));
}
