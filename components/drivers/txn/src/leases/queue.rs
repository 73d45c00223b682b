//! The queue of a distributed lock or of an election (F3). Each contender has one key in the queue, its *place*, which
//! is deleted when the contender's lease ends. The key ends with the contender's fencing token, so the places are
//! sorted by token. The contender with the first place holds the lock.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use types::range::copied;
use types::{KeyRange, Timestamp, planted, successor};

use super::registry::{Leases, foreign};
use crate::error::Error;
use crate::lease_records::{LeaseId, id_in};
use crate::snapshot::Snapshot;
use crate::transaction::Transaction;
use crate::watch::{Start, WatchError, WatchOptions};

const MAX_NAME_BYTES: usize = 1024;
/// The pause of a waiter after an error.
const PAUSE: Duration = Duration::from_millis(200);

/// A fencing token. Each holder of a lock has a greater token than all holders before it.
///
/// [`Transaction::guard`] checks a token, in any process. Another system can be protected too: send the token with each
/// request, and let that system refuse a token below the greatest one that it has seen. Tokens need all 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

impl From<Token> for LeaseId {
    fn from(token: Token) -> Self {
        Self(token.0)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The first contender of an election, or the holder of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// The holder's fencing token.
    pub token: Token,
    /// The value that the holder gave to `campaign`, or to its last `proclaim`.
    pub value: Bytes,
}

#[derive(Clone)]
pub(super) struct Queue {
    pub leases: Leases,
    name: Bytes,
}

impl Queue {
    pub fn new(leases: &Leases, name: &[u8]) -> Result<Self, Error> {
        if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
            return Err(Error::invalid(format!("a lock's name has {} bytes: give 1 to {MAX_NAME_BYTES}", name.len())));
        }
        Ok(Self { leases: leases.clone(), name: copied(name) })
    }

    /// Returns the key range of all places.
    pub fn range(&self) -> KeyRange {
        KeyRange::new(self.place(Token(0)), self.place(Token(u64::MAX)))
    }

    pub fn place(&self, token: Token) -> Bytes {
        self.leases.records.place(&self.name, token.into())
    }

    /// Returns the key range that holds only the place of this token.
    pub fn only(&self, token: Token) -> KeyRange {
        KeyRange::prefix(self.place(token))
    }

    /// Grants a lease with the token as its id, and puts the token's place with that lease. The token must be the
    /// transaction's start timestamp, so that the new place is the last one.
    pub async fn join(&self, txn: &Transaction, token: Token, value: &[u8], ttl: Duration) -> Result<(), Error> {
        assert_eq!(txn.start_ts(), Some(Timestamp(token.0)), "a token is the start timestamp of its join");
        // All joins write this key. So concurrent joins conflict, and joins commit in the order of their tokens: no
        // place can appear before that of the holder. A delete conflicts as a put does, and leaves nothing behind.
        // (`planted!` switches on a deliberate bug for tests, and is false in production.)
        if !planted!("join-unordered") {
            txn.delete(self.leases.records.queue(&self.name));
        }
        txn.grant(token.into(), ttl).await?;
        txn.attach(&self.place(token), value, token.into()).await
    }

    pub async fn first(&self, snapshot: &Snapshot) -> Result<Option<Leader>, Error> {
        let Some((key, value)) = snapshot.scan(self.range(), 1).await?.pop() else { return Ok(None) };
        let id = id_in(&key).ok_or_else(|| foreign(&key))?;
        Ok(Some(Leader { token: Token(id.0), value }))
    }

    /// Waits until no place lies before that of `token`. A waiter watches only the place before its own, so a release
    /// wakes one waiter.
    pub async fn await_turn(&self, token: Token) -> Result<(), Error> {
        let own = self.place(token);
        let look = || async {
            let snapshot = self.leases.snapshot().await?;
            match &snapshot.scan_back(KeyRange::new(self.range().start, successor(&own)), 2).await?[..] {
                [(last, _)] if *last == own => Ok(true),
                [(last, _), (before, _)] if *last == own => {
                    self.await_change(KeyRange::prefix(before), snapshot.timestamp()).await?;
                    // The place that has changed may have belonged to another waiter, and not to the holder. So return
                    // false, and the loop below reads the queue again. (`planted!` is false in production.)
                    Ok(planted!("waiter-trusts-wake"))
                }
                _ => Err(Error::LeaseEnded { lease: token.into() }),
            }
        };
        loop {
            let is_first = self.try_or_back_off(look()).await?;
            if is_first == Some(true) {
                return Ok(());
            }
        }
    }

    /// Waits for a write to a range after a timestamp. May also return without such a write, when the watch ends.
    pub async fn await_change(&self, range: KeyRange, after: Timestamp) -> Result<(), Error> {
        let Leases { client, cluster, .. } = &self.leases;
        let changed = async {
            let mut watch = client.watch(*cluster, range, Start::After(after), WatchOptions::default()).await?;
            while watch.next().await.transpose()?.is_some_and(|batch| batch.changes.is_empty()) {}
            Ok::<(), WatchError>(())
        };
        changed.await.map_err(|error| match error {
            WatchError::Failed(error) => error,
            other => Error::aborted(other.to_string()),
        })
    }

    /// Runs one try of `work`, and returns its result. After an error that a retry may mend, pauses and returns `None`.
    pub async fn try_or_back_off<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<Option<T>, Error> {
        match work.await {
            Err(error) if !error.is_final() => {
                self.leases.client.host().sleep(PAUSE).await;
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
