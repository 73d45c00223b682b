//! The latches of one tenure (the leadership of a range in one term): which request may evaluate now (T3, T4).
//!
//! Invariants:
//! - A writer joins the queues of all its rows in one step, and holds its latches when it is the first in each queue.
//!   So writers are served in the order of their arrival, and never wait in a cycle.
//! - A reader holds nothing. It waits only for writers that held their latches at its arrival.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use types::KeyRange;

/// What a request needs before it evaluates: an [`Access`](crate::Access) with sorted rows, each once.
#[derive(Clone, Debug)]
pub enum Claim {
    /// Rows to read, at a moment.
    Read(Arc<[Bytes]>, u64),
    /// Ranges to read, at a moment.
    Scan(Arc<[KeyRange]>, u64),
    /// Rows to write, and the first moment whose readers wait.
    Write(Arc<[Bytes]>, Option<u64>),
    /// All rows.
    Region,
}

impl From<crate::Access> for Claim {
    fn from(access: crate::Access) -> Self {
        let sorted = |mut rows: Vec<Bytes>| {
            rows.sort_unstable();
            rows.dedup();
            rows.into()
        };
        match access {
            crate::Access::Read { rows, at } => Self::Read(sorted(rows), at),
            crate::Access::Scan { ranges, at } => Self::Scan(ranges.into(), at),
            crate::Access::Write { rows, blocks_from } => Self::Write(sorted(rows), blocks_from),
            crate::Access::Region => Self::Region,
        }
    }
}

/// A writer's right to its latches, until [`Latches::release`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// A request that may evaluate now. A writer has a ticket.
pub type Granted<T> = (T, Option<Ticket>);

struct Writer<T> {
    rows: Arc<[Bytes]>,
    blocks_from: Option<u64>,
    /// The request, and the number of queues in which it is not the first; `None` while it holds its latches.
    waiting: Option<(T, usize)>,
    /// The readers that wait for this writer.
    readers: Vec<u64>,
}

/// The latches of one tenure, with the requests `T` that wait for them.
pub struct Latches<T> {
    next: u64,
    queues: BTreeMap<Bytes, VecDeque<Ticket>>,
    writers: BTreeMap<Ticket, Writer<T>>,
    /// Each reader with the number of writers that it waits for.
    readers: BTreeMap<u64, (T, usize)>,
    /// The holder of all rows.
    whole: Option<Ticket>,
    /// The writers that have no place in a queue yet, because one that wants all rows came before them.
    line: VecDeque<(Claim, T)>,
}

impl<T> Default for Latches<T> {
    fn default() -> Self {
        let (queues, writers, readers, line) = Default::default();
        Self { next: 0, queues, writers, readers, whole: None, line }
    }
}

impl<T> Latches<T> {
    /// Grants a claim at once, or keeps its request for a later [`release`](Self::release).
    pub fn acquire(&mut self, claim: Claim, request: T) -> Option<Granted<T>> {
        match claim {
            Claim::Read(..) | Claim::Scan(..) => self.read_after(&self.awaited(&claim), request),
            claim if self.line.is_empty() && self.may_enter(&claim) => self.enter(claim, request),
            claim => {
                self.line.push_back((claim, request));
                None
            }
        }
    }

    /// The same for a read by the holder of a ticket, which does not wait for itself.
    pub fn read_as(&mut self, holder: Ticket, claim: &Claim, request: T) -> Option<Granted<T>> {
        let mut writers = self.awaited(claim);
        writers.remove(&holder);
        self.read_after(&writers, request)
    }

    /// Frees a writer's latches, and returns the requests that may evaluate now. A ticket from before
    /// [`drain`](Self::drain) frees nothing.
    pub fn release(&mut self, ticket: Ticket) -> Vec<Granted<T>> {
        let mut granted = Vec::new();
        self.whole.take_if(|whole| *whole == ticket);
        if let Some(writer) = self.writers.remove(&ticket) {
            assert!(writer.waiting.is_none(), "a writer releases latches that it does not hold");
            for reader in writer.readers {
                let Entry::Occupied(mut entry) = self.readers.entry(reader) else {
                    unreachable!("a reader leaves last")
                };
                entry.get_mut().1 -= 1;
                if entry.get().1 == 0 {
                    granted.push((entry.remove().0, None));
                }
            }
            for row in writer.rows.iter() {
                granted.extend(self.leave(row, ticket));
            }
        }
        while self.line.front().is_some_and(|(claim, _)| self.may_enter(claim))
            && let Some((claim, request)) = self.line.pop_front()
        {
            granted.extend(self.enter(claim, request));
        }
        granted
    }

    /// Forgets all latches, and returns the requests that have waited.
    pub fn drain(&mut self) -> Vec<T> {
        let Self { writers, readers, line, .. } = std::mem::replace(self, Self { next: self.next, ..Self::default() });
        let writers = writers.into_values().filter_map(|writer| writer.waiting);
        let waiting = writers.chain(readers.into_values()).map(|(request, _)| request);
        waiting.chain(line.into_iter().map(|(_, request)| request)).collect()
    }

    /// The writers that a read waits for.
    fn awaited(&self, claim: &Claim) -> BTreeSet<Ticket> {
        match claim {
            Claim::Read(rows, at) => self.blocking(rows.iter().filter_map(|row| self.queues.get(row)), *at),
            Claim::Scan(ranges, at) => {
                let within = |range: &KeyRange| {
                    let end = range.end_bound().map_or(Bound::Unbounded, Bound::Excluded);
                    self.queues.range::<[u8], _>((Bound::Included(&range.start[..]), end)).map(|(_, queue)| queue)
                };
                self.blocking(ranges.iter().filter(|range| !range.is_empty()).flat_map(within), *at)
            }
            Claim::Write(..) | Claim::Region => panic!("a request that holds its latches declares a write"),
        }
    }

    /// The holders of these queues' rows that a reader at a moment waits for.
    fn blocking<'a>(&self, queues: impl Iterator<Item = &'a VecDeque<Ticket>>, at: u64) -> BTreeSet<Ticket> {
        let blocks = |ticket: &Ticket| {
            let writer = &self.writers[ticket];
            writer.waiting.is_none() && writer.blocks_from.is_some_and(|from| from <= at)
        };
        queues.map(|queue| queue[0]).filter(blocks).collect()
    }

    fn read_after(&mut self, writers: &BTreeSet<Ticket>, request: T) -> Option<Granted<T>> {
        if writers.is_empty() {
            return Some((request, None));
        }
        self.next += 1;
        for ticket in writers {
            self.writers.get_mut(ticket).expect("a holder is a writer").readers.push(self.next);
        }
        self.readers.insert(self.next, (request, writers.len()));
        None
    }

    fn may_enter(&self, claim: &Claim) -> bool {
        self.whole.is_none() && (self.writers.is_empty() || !matches!(claim, Claim::Region))
    }

    fn enter(&mut self, claim: Claim, request: T) -> Option<Granted<T>> {
        self.next += 1;
        let ticket = Ticket(self.next);
        let Claim::Write(rows, blocks_from) = claim else {
            self.whole = Some(ticket);
            return Some((request, Some(ticket)));
        };
        let mut behind = 0;
        for row in rows.iter() {
            let queue = self.queues.entry(row.clone()).or_default();
            behind += usize::from(!queue.is_empty());
            queue.push_back(ticket);
        }
        let (waiting, granted) =
            if behind > 0 { (Some((request, behind)), None) } else { (None, Some((request, Some(ticket)))) };
        self.writers.insert(ticket, Writer { rows, blocks_from, waiting, readers: Vec::new() });
        granted
    }

    /// Takes the first writer out of a row's queue. Returns the next writer, if that one now holds all its latches.
    fn leave(&mut self, row: &Bytes, ticket: Ticket) -> Option<Granted<T>> {
        let queue = self.queues.get_mut(row).expect("a held row has a queue");
        assert_eq!(queue.pop_front(), Some(ticket), "the holder of a row is the first in its queue");
        let Some(&next) = queue.front() else {
            self.queues.remove(row);
            return None;
        };
        let waiting = &mut self.writers.get_mut(&next).expect("a ticket in a queue has a writer").waiting;
        waiting.as_mut().expect("a writer behind another one waits").1 -= 1;
        waiting.take_if(|(_, behind)| *behind == 0).map(|(request, _)| (request, Some(next)))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests {
    use types::seed::Rng;

    use super::*;
    use crate::Access;

    fn rows(names: &str) -> Vec<Bytes> {
        names.bytes().map(|name| Bytes::from(vec![name])).collect()
    }

    fn write(names: &str, blocks_from: Option<u64>) -> Claim {
        Access::Write { rows: rows(names), blocks_from }.into()
    }

    fn read(names: &str, at: u64) -> Claim {
        Access::Read { rows: rows(names), at }.into()
    }

    fn names(granted: &[Granted<&'static str>]) -> Vec<&'static str> {
        granted.iter().map(|(name, _)| *name).collect()
    }

    #[test]
    fn a_reader_waits_only_for_holders_that_block_its_moment() {
        let mut latches = Latches::default();
        let first = latches.acquire(write("ab", Some(10)), "first").unwrap().1.unwrap();
        latches.acquire(write("x", None), "silent").unwrap();
        assert!(latches.acquire(write("bc", Some(1)), "second").is_none());
        assert!(latches.acquire(read("acx", 9), "early").is_some());
        assert!(latches.acquire(read("ab", 10), "late").is_none());
        let scan = |start: &'static str| {
            Access::Scan { ranges: vec![KeyRange::new(start, ""), KeyRange::new("z", "a")], at: 10 }.into()
        };
        assert!(latches.acquire(scan("b"), "scan").is_none());
        assert!(latches.acquire(scan("c"), "beside").is_some());
        assert_eq!(names(&latches.release(first)), ["late", "scan", "second"]);
    }

    #[test]
    fn the_whole_region_waits_for_earlier_writers_and_keeps_later_ones_out() {
        let mut latches = Latches::default();
        let first = latches.acquire(write("a", None), "first").unwrap().1.unwrap();
        assert!(latches.acquire(Claim::Region, "whole").is_none());
        assert!(latches.acquire(write("b", None), "later").is_none());
        let granted = latches.release(first);
        assert_eq!(names(&granted), ["whole"]);
        assert!(latches.acquire(read("a", 1), "reader").is_some());
        assert_eq!(names(&latches.release(granted[0].1.unwrap())), ["later"]);
    }

    #[test]
    fn a_ticket_from_before_a_drain_frees_nothing() {
        let mut latches = Latches::default();
        let old = latches.acquire(write("a", Some(0)), "old").unwrap().1.unwrap();
        assert!(
            latches.acquire(write("a", None), "writer").is_none() && latches.acquire(read("a", 0), "reader").is_none()
        );
        assert_eq!(latches.drain(), ["writer", "reader"]);
        latches.acquire(write("a", None), "new").unwrap();
        assert!(latches.acquire(write("a", None), "next").is_none());
        assert!(latches.release(old).is_empty());
    }

    #[test]
    fn random_writers_never_share_a_row_and_are_served_in_order() {
        for seed in 0..50 {
            let mut rng = Rng::new(seed);
            let mut latches = Latches::default();
            // Each writer has a set of six rows as bits. All bits stand for the whole region.
            let mut holders = Vec::<(Ticket, u64)>::new();
            let mut served = Vec::<(usize, u64)>::new();
            let mut count = 0;
            while count < 200 || !holders.is_empty() {
                let granted = if count < 200 && (holders.is_empty() || rng.one_in(2)) {
                    let bits = if rng.one_in(20) { 63 } else { 1 << rng.below(6) | 1 << rng.below(6) };
                    let names: String =
                        (0..6).filter(|row| bits >> row & 1 == 1).map(|row| char::from(b'a' + row)).collect();
                    count += 1;
                    Vec::from_iter(
                        latches.acquire(if bits == 63 { Claim::Region } else { write(&names, None) }, (count, bits)),
                    )
                } else {
                    latches.release(holders.swap_remove(rng.below(holders.len() as u64) as usize).0)
                };
                for ((number, bits), ticket) in granted {
                    assert!(holders.iter().all(|(_, held)| held & bits == 0), "seed {seed}");
                    assert!(served.iter().all(|(earlier, held)| held & bits == 0 || *earlier < number), "seed {seed}");
                    holders.push((ticket.unwrap(), bits));
                    served.push((number, bits));
                }
            }
            assert_eq!(served.len(), 200);
            assert!(latches.queues.is_empty() && latches.writers.is_empty());
        }
    }

    #[test]
    fn a_holder_that_reads_waits_only_for_other_writers() {
        let mut latches = Latches::default();
        let own = latches.acquire(write("a", Some(1)), "own").unwrap().1.unwrap();
        let other = latches.acquire(write("b", Some(1)), "other").unwrap().1.unwrap();
        assert!(latches.acquire(write("ac", Some(1)), "behind").is_none());
        assert!(latches.read_as(own, &read("ac", 5), "own").is_some());
        assert!(latches.read_as(own, &read("ab", 5), "own").is_none());
        assert_eq!(names(&latches.release(other)), ["own"]);
        assert_eq!(names(&latches.release(own)), ["behind"]);
    }
}
