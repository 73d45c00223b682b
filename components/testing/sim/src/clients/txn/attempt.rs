//! One transaction of a client, by the crate `txn` or in a foreign style. The checkers see each of its steps.

use std::sync::Arc;

use bytes::Bytes;
use proto::kvrpcpb::Op as WireOp;
use txn::{Error, Transaction, TxnOptions};
use types::{KeyRange, Timestamp, successor};

use super::foreign::Foreign;
use super::user::User;
use crate::check::txn::{End, Level, Op, Purpose, TxnEvent};
use crate::node::txn::mix::Style;

/// No scan finds so many keys.
pub(super) const NO_LIMIT: usize = 100_000;

/// A transaction under way. Without a call of [`end`](Self::end) its outcome stays unknown.
pub(super) struct Attempt {
    pub(super) user: Arc<User>,
    number: u64,
    driver: Driver,
    has_started: bool,
    pub(super) has_writes: bool,
}

enum Driver {
    Own(Transaction),
    Foreign(Box<Foreign>),
}

impl Attempt {
    /// Announces a transaction, and gives its number.
    pub(super) fn announce(user: &User, purpose: Purpose, level: Level) -> u64 {
        let txn = user.port.shared.recorder.number_request();
        user.port.observe(TxnEvent::Begins { txn, purpose, level });
        txn
    }

    /// Begins the announced transaction: in a foreign style, or else with these options.
    pub(crate) async fn begin(
        user: &Arc<User>,
        number: u64,
        style: Option<Style>,
        options: TxnOptions,
    ) -> Result<Self, Error> {
        let driver = match style {
            Some(style) => Driver::Foreign(Box::new(Foreign::begin(Arc::clone(user), style).await?)),
            None => Driver::Own(user.client.begin(options).await?),
        };
        let mut attempt = Self { user: Arc::clone(user), number, driver, has_started: false, has_writes: false };
        attempt.tell_start();
        Ok(attempt)
    }

    /// The announced transaction is one that `transact` has begun.
    pub(super) fn of(user: &Arc<User>, number: u64, transaction: Transaction) -> Self {
        Self { user: Arc::clone(user), number, driver: Driver::Own(transaction), has_started: false, has_writes: false }
    }

    fn tell_start(&mut self) {
        let start_ts = match &self.driver {
            Driver::Own(transaction) => transaction.start_ts(),
            Driver::Foreign(foreign) => Some(foreign.start_ts),
        };
        if let Some(start_ts) = start_ts.filter(|_| !self.has_started) {
            self.has_started = true;
            self.user.port.observe(TxnEvent::Started { txn: self.number, start_ts });
        }
    }

    fn did(&mut self, op: Op) {
        self.tell_start();
        self.has_writes |= matches!(op, Op::Put { .. } | Op::Insert { .. } | Op::Delete { .. });
        self.user.port.observe(TxnEvent::Did { txn: self.number, op });
    }

    /// Whether [`get_for_update`](Self::get_for_update) may be called.
    pub(super) fn can_lock(&self) -> bool {
        match &self.driver {
            Driver::Own(_) => true,
            Driver::Foreign(foreign) => foreign.can_lock(),
        }
    }

    /// A Go client then prewrites without a check for conflicts.
    pub(super) fn write_blindly(&mut self) {
        if let Driver::Foreign(foreign) = &mut self.driver
            && foreign.can_lock()
        {
            foreign.write_blindly();
        }
    }

    pub(crate) async fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        let value = match &mut self.driver {
            Driver::Own(transaction) => transaction.get(key.clone()).await?,
            Driver::Foreign(foreign) => foreign.get(key.clone()).await?,
        };
        self.did(Op::Get { key: key.clone(), value: value.clone() });
        Ok(value)
    }

    pub(super) async fn batch_get(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        let values = match &mut self.driver {
            Driver::Own(transaction) => transaction.batch_get(keys.to_vec()).await?,
            Driver::Foreign(foreign) => foreign.batch_get(keys).await?,
        };
        for (key, value) in keys.iter().zip(&values) {
            self.did(Op::Get { key: key.clone(), value: value.clone() });
        }
        Ok(values)
    }

    pub(super) async fn get_for_update(&mut self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        let value = match &mut self.driver {
            Driver::Own(transaction) => transaction.get_for_update(key.clone()).await?,
            Driver::Foreign(foreign) => foreign.get_for_update(key.clone()).await?,
        };
        if let Driver::Own(transaction) = &self.driver
            && let Some(to) = transaction.read_ts().filter(|to| Some(*to) != transaction.start_ts())
        {
            self.did(Op::Move { to });
        }
        self.did(Op::GetForUpdate { key: key.clone(), value: value.clone() });
        Ok(value)
    }

    /// Scans forwards or backwards. A foreign client ignores the limit.
    pub(super) async fn scan(&mut self, mut range: KeyRange, limit: usize) -> Result<Vec<(Bytes, Bytes)>, Error> {
        let reverse = self.user.one_in(2);
        let pairs = match &mut self.driver {
            Driver::Own(transaction) if reverse => transaction.scan_back(range.clone(), limit).await?,
            Driver::Own(transaction) => transaction.scan(range.clone(), limit).await?,
            Driver::Foreign(foreign) => foreign.scan(range.clone(), reverse).await?,
        };
        assert!(
            pairs.is_sorted_by(|a, b| if reverse { a.0 > b.0 } else { a.0 < b.0 }),
            "a scan is in order: {pairs:?}"
        );
        match pairs.last().filter(|_| pairs.len() == limit) {
            Some((last, _)) if reverse => range.start = last.clone(),
            Some((last, _)) => range.end = successor(last),
            None => {}
        }
        self.did(Op::Scan { range, pairs: pairs.clone() });
        Ok(pairs)
    }

    pub(super) fn put(&mut self, key: Bytes, numbers: &[u64]) {
        let value = self.user.value(numbers);
        match &mut self.driver {
            Driver::Own(transaction) => transaction.put(key.clone(), value.clone()),
            Driver::Foreign(foreign) => foreign.write(WireOp::Put, key.clone(), value.clone()),
        }
        self.did(Op::Put { key, value });
    }

    pub(crate) fn insert(&mut self, key: Bytes, numbers: &[u64]) {
        let value = self.user.value(numbers);
        match &mut self.driver {
            Driver::Own(transaction) => transaction.insert(key.clone(), value.clone()),
            Driver::Foreign(foreign) => foreign.write(WireOp::Insert, key.clone(), value.clone()),
        }
        self.did(Op::Insert { key, value });
    }

    pub(super) fn delete(&mut self, key: Bytes) {
        match &mut self.driver {
            Driver::Own(transaction) => transaction.delete(key.clone()),
            Driver::Foreign(foreign) => foreign.write(WireOp::Del, key.clone(), Bytes::new()),
        }
        self.did(Op::Delete { key });
    }

    /// Commits after a body that has succeeded, and else rolls back.
    pub(super) async fn end(self, body: Result<(), Error>) -> Result<(), Error> {
        let Self { user, number, driver, has_writes, .. } = self;
        if let Err(error) = body {
            tell_end(&user, number, Err(&error), has_writes);
            match driver {
                Driver::Own(transaction) if user.one_in(2) => transaction.rollback().await,
                Driver::Own(transaction) => drop(transaction),
                Driver::Foreign(foreign) => foreign.rollback().await,
            }
            return Err(error);
        }
        user.port.observe(TxnEvent::Commits { txn: number });
        let outcome = match driver {
            Driver::Own(transaction) => transaction.commit().await,
            Driver::Foreign(foreign) => foreign.commit().await,
        };
        tell_end(&user, number, outcome.as_ref().map(|commit_ts| Some(*commit_ts)), has_writes);
        outcome.map(drop)
    }
}

/// Takes down what a client was told of a transaction.
pub(super) fn tell_end(user: &User, txn: u64, outcome: Result<Option<Timestamp>, &Error>, has_writes: bool) {
    user.port.shared.state.lock().commits += u64::from(outcome.is_ok() && has_writes);
    let end = match outcome {
        Ok(commit_ts) => End::Committed(commit_ts.filter(|_| has_writes)),
        Err(error) if error.is_undetermined() => End::Unknown,
        Err(_) => End::Failed,
    };
    user.port.shared.recorder.tell(0, "transaction", format!("{txn}: {outcome:?}"));
    user.port.observe(TxnEvent::Ended { txn, end });
}
