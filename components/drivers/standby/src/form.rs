//! The form of a pair in a copy (M14). Some values rely on the timestamps of their cluster, and a copy has other ones.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use txn::{Client, Error, LeaseRecords, Snapshot, Versioned};
use types::range::copied;
use types::{KeyRange, planted, successor};

use crate::record::KEY;

/// The records `o/key` of one question to a cluster, and how many questions are under way.
const JUDGED_AT_ONCE: usize = 64;
const QUESTIONS: usize = 16;

pub(crate) type Pair = (Bytes, Bytes);

/// The records of a key that has a lease, in a copy.
pub(crate) struct Tie {
    /// The value of `o/key`.
    pub(crate) ownership: Bytes,
    /// The key of the entry `k/id/key`, whose value is empty.
    pub(crate) entry: Bytes,
}

/// Whether a key tells of its own cluster, and is never copied (M11).
pub(crate) fn is_local(key: &[u8]) -> bool {
    key == KEY || etcd::is_of_cluster(key)
}

/// Knows the spaces of leases (J14).
pub(crate) struct Form {
    of_port: LeaseRecords,
    own: LeaseRecords,
}

impl Form {
    pub(crate) fn new(client: &Client) -> Self {
        let own = client.lease_prefix().cloned().unwrap_or(etcd::LEASES);
        Self { of_port: LeaseRecords::new(etcd::LEASES), own: LeaseRecords::new(own) }
    }

    /// The prefix of a record `o/key`; `None` for any other key.
    pub(crate) fn space_of_ownership<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        self.of_port.space_of_ownership(key).or_else(|| self.own.space_of_ownership(key))
    }

    /// The value in a copy, of any pair but a record `o/key`.
    pub(crate) fn value(&self, pair: Versioned) -> Bytes {
        // Back at its own cluster, such an entry would take the replicator's put for one that frees the key (X14).
        if self.own.names_writer(&pair.key, &pair.value) { Bytes::new() } else { etcd::copied_value(pair) }
    }

    /// A page of a snapshot, as a copy has it.
    pub(crate) async fn page(&self, snapshot: &Snapshot, page: Vec<Versioned>) -> Result<Vec<Pair>, Error> {
        let pairs = Vec::from_iter(page.into_iter().map(|pair| (pair.key.clone(), self.value(pair))));
        let mut ties = self.ties(snapshot, &pairs).await?;
        let in_copy = |(key, value): Pair| match ties.remove(&key) {
            None => Some((key, value)),
            Some(tie) => Some((key, tie?.ownership)),
        };
        Ok(pairs.into_iter().filter_map(in_copy).collect())
    }

    /// Judges the records `o/key` among some pairs of a snapshot. A freed key has no tie (K20).
    pub(crate) async fn ties(
        &self,
        snapshot: &Snapshot,
        pairs: &[Pair],
    ) -> Result<BTreeMap<Bytes, Option<Tie>>, Error> {
        let mut spaces = BTreeMap::<&[u8], Vec<Pair>>::new();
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

    /// For each space with records `o/key` in a snapshot, a range that has all of them.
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

async fn judge(snapshot: &Snapshot, records: LeaseRecords, pairs: &[Pair]) -> Result<Vec<(Bytes, Option<Tie>)>, Error> {
    let judged = txn::judge_ownerships(snapshot, &records, pairs).await?;
    // A record has the hash of its key's value, and the values of the etcd port get another form.
    let of_port = judged.iter().filter(|(key, lease)| lease.is_some() && key.starts_with(etcd::PREFIX));
    let mut values = snapshot.batch_get_versioned(of_port.map(|(key, _)| key.clone()).collect()).await?;
    let stored = BTreeMap::from_iter(pairs.iter().cloned());
    let tie = |(key, lease): (Bytes, Option<txn::LeaseId>)| {
        let name = records.ownership(&key);
        let tie = lease.map(|lease| match values.remove(&key) {
            Some(pair) => {
                let [(entry, _), (_, ownership)] = records.of_attachment(lease, &key, &etcd::copied_value(pair));
                Tie { ownership, entry }
            }
            None => Tie { ownership: stored[&name].clone(), entry: records.listed(lease, &key) },
        });
        (name, tie)
    };
    Ok(judged.into_iter().map(tie).collect())
}
