//! Deadlock detection: the cluster's wait-for graph of transactions (T16). It lives in the memory of the first region's
//! leader.
//!
//! Invariant: the graph has no cycle, because an edge that would close one is refused.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use proto::deadlock::WaitForEntry;
use types::Instant;

/// The longest time that a request waits for a lock. An edge expires after the same time.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The most edges in the graph. A further wait is not noted. If that wait is part of a deadlock, the deadlock is found
/// later, when the client repeats its lock request.
const MAX_EDGES: usize = 64 << 10;

/// The start timestamps of the waiter and of the lock's holder, and the hash of the key.
type EdgeId = (u64, u64, u64);

struct Edge {
    entry: WaitForEntry,
    /// How many waits have this edge. A flag would not do: the withdrawal of one wait may arrive after the next wait
    /// has added the same edge.
    count: usize,
    expires: Instant,
}

/// Which transactions wait for which.
#[derive(Default)]
pub(crate) struct Graph {
    edges: BTreeMap<EdgeId, Edge>,
    next_purge: Instant,
}

fn id(entry: &WaitForEntry) -> EdgeId {
    (entry.txn, entry.wait_for_txn, entry.key_hash)
}

impl Graph {
    /// Adds an edge, and returns an empty list. If the edge would close a cycle, it is not added, and the result is
    /// that cycle: it begins with the holder's wait, and ends with the refused edge.
    pub(crate) fn add(&mut self, entry: &WaitForEntry, now: Instant) -> Vec<WaitForEntry> {
        if now >= self.next_purge {
            self.edges.retain(|_, edge| edge.expires > now);
            self.next_purge = now + LONGEST_WAIT;
        }
        if let Some(path) = self.path(entry.wait_for_txn, entry.txn, now) {
            return path.into_iter().chain([entry]).cloned().collect();
        }
        if self.edges.len() < MAX_EDGES {
            let edge =
                self.edges.entry(id(entry)).or_insert_with(|| Edge { entry: entry.clone(), count: 0, expires: now });
            edge.count = if edge.expires > now { edge.count + 1 } else { 1 };
            edge.expires = now + LONGEST_WAIT;
        }
        Vec::new()
    }

    pub(crate) fn withdraw(&mut self, entry: &WaitForEntry) {
        if let Entry::Occupied(mut edge) = self.edges.entry(id(entry)) {
            edge.get_mut().count -= 1;
            if edge.get().count == 0 {
                edge.remove();
            }
        }
    }

    /// Returns a chain of edges by which the transaction `from` waits for the transaction `to`, if there is one.
    fn path(&self, from: u64, to: u64, now: Instant) -> Option<Vec<&WaitForEntry>> {
        // Each transaction that was reached, with the edge that led there.
        let mut reached = BTreeMap::from([(from, None)]);
        let mut open = vec![from];
        while !reached.contains_key(&to)
            && let Some(waiter) = open.pop()
        {
            for (_, edge) in
                self.edges.range((waiter, 0, 0)..=(waiter, u64::MAX, u64::MAX)).filter(|(_, edge)| edge.expires > now)
            {
                if let Entry::Vacant(holder) = reached.entry(edge.entry.wait_for_txn) {
                    holder.insert(Some(&edge.entry));
                    open.push(edge.entry.wait_for_txn);
                }
            }
        }
        let last = (*reached.get(&to)?)?;
        let mut path: Vec<_> = std::iter::successors(Some(last), |edge| reached[&edge.txn]).collect();
        path.reverse();
        Some(path)
    }
}
