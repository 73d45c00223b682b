//! Checks a whole snapshot file of etcd before a restore, and builds an index of its keys (M1). The values stay in the
//! file, and are read again when they are restored.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::{KeyValue, SavedLease, SavedRole, SavedUser};
use rights::{Grant, MAX_POLICY_BYTES, Password, Policy, Right, User, etcd_range};
use txn::{LeaseId, MAX_LEASE_TTL, MAX_LEASES};
use types::KeyRange;
use types::range::{ReadableKey, copied};
use xxhash_rust::xxh3::xxh3_64;

use super::layout::{self, AUTH_ENABLED, COMPACTIONS, ONLY_FOR_ETCD, revision_in};
use super::reader::{FileError, Pair, Reader, Source, damaged, read};
use crate::grants::grant_of;
use crate::leases::MIN_TTL_S;
use crate::records::{self, MAX_KEY_BYTES};

/// The largest value that can be restored. It leaves room for the header that this cluster stores before the value: a
/// format byte, the two revisions, the version and the lease.
const MAX_VALUE_BYTES: usize = mvcc::MAX_VALUE_BYTES - 64;
/// The most memory for the index of keys. etcd itself needs more memory for the same keys.
const MAX_INDEX_BYTES: u64 = 8 << 30;
/// The estimated memory that a key needs in the index, in addition to its own bytes.
const INDEX_BYTES_OF_KEY: u64 = 128;
/// The least size that a user or a role counts for, against the size limit of all users and roles.
const LEAST_USER_BYTES: usize = 16;
/// The most buckets in a file. A file of etcd has about ten.
const MAX_BUCKETS: usize = 64;

/// Where the last version of a key lies in the file, with a hash that detects a later change of the file.
struct Version {
    place: u64,
    bytes: usize,
    hash: u64,
    lease: i64,
    value_bytes: usize,
}

/// The present keys, the leases and the users of a snapshot.
pub struct SnapshotFile<'a> {
    source: &'a dyn Source,
    keys: BTreeMap<Bytes, Version>,
    index_bytes: u64,
    /// The TTL of each lease, and the part of it that remains.
    pub(super) leases: BTreeMap<LeaseId, (Duration, Duration)>,
    /// The newest revision that the snapshot's cluster had given.
    pub revision: i64,
    /// The users, the roles, and whether authentication was on.
    pub policy: Policy,
}

impl<'a> SnapshotFile<'a> {
    /// Checks the whole file. Without `with_users`, the users and roles are not read. `progress` is called with the
    /// number of bytes of each step; these add up to at most twice the file's size.
    ///
    /// # Errors
    /// See [`FileError`].
    pub fn open(source: &'a dyn Source, with_users: bool, progress: &mut dyn FnMut(u64)) -> Result<Self, FileError> {
        let mut reader = Reader::open(source, progress)?;
        let mut buckets = Vec::new();
        reader.walk(reader.root(), &mut |pair| {
            buckets.push((pair.key.clone(), pair.bucket()?));
            if buckets.len() > MAX_BUCKETS { Err(FileError::Foreign("it has too many buckets")) } else { Ok(()) }
        })?;
        if ![layout::KEYS, layout::RECORDS].iter().all(|wanted| buckets.iter().any(|(name, _)| name == wanted)) {
            return Err(FileError::Foreign("it is the database of another program"));
        }
        let (keys, leases, policy) = Default::default();
        let mut file = Self { source, keys, index_bytes: 0, leases, revision: 1, policy };
        let mut policy_bytes = 0;
        for (name, root) in buckets {
            let name = str::from_utf8(&name).unwrap_or_default();
            reader.walk(root, &mut |pair| {
                progress(pair.value.bytes.len() as u64);
                match name {
                    layout::KEYS => file.add_version(pair),
                    layout::LEASES => file.add_lease(decode(name, &pair)?),
                    layout::RECORDS | layout::AUTH => file.add_record(&pair),
                    layout::USERS | layout::ROLES if with_users => {
                        policy_bytes += pair.value.bytes.len().max(LEAST_USER_BYTES);
                        if policy_bytes > MAX_POLICY_BYTES {
                            return Err(of_users(&format!(
                                "its users and roles have more than {MAX_POLICY_BYTES} bytes"
                            )));
                        }
                        if name == layout::USERS {
                            file.add_user(decode(name, &pair)?)
                        } else {
                            file.add_role(decode(name, &pair)?)
                        }
                    }
                    _ => Ok(()),
                }
            })?;
        }
        file.check_keys()?;
        Ok(file)
    }

    fn add_version(&mut self, stored: Pair) -> Result<(), FileError> {
        let (revision, is_delete) = revision_in(&stored.key).ok_or_else(|| damaged("a version has no revision"))?;
        let pair: KeyValue = decode(layout::KEYS, &stored)?;
        self.revision = self.revision.max(revision);
        let index_bytes = INDEX_BYTES_OF_KEY + pair.key.len() as u64;
        if self.keys.remove(&pair.key).is_some() {
            self.index_bytes -= index_bytes;
        }
        // `etcdutl snapshot restore --bump-revision` leaves a version without a key.
        if is_delete || pair.key.is_empty() {
            return Ok(());
        }
        if pair.create_revision.min(pair.mod_revision) < 1 {
            return Err(damaged(format!("the revisions of the key {} make no sense", shown(&pair.key))));
        }
        // A key's revisions may exceed the file's own, if a backup has brought the key from a cluster whose clock was
        // ahead.
        self.revision = self.revision.max(pair.create_revision).max(pair.mod_revision);
        self.index_bytes += index_bytes;
        if self.index_bytes > MAX_INDEX_BYTES {
            let most = MAX_INDEX_BYTES >> 30;
            return Err(FileError::Limit(format!("its list of keys takes more than {most} GiB: delete some in etcd")));
        }
        let version = Version {
            place: stored.value.place,
            bytes: stored.value.bytes.len(),
            hash: xxh3_64(&stored.value.bytes),
            lease: pair.lease,
            value_bytes: pair.value.len(),
        };
        // Copy the key, because a slice would keep its whole page in memory.
        self.keys.insert(copied(&pair.key), version);
        Ok(())
    }

    /// Checks the sizes and the leases of the keys. This runs after all versions are read, because a key that is too
    /// large does no harm if a later version deletes it.
    fn check_keys(&mut self) -> Result<(), FileError> {
        let mut leases = Vec::new();
        for (key, version) in &self.keys {
            let (part, bytes, most) = if key.len() > MAX_KEY_BYTES {
                ("the key", key.len(), MAX_KEY_BYTES)
            } else {
                ("the value of the key", version.value_bytes, MAX_VALUE_BYTES)
            };
            if bytes > most {
                return Err(FileError::Limit(format!(
                    "{part} {} has {bytes} bytes, and the limit is {most}: delete that key in etcd, and save again",
                    shown(key)
                )));
            }
            let is_missing = version.lease != 0 && !self.leases.contains_key(&LeaseId(version.lease as u64));
            leases.extend(is_missing.then_some(version.lease));
        }
        // A key whose lease is missing from the file would stay for ever. So create that lease, with the least TTL
        // (M4).
        leases.into_iter().try_for_each(|id| self.add_lease(SavedLease { id, ttl: MIN_TTL_S, ..Default::default() }))
    }

    fn add_lease(&mut self, SavedLease { id, ttl, remaining_ttl, checkpoint }: SavedLease) -> Result<(), FileError> {
        let ttl = Duration::from_secs(ttl.max(MIN_TTL_S) as u64);
        if id == 0 || ttl > MAX_LEASE_TTL {
            return Err(damaged(format!("the lease {id:x} makes no sense")));
        }
        // A file has at most one of the two fields. Without a checkpoint, the whole TTL remains.
        let left = match remaining_ttl.max(checkpoint) {
            ..=0 => ttl,
            seconds => Duration::from_secs(seconds.max(MIN_TTL_S) as u64).min(ttl),
        };
        self.leases.insert(LeaseId(id as u64), (ttl, left));
        if self.leases.len() > MAX_LEASES {
            return Err(FileError::Limit(format!("it has more than {MAX_LEASES} leases: revoke some in etcd")));
        }
        Ok(())
    }

    fn add_record(&mut self, Pair { key, value, .. }: &Pair) -> Result<(), FileError> {
        if key == AUTH_ENABLED {
            self.policy.enabled = value.bytes[..] == [1];
        } else if COMPACTIONS.contains(&&key[..]) {
            let (revision, _) = revision_in(&value.bytes).ok_or_else(|| damaged("a compaction has no revision"))?;
            self.revision = self.revision.max(revision);
        }
        Ok(())
    }

    fn add_user(&mut self, saved: SavedUser) -> Result<(), FileError> {
        if saved.password == ONLY_FOR_ETCD {
            return Ok(());
        }
        let name = name_of(&saved.name)?;
        let has_password = !saved.password.is_empty() && !saved.options.is_some_and(|options| options.no_password);
        let password = has_password.then(|| Password::from_text(&saved.password)).transpose();
        let password = password.map_err(|cause| of_users(&format!("the password of the user {name:?} {cause}")))?;
        let roles = saved.roles.iter().map(name_of).collect::<Result<_, _>>()?;
        self.policy.users.insert(name, User { roles, password, ..User::default() });
        Ok(())
    }

    fn add_role(&mut self, saved: SavedRole) -> Result<(), FileError> {
        let mut rights = BTreeMap::new();
        for permission in saved.key_permission {
            // Skip a permission for an empty range, which etcd 3.4 accepts, and which allows nothing. That includes a
            // range with an empty start, which etcd sorts after all keys.
            if permission.key.is_empty() || etcd_range(&permission.key, &permission.range_end).is_empty() {
                continue;
            }
            let Grant { scope, right } =
                grant_of(permission).ok_or_else(|| damaged("a role has an unknown permission"))?;
            // etcd may list the same range twice. Merge the two, because a later revoke of the permission in this
            // cluster would remove only one of them.
            let known = rights.entry(scope).or_insert(right);
            *known = if *known == right { right } else { Right::ReadWrite };
        }
        let grants = rights.into_iter().map(|(scope, right)| Grant { scope, right }).collect();
        self.policy.roles.insert(name_of(&saved.name)?, grants);
        Ok(())
    }

    /// Returns the number of keys.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.len()
    }

    /// Returns the bytes of the keys and values that a restore would write into a range of stored keys.
    pub fn bytes_in(&self, stored: &KeyRange) -> u64 {
        let inside = self.keys.iter().filter(|(key, _)| stored.contains(&records::stored_key(key)));
        inside.map(|(key, version)| (key.len() + version.value_bytes) as u64).sum()
    }

    /// Reads the pairs, in the order of their keys.
    pub fn pairs(&self) -> impl Iterator<Item = Result<KeyValue, FileError>> + Send {
        self.keys.values().map(|version| {
            let bytes = read(self.source, version.place, version.bytes as u64)?;
            let is_same = xxh3_64(&bytes) == version.hash;
            match KeyValue::decode(bytes) {
                Ok(pair) if is_same => Ok(pair),
                _ => Err(damaged("it has changed since its check")),
            }
        })
    }
}

fn decode<M: Message + Default>(bucket: &str, pair: &Pair) -> Result<M, FileError> {
    let wrong = |_| damaged(format!("the record at byte {} of the bucket {bucket} makes no sense", pair.value.place));
    M::decode(pair.value.bytes.clone()).map_err(wrong)
}

fn shown(key: &[u8]) -> String {
    ReadableKey(&key[..key.len().min(200)]).to_string()
}

fn name_of(name: &Bytes) -> Result<String, FileError> {
    String::from_utf8(name.to_vec()).map_err(|_| of_users(&format!("the name {} is no UTF-8", shown(name))))
}

fn of_users(cause: &str) -> FileError {
    FileError::Limit(format!("{cause}: change that in etcd, or give --skip-users"))
}
