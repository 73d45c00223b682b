//! The request that a task makes of a region.

use apply::build;
use bytes::Bytes;
use node::serve::Request;
use proto::log::Command;
use store::{Query, Scan};
use types::{KeyRange, successor};

use super::shared::WorkloadState;
use super::task::Task;
use super::value::{Values, ttl_ms};
use crate::call::Pair;
use crate::history::{Action, Register};

impl WorkloadState {
    /// The key by which a task is routed; `None` when it goes to the coordinator.
    pub fn routing_key(&self, task: &Task) -> Option<Bytes> {
        match task {
            Task::Scan { walk, .. } => walk.rest().map(|rest| rest.start.clone()),
            Task::Get { register, key } => Some(self.history.register(*register).keys[*key].clone()),
            Task::Timestamps { .. } | Task::Ids { .. } => None,
            Task::Put { register, .. } | Task::Delete { register, .. } | Task::Swap { register, .. } => {
                Some(self.history.register(*register).keys[0].clone())
            }
        }
    }

    /// What a task asks of a region, and what that does to its register if it is a write; `None` when the region does
    /// not hold all that it would change.
    pub fn request(&self, task: &Task, region: &KeyRange) -> Option<(Request, Option<Action<u64>>)> {
        let (request, action) = match task {
            Task::Put { register, value } => {
                let command = put(self.history.register(*register), *value, &self.values);
                (Request::Write(command), Some(Action::Write(Some(*value))))
            }
            Task::Delete { register, as_range } => {
                let command = delete(self.history.register(*register), *as_range);
                (Request::Write(command), Some(Action::Write(None)))
            }
            Task::Swap { register, swap: Some((from, to)) } => {
                let command = compare_and_swap(self.history.register(*register), (*from, *to), &self.values);
                (Request::Write(command), Some(Action::Swap { from: *from, to: *to }))
            }
            Task::Get { register, .. } | Task::Swap { register, swap: None } => {
                let register = self.history.register(*register);
                let key = self.routing_key(task)?;
                (Request::Read(Query::Get { family: register.family, key }), None)
            }
            &Task::Scan { family, ref walk, limit } => {
                let ranges = vec![walk.rest()?.clone()];
                let max_bytes = usize::MAX;
                let scan =
                    Scan { family, ranges, limit, max_bytes, reverse: false, key_only: false, skip_cache: false };
                (Request::Read(Query::Scan(scan)), None)
            }
            Task::Timestamps { .. } | Task::Ids { .. } => return None,
        };
        let register = task.register().filter(|_| action.is_some()).map(|id| self.history.register(id));
        let fits = register.is_none_or(|register| region.encloses(&span(register)));
        fits.then_some((request, action))
    }
}

/// Puts a value to all keys of a register, atomically.
fn put(register: &Register, value: u64, values: &Values) -> Command {
    let stored = values.encode(register.kind, value);
    let put = |key: &Bytes| build::put(register.family, key.clone(), stored.clone());
    let write = build::batch(register.keys.iter().map(put).collect());
    build::with_ttls(write, vec![ttl_ms(register.kind, value); register.keys.len()])
}

/// Deletes all keys of a register, atomically.
fn delete(register: &Register, as_range: bool) -> Command {
    if as_range {
        return build::batch(vec![build::delete_range(register.family, span(register))]);
    }
    build::batch(register.keys.iter().map(|key| build::delete(register.family, key.clone())).collect())
}

/// Swaps the value of a register of one key.
fn compare_and_swap(register: &Register, (from, to): (Option<u64>, Option<u64>), values: &Values) -> Command {
    let [expected, value] = [from, to].map(|value| value.map(|value| values.encode(register.kind, value)));
    let swap = build::compare_and_swap(register.family, register.keys[0].clone(), expected, value);
    build::with_ttls(swap, to.map(|value| ttl_ms(register.kind, value)).into_iter().collect())
}

/// The keys that a scan of `range` speaks about.
pub fn covered(range: &KeyRange, region: &KeyRange, pairs: &[Pair], limit: usize) -> KeyRange {
    let mut covered = range.intersect(region);
    if let Some((last, _)) = pairs.last().filter(|_| pairs.len() == limit) {
        covered.end = successor(last);
    }
    covered
}

/// The smallest range that holds all keys of a register. No other register has keys there.
fn span(register: &Register) -> KeyRange {
    let last = register.keys.last().expect("a register has a key");
    KeyRange { start: register.keys[0].clone(), end: successor(last) }
}
