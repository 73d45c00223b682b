//! Deadlock detection: the cluster's wait-for graph of transactions (T16). It lives in the memory of the first region's
//! leader.
//!
//! Invariant: the graph has no cycle, because an edge that would close one is refused.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use proto::deadlock::WaitForEntry;
use types::Instant;

/// The longest wait for a lock, and so the life of an edge.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// Most edges. A further wait is not noted, and its cycle is found when the client asks again.
const MAX_EDGES: usize = 64 << 10;

/// Waiter, holder, and the hash of the key.
type EdgeId = (u64, u64, u64);

struct Edge {
    entry: WaitForEntry,
    /// The waits with this edge. The withdrawal of one wait may arrive after the next wait's edge.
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
    /// Adds an edge, or returns the cycle that it would close: from the holder's wait to the edge itself.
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

    /// The edges by which one transaction waits for another.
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
