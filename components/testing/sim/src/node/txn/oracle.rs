//! The answers to questions for routes, timestamps and safe points: the coordinator's, and the simulator's own in a
//! static cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coordinator::Coordinator;
use metadata::{Change, CoordinatorError, Reply, Request, View};
use routes::Seek;
use types::{Instant, RequestError, SafePoints, Timestamp};

use super::message::{Question, TxnReply, WayBack};
use crate::node::coordinator_node::route;
use crate::observation::{EPOCH_MS, Given};

pub(crate) const NO_REGION: RequestError = RequestError::ServerIsBusy { reason: "no region is known to hold the key" };

pub(crate) const NO_COORDINATOR: RequestError = RequestError::ServerIsBusy { reason: "the coordinator does not serve" };

pub(crate) fn seek(key: &Bytes, is_end: bool) -> Seek<'_> {
    if is_end { Seek::Before(key) } else { Seek::At(key) }
}

/// Hands a question to the coordinator, as its gRPC service does.
pub(crate) fn ask_coordinator(coordinator: &Coordinator, question: Question, back: WayBack) {
    match question {
        Question::Locate { key, is_end } => coordinator.query(move |view| {
            back.answer(view.ok().and_then(|view| locate(view, &key, is_end)).ok_or(NO_REGION));
        }),
        Question::Timestamps(count) => {
            let witness = back.life.witness();
            let told = move |last| {
                witness(Given::Timestamps { last, count });
                TxnReply::Timestamp(last)
            };
            coordinator.request(Request::Timestamps { count, reply: reply(back, told) });
        }
        Question::SafePoints => {
            let witness = back.life.witness();
            let told = move |points| {
                witness(Given::SafePoints(points));
                TxnReply::SafePoints(points)
            };
            coordinator.request(Request::SafePoints { reply: reply(back, told) });
        }
        Question::Advance(SafePoints { gc: Timestamp::ZERO, txn: target, .. }) => {
            coordinator.request(Change::AdvanceTxnSafePoint { target, reply: reply(back, |_| TxnReply::Done) });
        }
        Question::Advance(SafePoints { gc: target, .. }) => {
            coordinator.request(Change::AdvanceGcSafePoint { target, reply: reply(back, |_| TxnReply::Done) });
        }
        Question::AdvanceHistory(target) => {
            coordinator.request(Change::AdvanceHistory { target, reply: reply(back, |_| TxnReply::Done) });
        }
        Question::ChangeRole(change) => {
            coordinator.request(Change::ChangeRole { change, reply: reply(back, TxnReply::Role) });
        }
        Question::Barrier { name, ttl: Duration::ZERO, .. } => {
            coordinator.request(Change::DeleteBarrier { name, reply: reply(back, |_| TxnReply::Done) });
        }
        Question::Barrier { name, at, ttl } => {
            coordinator.request(Change::SetBarrier { name, at, ttl, reply: reply(back, |_| TxnReply::Done) });
        }
        Question::RenewBarrier { name, at, ttl } => {
            let reply = reply(back, |exists| TxnReply::Renewed(Some(exists)));
            coordinator.request(Change::RenewBarrier { name, at, ttl, reply });
        }
    }
}

fn locate(view: View<'_>, key: &Bytes, is_end: bool) -> Option<TxnReply> {
    let fits = |info: &&placement::RegionInfo| seek(key, is_end).fits(&info.descriptor().range);
    if !is_end {
        return route(view, key).map(|route| TxnReply::Located(route.region, route.leader));
    }
    let info = view.regions().find(fits).filter(|_| !view.is_hosted() || view.is_ready())?;
    Some(TxnReply::Located(info.descriptor().clone(), info.leader()))
}

fn reply<T: Send + 'static>(back: WayBack, told: impl FnOnce(T) -> TxnReply + Send + 'static) -> Reply<T> {
    Reply::new(move |result: Result<T, CoordinatorError>| back.answer(result.map(told).or(Err(NO_COORDINATOR))))
}

/// The oracle of a static cluster. It never fails, and its time is the simulation's.
#[derive(Default)]
pub(crate) struct OwnOracle {
    last: Timestamp,
    points: SafePoints,
    /// The timestamp of each barrier, and its end.
    barriers: BTreeMap<Bytes, (Timestamp, Instant)>,
}

impl OwnOracle {
    /// `None` for a question about regions.
    pub(crate) fn answer(&mut self, question: &Question, now: Instant) -> Option<TxnReply> {
        Some(match question {
            Question::Locate { .. } => return None,
            Question::Timestamps(count) => {
                let present = Timestamp::from_parts(EPOCH_MS, 0).plus(now.since(Instant::ORIGIN));
                self.last = Timestamp(self.last.max(present).0 + u64::from(*count));
                TxnReply::Timestamp(self.last)
            }
            Question::SafePoints => TxnReply::SafePoints(self.points),
            Question::Advance(to) => {
                let barriers = self.barriers.values().filter(|(_, ends)| *ends > now);
                self.points.txn = self.points.txn.max(barriers.map(|(at, _)| *at).fold(to.txn, Timestamp::min));
                self.points.gc = self.points.gc.max(to.gc.min(self.points.txn));
                TxnReply::Done
            }
            Question::AdvanceHistory(_) => TxnReply::Done,
            Question::RenewBarrier { .. } => TxnReply::Renewed(None),
            Question::ChangeRole(_) => TxnReply::Role(self.points.role),
            Question::Barrier { name, at, ttl } => {
                self.barriers.insert(name.clone(), (*at, now + *ttl));
                TxnReply::Done
            }
        })
    }
}
