//! Lets the repeated keep-alives in a stream's backlog share one renewal.
//!
//! An example: etcd's Go client has 30,000 leases, and the server pauses for ten seconds. The client repeats each
//! unanswered keep-alive twice a second, so some hundred thousand requests wait afterwards. If each of them renewed its
//! lease, the server would fall so far behind that the client gives its leases up.
//!
//! A lease must not end before its owner expects that (F1), so sharing has three rules:
//! - A request shares only a renewal that has begun after the request has reached the server. That is for the clients
//!   that count the lease's time from their request.
//! - A shared answer has the time to live (TTL) less the renewal's age. That is for the clients that count from the
//!   answer, as etcd's Go client does.
//! - A renewal is shared only during the first third of its TTL. A backlog may last longer than the lease, and the
//!   client's newer keep-alives wait behind it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{FutureExt, Shared};
use proto::etcdserverpb::LeaseKeepAliveResponse;
use tonic::Status;

/// The most renewals that one stream remembers. A backlog with more different leases shares fewer renewals.
const MAX_LEASES: usize = 64 << 10;

pub(super) type Answer = Result<LeaseKeepAliveResponse, Status>;

/// One request of a stream.
pub(super) struct KeepAlive {
    /// The request's message, which is the same for each keep-alive of one lease.
    pub(super) message: Bytes,
    /// The number of the stream's bytes up to the end of this request.
    pub(super) position: u64,
}

/// The renewals for the requests of one stream that have waited together.
pub(super) struct Backlog<F: Future> {
    /// The number of the stream's bytes that had come before any of `renewals` began.
    end: u64,
    /// The newest renewal for each message.
    renewals: BTreeMap<Bytes, Renewal<F>>,
}

struct Renewal<F: Future> {
    began: Instant,
    answer: Shared<F>,
}

impl<F: Future<Output = Answer>> Renewal<F> {
    /// Returns whether a further request may share this renewal. Until an answer tells the TTL, the least TTL counts.
    fn is_fresh(&self, now: Instant) -> bool {
        let told_s = self.answer.peek().and_then(|answer| answer.as_ref().ok()).map_or(0, |answer| answer.ttl);
        now.duration_since(self.began) < Duration::from_secs(told_s.max(etcd::MIN_TTL_S).unsigned_abs()) / 3
    }
}

impl<F: Future<Output = Answer>> Backlog<F> {
    pub(super) fn new() -> Self {
        Self { end: 0, renewals: BTreeMap::new() }
    }

    /// Returns the answer to the stream's next request, and calls `renew` if the request can share no renewal.
    /// `received` tells how many bytes of the stream have reached the server by now.
    pub(super) fn answer(
        &mut self,
        KeepAlive { message, position }: KeepAlive,
        now: Instant,
        received: &dyn Fn() -> u64,
        renew: &mut dyn FnMut(Bytes) -> F,
    ) -> impl Future<Output = Answer> + use<F> {
        if position > self.end || self.renewals.len() == MAX_LEASES {
            self.renewals.clear();
            self.end = received();
        }
        let (answer, age) = match self.renewals.get(&message).filter(|renewal| renewal.is_fresh(now)) {
            Some(renewal) => (renewal.answer.clone(), now.duration_since(renewal.began)),
            None => {
                let answer = renew(message.clone()).shared();
                self.renewals.insert(message, Renewal { began: now, answer: answer.clone() });
                (answer, Duration::ZERO)
            }
        };
        if position >= self.end {
            // No later request may share these renewals, and an idle stream must keep no memory.
            self.renewals.clear();
        }
        // An ended lease has the TTL zero. Its renewal is fresh for less than a second, so nothing is subtracted.
        let age_s = age.as_secs() as i64;
        answer.map(move |answer| answer.map(|answer| LeaseKeepAliveResponse { ttl: answer.ttl - age_s, ..answer }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::future::{Ready, ready};

    use super::*;

    /// The answer has the number of the request that has begun the renewal in place of the lease's id.
    fn renewal(request: usize, ttl: i64) -> Ready<Answer> {
        ready(Ok(LeaseKeepAliveResponse { id: request as i64, ttl, header: None }))
    }

    /// Each request has one byte, which is its lease. `received[n]` bytes have come when request `n` is read.
    /// Returns for each request the number of the request that has begun its renewal.
    fn renewals(leases: &[u8], received: &[u64]) -> Vec<i64> {
        let (mut backlog, now) = (Backlog::new(), Instant::now());
        let answer = |at: usize| {
            let request = KeepAlive { message: vec![leases[at]].into(), position: at as u64 + 1 };
            backlog.answer(request, now, &|| received[at], &mut |_| renewal(at, 30)).now_or_never().unwrap().unwrap().id
        };
        (0..leases.len()).map(answer).collect()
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
    fn a_long_backlog_tells_the_time_that_is_left_and_renews_after_a_third_of_it() {
        for (ttl, expected) in
            [(30, [(0, 30), (0, 30), (0, 21), (3, 30), (3, 29)]), (0, [(0, 0), (0, 0), (2, 0), (3, 0), (4, 0)])]
        {
            let (mut backlog, start) = (Backlog::new(), Instant::now());
            let answers = [0, 500, 9_000, 10_000, 11_500].into_iter().enumerate().map(|(at, ms)| {
                let request = KeepAlive { message: "a".into(), position: at as u64 + 1 };
                let answer =
                    backlog.answer(request, start + Duration::from_millis(ms), &|| 99, &mut |_| renewal(at, ttl));
                answer.now_or_never().unwrap().map(|answer| (answer.id, answer.ttl)).unwrap()
            });
            assert_eq!(Vec::from_iter(answers), expected);
        }
    }

    #[test]
    fn the_memory_has_a_bound_and_is_freed_with_the_last_request() {
        let (mut backlog, now) = (Backlog::new(), Instant::now());
        let count = 2 * MAX_LEASES as u64 + 5;
        for position in 1..=count {
            let request = KeepAlive { message: position.to_be_bytes().to_vec().into(), position };
            drop(backlog.answer(request, now, &|| count, &mut |_| renewal(0, 30)));
            assert!(backlog.renewals.len() <= MAX_LEASES);
        }
        assert!(backlog.renewals.is_empty());
    }
}
