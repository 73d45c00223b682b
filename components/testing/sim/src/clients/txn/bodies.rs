//! What the transactions of each workload read and write.
//!
//! Each workload has a span of its own among the keys `key0000` to `key9999`, so its keys lie in several regions.

use bytes::Bytes;
use txn::Error;
use types::KeyRange;

use super::attempt::{Attempt, NO_LIMIT};
use crate::check::txn::numbers_of;
use crate::node::txn::mix::Job;

/// The money in the bank.
pub(super) const TOTAL: u64 = 600;

const ACCOUNTS: u64 = 6;

/// The keys of each other workload that are in use at one time. Few, so that clients meet.
const KEYS: u64 = 4;

/// After so many appends, clients take new lists.
const APPENDS: u64 = 48;

/// The places of one span.
const SPAN: u64 = 1250;

/// The plain keys of one of [`Job::WRITERS`].
pub(super) fn span(job: Job) -> KeyRange {
    KeyRange::new(key_at(job, 0), key_at(job, SPAN - 1))
}

fn key_at(job: Job, place: u64) -> String {
    let number = Job::WRITERS.iter().position(|writer| *writer == job).expect("only writers have a span");
    format!("key{:04}", number as u64 * SPAN + place)
}

/// One of `count` keys that are spread over a span. Each generation has other keys at the same places.
fn key(job: Job, index: u64, count: u64, generation: u64) -> Bytes {
    format!("{}/{generation}", key_at(job, index * SPAN / count)).into()
}

/// One of the keys of a workload without generations.
pub(super) fn plain_key(job: Job, index: u64) -> Bytes {
    key(job, index % KEYS, KEYS, 0)
}

fn accounts() -> Vec<Bytes> {
    (0..ACCOUNTS).map(|index| key(Job::Transfer, index, ACCOUNTS, 0)).collect()
}

fn list(value: Option<&Bytes>) -> Vec<u64> {
    value.map(|value| numbers_of(value)).unwrap_or_default()
}

fn amount(value: Option<&Bytes>) -> u64 {
    list(value).first().copied().unwrap_or(0)
}

impl Attempt {
    /// Creates the accounts, unless they exist.
    pub(super) async fn found_bank(&mut self) -> Result<(), Error> {
        let is_broken = self.user.port.shared.state.lock().is_bank_broken;
        if self.get(&accounts()[0]).await?.is_none() || is_broken {
            accounts().into_iter().for_each(|account| self.put(account, &[TOTAL / ACCOUNTS]));
        }
        Ok(())
    }

    pub(super) async fn transfer(&mut self) -> Result<(), Error> {
        let keys: Vec<Bytes> =
            self.user.choose(2, ACCOUNTS).into_iter().map(|at| accounts().swap_remove(at as usize)).collect();
        // With one lock, the other key is checked at its prewrite.
        let locks = if self.can_lock() { self.user.pick(&[0, 0, 0, 1, 2]) } else { 0 };
        let mut values = Vec::new();
        for key in &keys[..locks] {
            values.push(self.get_for_update(key).await?);
        }
        values.extend(self.batch_get(&keys[locks..]).await?);
        self.linger().await;
        if values.contains(&None) {
            return Err(Error::Aborted { reason: "the bank is not founded".to_owned() });
        }
        let from = amount(values[0].as_ref());
        let to = amount(values[1].as_ref());
        let sum = self.user.within(0, from);
        self.put(keys[0].clone(), &[from - sum]);
        self.put(keys[1].clone(), &[to + sum]);
        Ok(())
    }

    pub(super) async fn audit(&mut self) -> Result<(), Error> {
        match self.user.within(0, 3) {
            0 => self.batch_get(&accounts()).await.map(drop),
            1 => {
                for account in accounts() {
                    self.get(&account).await?;
                    self.linger().await;
                }
                Ok(())
            }
            _ => self.scan(span(Job::Transfer), NO_LIMIT).await.map(drop),
        }
    }

    /// Reads some lists, and appends to some of those. A list that is only read makes write skew possible.
    pub(super) async fn append(&mut self, job: Job) -> Result<(), Error> {
        let first = self.user.number(job) * KEYS;
        let places = self.user.choose(self.user.within(1, 3), KEYS).into_iter();
        let keys: Vec<Bytes> = places.map(|index| key(job, index, KEYS, first / KEYS / APPENDS)).collect();
        let mut lists = Vec::new();
        if self.user.one_in(4) {
            let pairs = self.scan(span(job), NO_LIMIT).await?;
            lists.extend(keys.iter().map(|key| list(pairs.iter().find(|pair| pair.0 == key).map(|pair| &pair.1))));
        } else {
            for key in &keys {
                lists.push(list(self.get(key).await?.as_ref()));
            }
        }
        self.linger().await;
        let appends = self.user.pick(&[0, 1, 1, 1, 2, 3]);
        for (element, (key, mut list)) in (first..).zip(keys.into_iter().zip(lists)).take(appends) {
            // The two workloads of lists count on their own, and share no element.
            list.push(element * 2 + u64::from(job == Job::SerialAppend));
            self.put(key, &list);
        }
        Ok(())
    }

    /// About three transactions try each key.
    pub(super) fn insert_keys(&mut self) {
        let number = self.user.number(Job::Insert);
        for offset in self.user.choose(self.user.within(1, 2), 2) {
            let name = number / 2 + offset;
            self.insert(key(Job::Insert, name % KEYS, KEYS, name / KEYS), &[number]);
        }
    }

    pub(super) async fn increment(&mut self) -> Result<(), Error> {
        for index in self.user.choose(self.user.within(1, 3), KEYS) {
            let key = plain_key(Job::Increment, index);
            let value = if self.can_lock() { self.get_for_update(&key).await? } else { self.get(&key).await? };
            // A key that is only locked must keep its value until the commit too.
            if !self.user.one_in(5) {
                self.put(key, &[amount(value.as_ref()) + 1]);
            }
            self.linger().await;
        }
        let is_disturbed = self.user.port.shared.state.lock().is_disturbed;
        if is_disturbed && self.user.mix().has_slow_holders && self.can_lock() {
            self.user.rest(std::time::Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Adds a key while a scan finds few, and else deletes one. Two such transactions conflict only by their scans
    /// (T24).
    pub(super) async fn skew(&mut self) -> Result<(), Error> {
        let limit = self.user.pick(&[2, NO_LIMIT]);
        let pairs = self.scan(span(Job::Skew), limit).await?;
        self.linger().await;
        let number = self.user.number(Job::Skew);
        match pairs.len() {
            0 | 1 => self.put(key(Job::Skew, self.user.within(0, KEYS - 1), KEYS, number % 3), &[number]),
            length => self.delete(pairs[number as usize % length].0.clone()),
        }
        Ok(())
    }

    pub(super) fn write_blind(&mut self) {
        if self.user.one_in(2) {
            self.write_blindly();
        }
        for index in self.user.choose(self.user.pick(&[1, 1, 2]), KEYS) {
            let key = plain_key(Job::Blind, index);
            let number = self.user.number(Job::Blind);
            if self.user.one_in(4) { self.delete(key) } else { self.put(key, &[number]) }
        }
    }

    /// Reads a key twice, so a commit that comes between the two reads must stay hidden.
    pub(super) async fn peek(&mut self, job: Job) -> Result<(), Error> {
        let key = plain_key(job, self.user.within(0, KEYS - 1));
        self.get(&key).await?;
        self.linger().await;
        self.scan(span(job), self.user.within(1, KEYS) as usize).await.map(drop)
    }

    /// One key only: a range delete may destroy a primary key, and so undo its secondaries (T15).
    pub(super) fn write_doomed(&mut self) {
        self.put(plain_key(Job::Doom, self.user.within(0, KEYS - 1)), &[self.user.number(Job::Doom)]);
    }

    pub(super) async fn read_back(&mut self) -> Result<(), Error> {
        for job in Job::WRITERS {
            self.scan(span(job), NO_LIMIT).await?;
        }
        Ok(())
    }

    /// The application thinks: mostly not at all, and seldom for so long that the safe point comes near.
    async fn linger(&self) {
        let user = &self.user;
        let is_disturbed = self.user.port.shared.state.lock().is_disturbed;
        if is_disturbed && user.one_in(user.mix().long_transactions_one_in) {
            user.rest(user.mix().gc.life_time * 3).await;
        } else if user.one_in(3) {
            user.rest(std::time::Duration::from_millis(20)).await;
        }
    }
}
