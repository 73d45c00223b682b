//! Changes of the safe points, and of the barriers (service GC safe points) that hold them back (T18, T19).
//!
//! No transaction may read below the *transaction safe point*. Versions below the *GC safe point* may be collected, so
//! it never passes the transaction safe point. The *history point* is the GC safe point of the etcd port's keys. The
//! record of the safe points also has the cluster's *role*: primary or standby.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use types::seed::Seed;
use types::{ClusterKind, SafePoints, Timestamp, level};

use super::MetaUpdate;
use crate::contract::error::CoordinatorError;
use crate::contract::request::Moment;
use crate::contract::safe_point::{
    BIRTH, Barrier, COLLECTOR, MAX_BARRIER_NAME_BYTES, MAX_BARRIERS, ServiceAnswer, TxnAdvance, outlasts_its_time,
};
use crate::records::record::{Record, RecordWrite, barrier_key};

/// The most expired barriers that one change deletes, so that a write stays small.
const EXPIRE_AT_ONCE: usize = 64;
/// The most barriers that `end_history` ends, for example after an unsafe recovery. Any further ones keep the
/// transaction safe point from advancing beyond its new value, until they expire.
const REMOVE_AT_ONCE: usize = 2048;

impl MetaUpdate<'_> {
    /// Advances the GC safe point towards `target`, and returns it. Versions that may be collected must not be read, so
    /// the transaction safe point advances too.
    pub(super) fn advance_gc(&mut self, at: Moment, target: Timestamp) -> Result<Timestamp, CoordinatorError> {
        let txn = if self.is_raw() { self.meta.safe_points.txn.max(target) } else { self.plan_txn(at, target)?.new };
        let gc = self.meta.safe_points.gc.max(target.min(txn));
        self.set_safe_points(at, SafePoints { gc, txn, ..self.meta.safe_points });
        Ok(gc)
    }

    pub(super) fn advance_txn(&mut self, at: Moment, target: Timestamp) -> Result<TxnAdvance, CoordinatorError> {
        let current = self.meta.safe_points.txn;
        // Only a raw cluster refuses an old target. In other clusters the stores advance the safe points too, so an
        // application cannot know where they stand (T19).
        if target < current && self.is_raw() {
            return Err(CoordinatorError::SafePointBehind { target, current });
        }
        let advance = self.plan_txn(at, target)?;
        self.set_safe_points(at, SafePoints { txn: advance.new, ..self.meta.safe_points });
        Ok(advance)
    }

    /// Raises the history point towards `target`. The point begins at the transaction safe point, because older
    /// versions may be gone.
    pub(super) fn advance_history(&mut self, at: Moment, target: Timestamp) {
        let points = self.meta.safe_points;
        if self.meta.level.reached >= level::HISTORY && self.meta.cluster.kind == ClusterKind::TXN {
            let history = points.history.unwrap_or(points.txn).max(target.min(self.oracle.present(at)));
            self.set_safe_points(at, SafePoints { history: Some(history), ..points });
        }
    }

    /// Ends the barriers, and moves the transaction safe point above all given timestamps. That ends all watches and
    /// running transactions, which may have seen writes that are lost now (U12).
    pub(super) fn end_history(&mut self, at: Moment) {
        for (name, barrier) in Arc::clone(&self.meta.barriers).iter().take(REMOVE_AT_ONCE) {
            if outlasts_its_time(name) {
                self.put_barrier(name.clone(), Barrier { expires_unix_ms: 0, ..*barrier });
            } else {
                self.delete_barrier(name);
            }
        }
        let txn = self.oracle.present(at).max(self.meta.safe_points.txn).next();
        self.set_safe_points(at, self.meta.safe_points.after_loss(txn));
    }

    /// Returns whether the cluster is raw. No store of a raw cluster reads the safe points. They belong to the
    /// cluster's applications, and need not be timestamps of the TSO.
    fn is_raw(&self) -> bool {
        self.meta.cluster.kind == ClusterKind::Raw
    }

    /// Returns how far the transaction safe point can advance towards `target`.
    fn plan_txn(&self, at: Moment, target: Timestamp) -> Result<TxnAdvance, CoordinatorError> {
        let old = self.meta.safe_points.txn;
        let present = self.oracle.present(at);
        if target > present.max(old) && !self.is_raw() {
            return Err(CoordinatorError::SafePointAhead { target, present });
        }
        // Stop one below a barrier. Programs set a barrier at their own `start_ts`, and a transaction that starts
        // exactly at the safe point may not lock (T18).
        let limit = |barrier: &Barrier| Timestamp(barrier.at.get().saturating_sub(u64::from(!self.is_raw())));
        let blocker = self
            .meta
            .oldest_barrier(self.barrier_time_ms(at))
            .filter(|(_, barrier)| limit(barrier) < target && old < target);
        let new = blocker.map_or(target, |(_, barrier)| limit(barrier)).max(old);
        Ok(TxnAdvance { old, new, blocker: blocker.map(|(name, _)| name.clone()) })
    }

    pub(super) fn set_safe_points(&mut self, at: Moment, points: SafePoints) {
        let old = self.meta.safe_points;
        assert!(points.gc >= old.gc && points.txn >= old.txn, "T18: safe points only advance");
        if points == self.meta.safe_points {
            return;
        }
        // The safe point may be newer than every given timestamp. Later timestamps must lie above it, even after a
        // restart with a clock that was set back. So raise the durable bound of the timestamps in the same write.
        if points.txn > self.meta.safe_points.txn && !self.is_raw() {
            self.oracle.pass(points.txn);
            if points.txn.physical_ms() >= self.meta.timestamp_bound_ms {
                self.set_timestamp_bound(self.oracle.bound_ahead(at));
            }
        }
        self.meta.safe_points = points;
        self.write(&Record::SafePoints(points));
    }

    /// Sets or moves a barrier. A barrier below the transaction safe point is set at that point, and so holds the point
    /// where it is.
    pub(super) fn set_barrier(
        &mut self,
        at: Moment,
        name: Bytes,
        timestamp: Timestamp,
        ttl: Duration,
    ) -> Result<Barrier, CoordinatorError> {
        check_name(&name)?;
        self.forget_expired(at);
        if self.meta.barriers.len() >= MAX_BARRIERS && !self.meta.barriers.contains_key(&name) {
            return Err(CoordinatorError::Busy { queue: "the list of barriers" });
        }
        let mut barrier = Barrier::new(timestamp.max(self.meta.safe_points.txn), self.barrier_time_ms(at), ttl);
        match self.meta.barriers.get(&name) {
            Some(old) => barrier.fault = old.fault,
            None => self.check_space(Record::Barrier(name.clone(), barrier).bytes())?,
        }
        self.put_barrier(name, barrier);
        Ok(barrier)
    }

    /// Moves a barrier if it exists, and returns whether it does. A `ttl` of zero leaves the barrier as it is.
    pub(super) fn renew_barrier(
        &mut self,
        at: Moment,
        name: Bytes,
        timestamp: Timestamp,
        ttl: Duration,
    ) -> Result<bool, CoordinatorError> {
        let exists = self.meta.barriers.contains_key(&name);
        if exists && !ttl.is_zero() {
            self.set_barrier(at, name, timestamp, ttl)?;
        }
        Ok(exists)
    }

    /// Extends the holds of standbys and log backups by the time for which the cluster was down (K17). Their owners
    /// could not renew them meanwhile, and no old versions have piled up. A new leader must call this before it raises
    /// the bound of the timestamps, because that bound shows when the last leader stopped.
    pub(crate) fn extend_holds(&mut self, at: Moment) {
        let stopped_ms = self.meta.timestamp_bound_ms;
        let downtime_ms = self.barrier_time_ms(at).saturating_sub(stopped_ms);
        if downtime_ms == 0 {
            return;
        }
        for (name, barrier) in Arc::clone(&self.meta.barriers).iter() {
            if outlasts_its_time(name) && !barrier.is_expired(stopped_ms) {
                let expires_unix_ms = barrier.expires_unix_ms.saturating_add(downtime_ms);
                self.put_barrier(name.clone(), Barrier { expires_unix_ms, ..*barrier });
            }
        }
    }

    pub(super) fn put_barrier(&mut self, name: Bytes, barrier: Barrier) {
        self.write(&Record::Barrier(name.clone(), barrier));
        Arc::make_mut(&mut self.meta.barriers).insert(name, barrier);
    }

    /// Records the cluster's *birth*: a timestamp just below its first one, which tells clusters with the same id apart
    /// (W21). This must be called before the first timestamp is given. The logical part is a hash of the random
    /// instance ids of the stores' disks, so it also differs between two clusters of the same millisecond.
    pub(crate) fn note_birth(&mut self, at: Moment) {
        assert_eq!(self.meta.timestamp_bound_ms, 0, "W21: the birth is noted before the first timestamp");
        let instances = Vec::from_iter(self.meta.joined().values().map(|instance| instance.0));
        let logical = Seed(self.meta.cluster.id.0).hash(&instances) as u32 & Timestamp::MAX_LOGICAL;
        let birth = Timestamp::from_parts(self.oracle.present(at).physical_ms().saturating_sub(1), logical);
        self.oracle.pass(birth);
        self.put_barrier(Bytes::from_static(BIRTH), Barrier::expired(birth));
    }

    pub(super) fn delete_barrier(&mut self, name: &[u8]) -> Option<Barrier> {
        if name == BIRTH || !self.meta.barriers.contains_key(name) {
            return None;
        }
        self.writes.push(RecordWrite::Delete(barrier_key(name)));
        Arc::make_mut(&mut self.meta.barriers).remove(name)
    }

    /// Sets or removes the safe point of a service. A safe point below the transaction safe point is ignored, and not
    /// raised as in `set_barrier`. The service sees that in the answer and gives up, so it would never remove a raised
    /// barrier.
    pub(super) fn update_service(
        &mut self,
        at: Moment,
        service: Bytes,
        ttl_seconds: i64,
        safe_point: Timestamp,
    ) -> Result<ServiceAnswer, CoordinatorError> {
        check_name(&service)?;
        self.forget_expired(at);
        let is_collector = service == COLLECTOR && !self.is_raw();
        // In a raw cluster, the application's GC worker collects up to the oldest service's safe point, and does not
        // move the transaction safe point. So a new safe point must not lie below that oldest one either.
        let oldest = if self.is_raw() {
            self.meta.oldest_barrier(self.barrier_time_ms(at)).map(|(_, barrier)| barrier.at)
        } else {
            None
        };
        if ttl_seconds <= 0 {
            self.delete_barrier(&service);
        } else if is_collector {
            // An application's GC worker announces its target by this request, so advance the safe point to it. As a
            // barrier, that target would stay after the worker's last run, and would stop the stores' own GC.
            self.advance_txn(at, safe_point)?;
        } else if safe_point >= self.meta.safe_points.txn.max(oldest.unwrap_or_default()) {
            self.set_barrier(at, service, safe_point, Duration::from_secs(ttl_seconds.cast_unsigned()))?;
        }
        let reported = if is_collector { None } else { self.meta.oldest_barrier(self.barrier_time_ms(at)) };
        Ok(match reported {
            Some((service, barrier)) => ServiceAnswer {
                service: service.clone(),
                ttl_seconds: barrier.ttl_seconds(self.barrier_time_ms(at)),
                min_safe_point: barrier.at,
            },
            None => ServiceAnswer {
                service: Bytes::from_static(COLLECTOR),
                ttl_seconds: i64::MAX,
                min_safe_point: self.meta.safe_points.txn,
            },
        })
    }

    fn barrier_time_ms(&self, at: Moment) -> u64 {
        self.meta.barrier_time_ms(at.unix_ms, self.oracle.present(at))
    }

    fn forget_expired(&mut self, at: Moment) {
        let expired = self.meta.barriers.iter().filter(|(_, barrier)| barrier.is_expired(self.barrier_time_ms(at)));
        let expired = expired.map(|(name, _)| name).filter(|name| !outlasts_its_time(name));
        let expired: Vec<Bytes> = expired.take(EXPIRE_AT_ONCE).cloned().collect();
        for name in expired {
            self.delete_barrier(&name);
        }
    }
}

fn check_name(name: &[u8]) -> Result<(), CoordinatorError> {
    if (1..=MAX_BARRIER_NAME_BYTES).contains(&name.len()) && name != BIRTH {
        return Ok(());
    }
    let reason = format!(
        "the id of a service or a barrier must have 1 to {MAX_BARRIER_NAME_BYTES} bytes, and not be raftyard-birth"
    );
    Err(CoordinatorError::Invalid { reason })
}
