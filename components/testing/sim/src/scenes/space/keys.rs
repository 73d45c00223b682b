//! The keys of an application that fills disks, and its transactions.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use txn::{Client, Error, Isolation, Protocol, TxnOptions};
use types::RequestError;
use types::seed::Seed;

/// The pause after a failed transaction.
pub(super) const PAUSE: Duration = Duration::from_millis(200);

/// The most bytes of one transaction. With its locks it stays below the largest entry.
const TRANSACTION_BYTES: usize = 28 << 10;

/// Numbered keys of one size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keys {
    pub(super) prefix: &'static str,
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    /// Whether keys with neighbouring numbers lie far apart. Otherwise the keys rise.
    pub(super) are_scattered: bool,
    pub(super) commit: Protocol,
}

pub(super) fn is_disk_full(error: &Error) -> bool {
    matches!(error, Error::Request(RequestError::DiskFull { .. }))
}

impl Keys {
    pub(super) fn key(&self, number: u64) -> Bytes {
        let place = if self.are_scattered { Seed(0).hash(&[number]) } else { number };
        let mut key = format!("{}{place:016x}", self.prefix).into_bytes();
        key.resize(self.key_bytes.max(key.len()), b'.');
        key.into()
    }

    pub(super) fn value(&self) -> Bytes {
        vec![b'v'; self.value_bytes].into()
    }

    /// How many keys one transaction puts.
    pub(super) fn puts_at_once(&self) -> u64 {
        (TRANSACTION_BYTES / (self.key_bytes + self.value_bytes)).max(1) as u64
    }

    /// One transaction. Without a value it deletes.
    pub(super) async fn write(&self, client: &Client, numbers: Range<u64>, value: Option<Bytes>) -> Result<(), Error> {
        let options = TxnOptions { isolation: Isolation::Snapshot, commit: self.commit, ..TxnOptions::default() };
        let txn = client.begin(options).await?;
        for key in numbers.map(|number| self.key(number)) {
            match &value {
                Some(value) => txn.put(key, value.clone()),
                None => txn.delete(key),
            }
        }
        txn.commit().await.map(drop)
    }

    /// Puts keys, and repeats each transaction until it commits.
    pub(super) async fn put(self, client: Client, numbers: Range<u64>) {
        for first in numbers.clone().step_by(self.puts_at_once() as usize) {
            let part = first..numbers.end.min(first + self.puts_at_once());
            while self.write(&client, part.clone(), Some(self.value())).await.is_err() {
                client.host().sleep(PAUSE).await;
            }
        }
    }

    /// Deletes keys as fast as the cluster lets it. After a refusal for lack of space it tries half as many at once.
    pub(super) async fn delete(self, client: Client, mut numbers: Range<u64>) {
        let most = (TRANSACTION_BYTES / self.key_bytes).max(1) as u64;
        let mut at_once = most;
        while !numbers.is_empty() {
            let end = numbers.end.min(numbers.start + at_once);
            match self.write(&client, numbers.start..end, None).await {
                Ok(()) => (numbers.start, at_once) = (end, most.min(2 * at_once)),
                Err(error) => {
                    at_once = if is_disk_full(&error) { at_once.div_ceil(2) } else { at_once };
                    client.host().sleep(PAUSE).await;
                }
            }
        }
    }
}
