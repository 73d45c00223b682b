//! Converts the key-value pairs of one cluster into the *form* that they must have in a copy (M14).
//!
//! A copied pair gets a new commit timestamp, but two kinds of values rely on the timestamps of their own cluster:
//! - A value of the etcd port takes its mod revision from its commit timestamp. The copy stores that revision in the
//!   value.
//! - A key is attached to a lease by two records. The *ownership record* `o/key` names the lease, and has a hash of the
//!   key's value. The *entry* `k/id/key` lists the key under its lease, and names the start timestamp of the put. A
//!   later write without a lease *frees* the key from the lease, but may leave both records in place. That shows
//!   because the key's newest version has another start timestamp than the entry names. A copy has only the hash to go
//!   by, which still fits if the value is the same. So a copy must not get the ownership record of a freed key.
//!
//! The records of leases lie below a key prefix, which is called a *space*. A cluster can have several spaces.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use txn::{Client, Error, LeaseRecords, Snapshot, Versioned};
use types::range::copied;
use types::{KeyRange, planted, successor};

use crate::record::KEY;

/// The most ownership records that one request checks.
const JUDGED_AT_ONCE: usize = 64;
/// The most such requests that run at a time.
const QUESTIONS: usize = 16;

pub(crate) type Pair = (Bytes, Bytes);

/// A lease attachment in a copy: the two records that attach a key to its lease.
pub(crate) struct LeaseAttachment {
    /// The value of the ownership record `o/key`.
    pub(crate) ownership: Bytes,
    /// The key of the entry `k/id/key`, whose value is empty.
    pub(crate) entry: Bytes,
}

/// Returns whether a key describes its own cluster, as the replication record and etcd's member list do. Such a key is
/// never copied (M11).
pub(crate) fn is_local(key: &[u8]) -> bool {
    key == KEY || etcd::is_of_cluster(key)
}

/// Converts pairs into the form of a copy. It recognizes the records of leases in all spaces (J14).
pub(crate) struct Form {
    /// The space of the etcd port's leases.
    of_port: LeaseRecords,
    /// The space that `txn.lease-prefix` names.
    own: LeaseRecords,
}

impl Form {
    pub(crate) fn new(client: &Client) -> Self {
        Self::with_lease_prefix(client.lease_prefix().cloned().unwrap_or(etcd::LEASES))
    }

    pub(crate) fn with_lease_prefix(own: Bytes) -> Self {
        Self { of_port: LeaseRecords::new(etcd::LEASES), own: LeaseRecords::new(own) }
    }

    /// Returns whether the key is the record `r/id`, which has a lease's time to live, and which a keep-alive rewrites.
    pub(crate) fn is_ttl_record(&self, key: &[u8]) -> bool {
        self.of_port.space_of_countdown(key).or_else(|| self.own.space_of_countdown(key)).is_some()
    }

    /// Returns the prefix of the space if the key is an ownership record `o/key`, and otherwise `None`.
    pub(crate) fn space_of_ownership<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        self.of_port.space_of_ownership(key).or_else(|| self.own.space_of_ownership(key))
    }

    /// Returns the value that a pair has in a copy. An ownership record passes unchanged, and needs a further check.
    pub(crate) fn value(&self, pair: Versioned) -> Bytes {
        // Drop the start timestamp from an entry. When the two clusters have swapped their roles, the entry may be
        // copied back to its first cluster. There the copy of the key is written with another start timestamp, so the
        // key would seem freed (X14).
        if self.own.names_writer(&pair.key, &pair.value) { Bytes::new() } else { etcd::copied_value(pair) }
    }

    /// Converts a page of a snapshot into the pairs of a copy. The ownership records of freed keys are left out.
    pub(crate) async fn page(&self, snapshot: &Snapshot, page: Vec<Versioned>) -> Result<Vec<Pair>, Error> {
        let pairs = Vec::from_iter(page.into_iter().map(|pair| (pair.key.clone(), self.value(pair))));
        let mut attachments = self.attachments(snapshot, &pairs).await?;
        let in_copy = |(key, value): Pair| match attachments.remove(&key) {
            None => Some((key, value)),
            Some(attachment) => Some((key, attachment?.ownership)),
        };
        Ok(pairs.into_iter().filter_map(in_copy).collect())
    }

    /// Checks each ownership record among `pairs` against its key in the snapshot. Returns the lease attachment for the
    /// key of each record, or `None` if the leased key was freed (K20).
    pub(crate) async fn attachments(
        &self,
        snapshot: &Snapshot,
        pairs: &[Pair],
    ) -> Result<BTreeMap<Bytes, Option<LeaseAttachment>>, Error> {
        let mut spaces = BTreeMap::<&[u8], Vec<Pair>>::new();
        // `planted!` switches on a deliberate bug for mutation tests. In production the filter passes all pairs.
        for pair in pairs.iter().filter(|_| !planted!("ownership-copied")) {
            if let Some(space) = self.space_of_ownership(&pair.0) {
                spaces.entry(space).or_default().push(pair.clone());
            }
        }
        let mut questions = Vec::new();
        for (space, pairs) in &spaces {
            for part in pairs.chunks(JUDGED_AT_ONCE) {
                questions.push(judge(snapshot, LeaseRecords::new(copied(space)), part));
            }
        }
        let answers: Vec<_> = in_parallel(QUESTIONS, questions.into_iter()).try_collect().await?;
        Ok(answers.into_iter().flatten().collect())
    }

    /// Returns, for each space that has ownership records in the snapshot, a range that encloses all these records.
    pub(crate) async fn ownerships(&self, snapshot: &Snapshot) -> Result<BTreeMap<Bytes, KeyRange>, Error> {
        let mut spaces = vec![self.of_port.prefix().clone(), self.own.prefix().clone()];
        let mut rest = LeaseRecords::all_spaces();
        while let Some((key, _)) = snapshot.scan(rest.clone(), 1).await?.pop() {
            let space = self.own.space_of(&key);
            rest.start = space.map_or_else(|| successor(&key), |space| KeyRange::prefix(space).end);
            spaces.extend(space.map(copied));
        }
        let mut spans = BTreeMap::new();
        for space in spaces {
            let all = LeaseRecords::new(space.clone()).ownerships(&KeyRange::all());
            if let Some((first, _)) = snapshot.scan(all.clone(), 1).await?.pop()
                && let Some((last, _)) = snapshot.scan_back(all, 1).await?.pop()
            {
                spans.insert(space, KeyRange::new(first, successor(&last)));
            }
        }
        Ok(spans)
    }
}

/// Checks some ownership records of one space. Returns the key of each record, with its lease attachment if that holds.
async fn judge(
    snapshot: &Snapshot,
    records: LeaseRecords,
    pairs: &[Pair],
) -> Result<Vec<(Bytes, Option<LeaseAttachment>)>, Error> {
    let judged = txn::judge_ownerships(snapshot, &records, pairs).await?;
    // An ownership record has the hash of its key's value. A value of the etcd port changes in a copy, so its hash is
    // computed anew.
    let of_port = judged.iter().filter(|(key, lease)| lease.is_some() && key.starts_with(etcd::PREFIX));
    let mut values = snapshot.batch_get_versioned(of_port.map(|(key, _)| key.clone()).collect()).await?;
    let stored = BTreeMap::from_iter(pairs.iter().cloned());
    let attachment = |(key, lease): (Bytes, Option<txn::LeaseId>)| {
        let name = records.ownership(&key);
        let attachment = lease.map(|lease| match values.remove(&key) {
            Some(pair) => {
                let [(entry, _), (_, ownership)] = records.of_attachment(lease, &key, &etcd::copied_value(pair));
                LeaseAttachment { ownership, entry }
            }
            None => LeaseAttachment { ownership: stored[&name].clone(), entry: records.listed(lease, &key) },
        });
        (name, attachment)
    };
    Ok(judged.into_iter().map(attachment).collect())
}
