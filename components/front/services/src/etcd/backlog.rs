//! Lets the repeated keep-alives in a stream's backlog share one renewal.
//!
//! An example: etcd's Go client has 30,000 leases, and the server pauses for ten seconds. The client repeats each
//! unanswered keep-alive twice a second, so some hundred thousand requests wait afterwards. If each of them renewed its
//! lease, the server would fall so far behind that the client gives its leases up.
//!
//! A request may share only a renewal that has begun after the request has reached the server. A client counts a
//! lease's time from the moment at which it has sent the request. So with an earlier renewal, the lease would end
//! before its owner expects that (F1).

use std::collections::BTreeMap;

use bytes::Bytes;

/// The most renewals that one stream remembers. A backlog with more different leases shares fewer renewals.
const MAX_LEASES: usize = 64 << 10;

/// The renewals for the requests of one stream that have waited together. `R` is a handle of a renewal.
pub(super) struct Backlog<R> {
    /// The number of the stream's bytes that had come before any of `renewals` began.
    end: u64,
    /// The key is the request's message, which is the same for each keep-alive of one lease.
    renewals: BTreeMap<Bytes, R>,
}

impl<R: Clone> Backlog<R> {
    pub(super) fn new() -> Self {
        Self { end: 0, renewals: BTreeMap::new() }
    }

    /// Returns the renewal for the stream's next request, and calls `begin` if the request can share none.
    ///
    /// The request ends at the byte `position` of the stream. `received` tells how many bytes have come by now.
    pub(super) fn renewal(
        &mut self,
        message: Bytes,
        position: u64,
        received: impl FnOnce() -> u64,
        begin: impl FnOnce(Bytes) -> R,
    ) -> R {
        if position > self.end || self.renewals.len() == MAX_LEASES {
            self.renewals.clear();
            self.end = received();
        }
        let renewal = self.renewals.entry(message).or_insert_with_key(|message| begin(message.clone())).clone();
        if position >= self.end {
            // No later request may share these renewals, and an idle stream must keep no memory.
            self.renewals.clear();
        }
        renewal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each request has one byte, which is its lease. `received[n]` bytes have come when request `n` is read.
    /// Returns for each request the number of the request that has begun its renewal.
    fn renewals(leases: &[u8], received: &[u64]) -> Vec<usize> {
        let mut backlog = Backlog::new();
        let renewal = |at: usize| backlog.renewal(vec![leases[at]].into(), at as u64 + 1, || received[at], |_| at);
        (0..leases.len()).map(renewal).collect()
    }

    #[test]
    fn requests_that_have_waited_together_share_the_renewal_of_their_lease() {
        assert_eq!(renewals(b"ababc", &[5; 5]), [0, 1, 0, 1, 4]);
    }

    #[test]
    fn a_request_shares_no_renewal_that_has_begun_before_its_arrival() {
        assert_eq!(renewals(b"aaaaa", &[2, 5, 5, 5, 5]), [0, 0, 2, 2, 2]);
        assert_eq!(renewals(b"aaa", &[1, 2, 3]), [0, 1, 2]);
        // HTTP/1 does not tell what has come.
        assert_eq!(renewals(b"aaa", &[0; 3]), [0, 1, 2]);
    }

    #[test]
    fn the_memory_has_a_bound_and_is_freed_with_the_last_request() {
        let mut backlog = Backlog::new();
        let count = 2 * MAX_LEASES as u64 + 5;
        for position in 1..=count {
            backlog.renewal(position.to_be_bytes().to_vec().into(), position, || count, drop);
            assert!(backlog.renewals.len() <= MAX_LEASES);
        }
        assert!(backlog.renewals.is_empty());
    }
}
