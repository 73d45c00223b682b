//! Runs stored procedures at the region leader, inside a *group*: a batch of procedure calls (*commands*) that commit
//! in one raft entry.
//!
//! A procedure is written against an ordinary transaction client. Here it gets a client with no network, no clock and
//! no TSO. The group serves the procedure's reads, and takes its buffered writes.

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::{BoxFuture, Call, Executor, Host, LATE, Links, Reply, Seek};
use mvcc::{Answer, Effect, Mvcc, Procedures, Reads, Request};
use parking_lot::Mutex;
use types::{
    ClusterId, Instant, KeyRange, Peer, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId, SafePoints, StoreId,
    Timestamp,
};

use super::{Answering, GRANT, Procedure, RENEW, RENEW_WITH_TTL_SLACK, REVOKE};
use crate::client::Client;
use crate::leases::Leases;
use crate::leases::tickets::TICKET;
use crate::oracle::Oracle;
use crate::transaction::{Transaction, TxnOptions};

/// Returns the procedures of leases together with `others`, in the form in which `mvcc` calls them.
pub fn procedures(others: &[Procedure]) -> Procedures {
    let known: Arc<[Procedure]> = [&[GRANT, RENEW, RENEW_WITH_TTL_SLACK, REVOKE, TICKET], others].concat().into();
    Box::new(move || {
        let known = Arc::clone(&known);
        let closed = Arc::new(ClosedCluster::default());
        let client = Client::new(Host::new(closed.clone(), closed.clone()), closed.clone());
        Box::new(move |command, at, reads| {
            let procedure = known.iter().find(|procedure| procedure.number == command.procedure)?;
            let leases = Leases::new(&client, ClusterId(0), command.lease_prefix.clone());
            let txn = Transaction::new(leases.client().cluster().clone(), TxnOptions::default(), Some(at));
            let answer = closed.drive((procedure.run)(&leases, &txn, command.argument.clone()), reads)?;
            Some(Effect { mutations: txn.take_mutations()?, answer })
        })
    })
}

/// The fake cluster behind a procedure's client. It has one region with all keys, and only collects the requests. Its
/// timers and TSO requests never complete.
#[derive(Default)]
struct ClosedCluster {
    requests: Mutex<Vec<(Request, oneshot::Sender<Answer>)>>,
    is_woken: AtomicBool,
}

impl ClosedCluster {
    /// Polls a procedure to its end, and serves its requests with `reads`. Returns its answer, or `None` if the
    /// procedure fails or waits for anything but a read.
    fn drive(self: &Arc<Self>, mut procedure: Answering<'_>, reads: Reads<'_>) -> Option<Bytes> {
        let waker = Waker::from(Arc::clone(self));
        loop {
            let polled = procedure.poll_unpin(&mut Context::from_waker(&waker));
            // Take the requests even if the procedure has ended, so that the next command finds none of them.
            let requests = std::mem::take(&mut *self.requests.lock());
            if let Poll::Ready(answer) = polled {
                return answer.ok();
            }
            for (request, sender) in requests {
                let _ = sender.send(reads(request)?);
            }
            let is_woken = self.is_woken.swap(false, Ordering::Relaxed);
            if !is_woken {
                return None;
            }
        }
    }
}

impl Wake for ClosedCluster {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
    }
}

impl Links<Mvcc> for ClosedCluster {
    fn locate(&self, _: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        let peer = Peer { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
        let epoch = RegionEpoch { conf_ver: 1, version: 1 };
        let region = RegionDescriptor { id: RegionId(1), range: KeyRange::all(), epoch, peers: vec![peer] };
        Box::pin(ready(Ok((region, Some(peer)))))
    }

    fn send(&self, _: StoreId, call: Call<Request>) -> Reply<Answer> {
        let (sender, answer) = oneshot::channel();
        self.requests.lock().push((call.request, sender));
        Box::pin(answer.map(|answer| answer.or(Err(LATE))))
    }
}

impl Executor for ClosedCluster {
    fn now(&self) -> Instant {
        Instant::ORIGIN
    }

    fn sleep_until(&self, _: Instant) -> BoxFuture<'static, ()> {
        Box::pin(pending())
    }

    fn spawn(&self, _: BoxFuture<'static, ()>) {}

    fn seed(&self) -> u64 {
        0
    }
}

impl Oracle for ClosedCluster {
    fn timestamps(&self, _: u32) -> Reply<Timestamp> {
        Box::pin(pending())
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        Box::pin(pending())
    }

    fn advance(&self, _: SafePoints) -> Reply<SafePoints> {
        Box::pin(pending())
    }

    fn barrier(&self, _: Bytes, _: Timestamp, _: Duration) -> Reply<()> {
        Box::pin(pending())
    }
}
