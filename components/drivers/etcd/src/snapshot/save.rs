//! `Maintenance.Snapshot`: streams the keys, leases and users of the etcd port as a snapshot file of etcd (M7).
//!
//! The first pages of the file name its size and its root page, which are known only at the end. So the data are
//! scanned twice at one timestamp: the first pass only counts the pages, and the second one sends them.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::SinkExt;
use futures::channel::mpsc::Sender;
use futures::lock::Mutex;
use prost::Message;
use proto::etcdserverpb::{SavedLease, SavedRole, SavedUser, SnapshotResponse, UserAddOptions};
use rights::{Grant, Policy, ROOT, User};
use ring::digest::{self, SHA256};
use slog::{Logger, info, warn};
use txn::{LeaseRecords, LongRead, Snapshot, VersionScan};
use types::KeyRange;

use super::layout::{self, AUTH_ENABLED, AUTH_REVISION, COMPACTIONS, ONLY_FOR_ETCD, revision_key};
use super::writer::{Extent, PAGE_BYTES, Writer};
use crate::context::Context;
use crate::error::Error;
use crate::grants::permission_of;
use crate::leases::MIN_TTL_S;
use crate::{records, revision};

/// A snapshot fails when its client reads nothing, or a region does not answer, for this time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The most bytes in one response. That is well below the largest message that gRPC clients accept.
const BLOB_BYTES: usize = 256 << 10;

/// Saves one snapshot at a time.
pub(crate) struct Saver {
    turn: Mutex<()>,
    logger: Logger,
}

impl Saver {
    pub(crate) fn new(logger: Logger) -> Self {
        Self { turn: Mutex::new(()), logger }
    }

    pub(crate) async fn save(
        &self,
        context: &Context,
        policy: &Policy,
        out: Sender<SnapshotResponse>,
    ) -> Result<(), Error> {
        let busy = || Error::Exhausted("this server is saving another snapshot: wait, or ask another one".to_owned());
        let _turn = self.turn.try_lock().ok_or_else(busy)?;
        if policy.enabled && policy.users.get(ROOT).is_some_and(|user| !user.roles.contains(ROOT)) {
            let reason =
                "etcd would end no lease, because the user root lacks the role root: grant it, or delete that user";
            return Err(Error::Invalid(reason.to_owned()));
        }
        context.ready().await?;
        let client = context.client().with_timeout(TIMEOUT);
        let read = LongRead::begin(&client).await?;
        let data = client.snapshot(read.timestamp());
        let saved = Saving { context, policy, read: &read, data, out, sent: None }.run().await;
        read.end().await;
        let bytes = saved.inspect_err(|error| warn!(self.logger, "an etcd snapshot has failed"; "cause" => %error))?;
        info!(self.logger, "an etcd snapshot is sent"; "bytes" => bytes);
        for (name, _) in policy.users.iter().filter(|(_, user)| user.password.is_some_and(|hash| !hash.is_bcrypt())) {
            warn!(self.logger, "etcd cannot check this user's password in the snapshot: set a new one of less than 72 bytes"; "user" => name);
        }
        Ok(())
    }
}

struct Saving<'a> {
    context: &'a Context,
    policy: &'a Policy,
    read: &'a LongRead,
    data: Snapshot,
    out: Sender<SnapshotResponse>,
    /// The hash of the bytes sent so far, and the number of bytes that remain. `None` in the pass that only counts.
    sent: Option<(digest::Context, u64)>,
}

impl Saving<'_> {
    /// Runs both passes, and returns the size of all pages in bytes.
    async fn run(mut self) -> Result<u64, Error> {
        // A range delete may destroy keys with all their versions, so that even this snapshot loses them. The region
        // leaders are only sure to notice such deletes after a first check, so make that check before reading (K10).
        self.read.check_range_deletes(records::keys_and_leases()).await?;
        let extent = self.write_pages().await?;
        let bytes = extent.pages * PAGE_BYTES as u64;
        self.sent = Some((digest::Context::new(&SHA256), bytes));
        self.pass_on(&mut extent.meta_pages()).await?;
        let is_same = self.write_pages().await? == extent;
        // Check before sending the hash, because a client takes a file with its hash for complete.
        self.read.check_range_deletes(records::keys_and_leases()).await?;
        let (Some((hash, _)), true) = (self.sent.take(), is_same) else {
            return Err(Error::Invalid("a range delete has removed keys during the snapshot: save again".to_owned()));
        };
        let hash = Bytes::copy_from_slice(hash.finish().as_ref());
        self.send(hash, 0).await?;
        Ok(bytes)
    }

    async fn write_pages(&mut self) -> Result<Extent, Error> {
        let at = revision::of(self.data.timestamp());
        let mut writer = Writer::default();
        let mut count = 0;
        let mut rest = Some(KeyRange::prefix(records::KEYS));
        while let Some(range) = rest {
            let scan = VersionScan { limit: usize::MAX, is_backward: false, keys_only: false };
            let (page, beyond) = self.data.scan_versioned(range, scan).await?;
            for stored in page {
                writer.put(revision_key(at, count), records::decode(stored).encode_to_vec());
                count += 1;
            }
            self.pass_on(&mut writer.out).await?;
            rest = beyond;
        }
        writer.end_bucket(layout::KEYS);
        let mut rest = Some(self.context.leases.records().all_countdowns());
        while let Some(range) = rest {
            let (page, beyond) = self.data.scan_page(range).await?;
            for lease in page.iter().filter_map(|(key, record)| saved_lease(key, record)) {
                writer.put(lease.id.to_be_bytes().to_vec(), lease.encode_to_vec());
            }
            self.pass_on(&mut writer.out).await?;
            rest = beyond;
        }
        writer.end_bucket(layout::LEASES);
        write_rest(&mut writer, at, self.policy);
        let extent = writer.finish();
        self.pass_on(&mut writer.out).await?;
        Ok(extent)
    }

    /// Sends finished pages to the client, or drops them in the pass that only counts. Empties `pages`.
    async fn pass_on(&mut self, pages: &mut Vec<u8>) -> Result<(), Error> {
        self.read.note_progress();
        for blob in pages.chunks(BLOB_BYTES) {
            let Some((hash, remaining)) = &mut self.sent else { break };
            hash.update(blob);
            *remaining = remaining.saturating_sub(blob.len() as u64);
            let remaining = *remaining;
            self.send(Bytes::copy_from_slice(blob), remaining).await?;
        }
        pages.clear();
        if self.out.is_closed() { Err(unread()) } else { Ok(()) }
    }

    async fn send(&mut self, blob: Bytes, remaining_bytes: u64) -> Result<(), Error> {
        let header = self.context.header(revision::of(self.data.timestamp()));
        let host = self.context.host();
        let sent = self.out.feed(SnapshotResponse { header, remaining_bytes, blob });
        host.before(host.now() + TIMEOUT, sent).await.and_then(Result::ok).ok_or_else(unread)
    }
}

/// Converts the TTL record of a lease into its form in the file.
pub(super) fn saved_lease(key: &[u8], record: &[u8]) -> Option<SavedLease> {
    let (id, ttl, left) = LeaseRecords::granted(key, record)?;
    Some(SavedLease {
        id: id.0 as i64,
        ttl: (ttl.as_secs() as i64).max(MIN_TTL_S),
        // An etcd that makes no checkpoints, as by default, never clears this field. Each keep-alive would then give
        // only this time, although its answer promises the whole TTL (M4).
        remaining_ttl: 0,
        checkpoint: if left < ttl { left.as_millis().div_ceil(1000) as i64 } else { 0 },
    })
}

fn unread() -> Error {
    Error::Exhausted(format!("the client has left, or has read nothing of the snapshot for {} s", TIMEOUT.as_secs()))
}

/// Writes all buckets except those of keys and leases. `at` is the revision under which all keys were written.
pub(super) fn write_rest(writer: &mut Writer, at: i64, policy: &Policy) {
    // Mark the file as compacted above `at`. Otherwise a watch from `at` would get all keys as events.
    COMPACTIONS.into_iter().for_each(|name| writer.put(name, revision_key(at + 1, 0)));
    writer.end_bucket(layout::RECORDS);
    writer.put(AUTH_ENABLED, vec![u8::from(policy.enabled)]);
    writer.put(AUTH_REVISION, policy.revision.max(1).to_be_bytes().to_vec());
    writer.end_bucket(layout::AUTH);
    let saved = |name: &str, user: &User| SavedUser {
        name: name.to_owned().into(),
        password: user.password.map(|hash| hash.to_text()).unwrap_or_default().into(),
        roles: user.roles.iter().map(|role| role.clone().into()).collect(),
        options: Some(UserAddOptions { no_password: user.password.is_none() }),
    };
    let mut users = BTreeMap::from_iter(policy.users.iter().map(|(name, user)| (name.as_str(), saved(name, user))));
    // With authentication on, etcd revokes expired leases in the name of the user root, so the file must have that
    // user.
    if policy.enabled {
        let root = saved(ROOT, &User { roles: [ROOT.to_owned()].into(), ..User::default() });
        users.entry(ROOT).or_insert(SavedUser { password: ONLY_FOR_ETCD.into(), ..root });
    }
    users.into_values().for_each(|user| writer.put(user.name.clone(), user.encode_to_vec()));
    writer.end_bucket(layout::USERS);
    for (name, grants) in &policy.roles {
        let mut grants = Vec::from_iter(grants.iter().filter_map(Grant::for_etcd));
        grants.sort();
        let key_permission = grants.iter().filter_map(permission_of).collect();
        writer.put(name.clone(), SavedRole { name: name.clone().into(), key_permission }.encode_to_vec());
    }
    writer.end_bucket(layout::ROLES);
    layout::EMPTY.into_iter().for_each(|name| writer.end_bucket(name));
}
