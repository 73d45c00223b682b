//! The program in one client's process.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::{BoxFuture, Host, unless};
use parking_lot::Mutex;
use types::Instant;

use super::calls::{CallLog, OpenCall};
use crate::chance::Dice;
use crate::check::txn::value_of;
use crate::node::txn::mix::{Job, Mix};
use crate::node::txn::port::Port;

/// A client's connection and its chance.
pub(super) struct User {
    pub(crate) port: Arc<Port>,
    pub(super) client: txn::Client,
    calls: Arc<Mutex<CallLog>>,
    dice: Mutex<Dice>,
}

impl User {
    pub(super) fn new(port: Arc<Port>, calls: Arc<Mutex<CallLog>>, dice: Dice) -> Arc<Self> {
        let host = Host::new(Arc::clone(&port.executor), port.clone());
        let client = txn::Client::new(host, port.clone()).with_timeout(port.shared.mix.timeout);
        Arc::new(Self { port, client, calls, dice: Mutex::new(dice) })
    }

    pub(super) fn mix(&self) -> &Mix {
        &self.port.shared.mix
    }

    /// Whether the next transaction reads at replicas.
    pub(super) fn reads_at_replica(&self) -> bool {
        self.mix().reads_at_replicas && !self.one_in(4)
    }

    /// The deadline of an operation that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        self.client.host().now() + self.mix().timeout
    }

    pub(crate) fn one_in(&self, of: u64) -> bool {
        self.dice.lock().one_in(of)
    }

    pub(crate) fn within(&self, low: u64, high: u64) -> u64 {
        self.dice.lock().within(low, high)
    }

    pub(crate) fn pick<T: Copy>(&self, of: &[T]) -> T {
        *self.dice.lock().pick(of)
    }

    /// `count` different numbers below `bound`, in any order.
    pub(super) fn choose(&self, count: u64, bound: u64) -> Vec<u64> {
        let mut left: Vec<u64> = (0..bound).collect();
        let mut dice = self.dice.lock();
        (0..count).map(|_| left.swap_remove(dice.place(left.len()))).collect()
    }

    /// Sleeps for any time up to `longest`.
    pub(super) async fn rest(&self, longest: Duration) {
        self.client.host().sleep(Duration::from_micros(self.within(0, longest.as_micros() as u64))).await;
    }

    /// Runs a call under a name. If the client never ends its job, the run's failure has that name.
    pub(super) async fn call<T, E: Display>(
        &self,
        name: &str,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let open = OpenCall::begin(&self.calls, name.to_owned(), self.client.host().now());
        call.await.inspect_err(|error| open.fail(error))
    }

    /// Now and then drops a call at any point, as a caller with a deadline does.
    pub(super) async fn or_give_up<T>(&self, call: BoxFuture<'_, T>) -> Option<T> {
        if !self.one_in(8) {
            return Some(call.await);
        }
        unless(self.rest(Duration::from_millis(self.pick(&[10, 100, 1000]))), call).await
    }

    /// A job's next number, from 1 on. It is unique among all clients.
    pub(crate) fn number(&self, job: Job) -> u64 {
        let mut state = self.port.shared.state.lock();
        let number = state.numbers.entry(job).or_default();
        *number += 1;
        *number
    }

    /// A value with these numbers. Some values are too long for a lock, and some too long for the record of a 1PC.
    pub(super) fn value(&self, numbers: &[u64]) -> Bytes {
        value_of(numbers, if self.one_in(self.mix().long_values_one_in) { self.pick(&[300, 1100]) } else { 0 })
    }
}
