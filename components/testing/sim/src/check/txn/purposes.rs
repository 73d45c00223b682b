//! The checker `isolation`, for the meaning of values. These checks use neither timestamps nor the history, so they
//! also hold the rest of the checker to account.
//!
//! A bank keeps its total. A key is inserted once. No two increments of a counter write the same number. All lists of a
//! key that were read or committed are prefixes of one list.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::isolation::Transaction;
use crate::observation::txn::{Purpose, numbers_of};

#[derive(Debug, Default)]
pub(super) struct Purposes {
    /// The transaction that has inserted each key.
    inserted: BTreeMap<Bytes, u64>,
    /// The transaction that has written each number of each counter.
    counted: BTreeMap<(Bytes, Vec<u64>), u64>,
    /// The longest list of each key, and the transaction that has shown it.
    lists: BTreeMap<Bytes, (Vec<u64>, u64)>,
}

impl Purposes {
    /// A transaction has ended. The error continues a sentence about the transaction.
    pub(super) fn ended(&mut self, txn: u64, transaction: &Transaction, is_committed: bool) -> Result<(), String> {
        let numbers = |(key, value): (&Bytes, &Option<Bytes>)| Some((key.clone(), numbers_of(value.as_ref()?)));
        let seen = transaction.seen.iter().filter_map(numbers);
        let mut written = transaction.writes.iter().filter(|_| is_committed).filter_map(numbers);
        match transaction.purpose {
            Purpose::Audit { total } if is_committed => {
                let accounts: Vec<_> = seen.collect();
                let sum: u64 = accounts.iter().flat_map(|(_, numbers)| numbers).sum();
                if sum != total && !accounts.is_empty() {
                    return Err(format!("counts {sum} in a bank of {total}: {accounts:?}"));
                }
                Ok(())
            }
            Purpose::Insert if is_committed => transaction.inserts.iter().try_for_each(|key| {
                let other = self.inserted.insert(key.clone(), txn);
                other.map_or(Ok(()), |other| Err(format!("inserts key {key:?}, like transaction #{other}")))
            }),
            Purpose::Increment => written.try_for_each(|(key, count)| {
                let other = self.counted.insert((key.clone(), count.clone()), txn);
                other.map_or(Ok(()), |other| Err(format!("counts key {key:?} to {count:?}, like transaction #{other}")))
            }),
            Purpose::Append => seen.chain(written).try_for_each(|(key, list)| self.add_list(txn, key, list)),
            _ => Ok(()),
        }
    }

    fn add_list(&mut self, txn: u64, key: Bytes, list: Vec<u64>) -> Result<(), String> {
        let (longest, other) = self.lists.entry(key.clone()).or_default();
        if let Some(place) = list.iter().zip(longest.iter()).position(|(own, known)| own != known) {
            let own = list[place];
            let known = longest[place];
            return Err(format!("has {own} at place {place} of list {key:?}, where transaction #{other} has {known}"));
        }
        if list.len() > longest.len() {
            (*longest, *other) = (list, txn);
        }
        Ok(())
    }
}
