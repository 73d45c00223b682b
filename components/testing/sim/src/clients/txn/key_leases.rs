//! Clients of key leases: they renew at the last moment, put keys into dying leases, and compete for locks that they
//! hold too long.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use txn::{Error, Isolation, Lease, LeaseId, Leases, Lock, MIN_LEASE_TTL, Transaction, TxnOptions};
use types::Instant;

use super::clients::TxnClients;
use super::user::User;
use crate::check::txn::TxnEvent;
use crate::node::txn::mix::Job;
use crate::node::txn::shared::key_leases;
use crate::observation::key_leases::{DATA, FENCED, LeaseEvent, living};

const PROCESSES: usize = 3;
/// The keys that the leases take from each other.
const SHARED_KEYS: u64 = 4;
/// About the time of a transaction.
const MOMENT: Duration = Duration::from_millis(20);

pub(super) fn add_to(clients: &mut TxnClients) {
    for _ in 0..PROCESSES {
        clients.add_worker(
            "lease client",
            Arc::new(|user| Box::pin(Tenant { leases: key_leases(&user.client), user }.work())),
        );
    }
}

struct Tenant {
    user: Arc<User>,
    leases: Leases,
}

impl Tenant {
    /// One task competes for locks, and the others use leases. Errors are part of a disturbed run.
    async fn work(self) {
        let tenant = &self;
        let task = |competes: bool| async move {
            while tenant.user.port.shared.state.lock().is_working {
                let _ = if competes {
                    tenant.user.call("compete", tenant.compete()).await
                } else {
                    tenant.user.call("use a lease", tenant.use_lease()).await
                };
                tenant.user.rest(tenant.user.mix().rest.clamp(MOMENT, 5 * MOMENT)).await;
            }
        };
        join_all([true, false, false].map(task)).await;
    }

    fn now(&self) -> Instant {
        self.user.client.host().now()
    }

    fn tell(&self, event: LeaseEvent) {
        self.user.port.observe(TxnEvent::Lease(event));
    }

    fn promise(&self, id: LeaseId, called: Instant, ttl: Duration) {
        self.tell(LeaseEvent::Promised { key: living(id.0), called, ttl });
    }

    fn ttl(&self) -> Duration {
        MIN_LEASE_TTL * self.user.pick(&[1, 1, 1, 2, 4])
    }

    fn new_key(&self) -> Bytes {
        format!("{DATA}own/{}", self.user.number(Job::Blind)).into()
    }

    fn any_key(&self) -> Bytes {
        if self.user.one_in(2) { self.new_key() } else { format!("{DATA}{}", self.user.within(1, SHARED_KEYS)).into() }
    }

    async fn transact<F>(&self, body: impl FnMut(Transaction) -> F) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>>,
    {
        let isolation = self.user.pick(&[Isolation::Serializable, Isolation::Snapshot]);
        let options = TxnOptions { isolation, lock_ttl: Some(self.user.mix().lock_ttl), ..Default::default() };
        self.leases.client().transact_with(options, body).await
    }

    async fn put_leased(&self, lease: &Lease) -> Result<(), Error> {
        let key = &self.any_key();
        self.transact(|txn| async move { txn.put_leased(key, format!("leased {}", lease.id()), lease).await }).await
    }

    async fn put_plain(&self) -> Result<(), Error> {
        let key = &self.any_key();
        self.transact(|txn| {
            txn.put(key, "plain");
            std::future::ready(Ok(()))
        })
        .await
    }

    async fn put_for(&self) -> Result<(), Error> {
        let key = &self.new_key();
        let ttl = Duration::from_millis(self.user.within(1, 2000));
        let called = self.now();
        self.transact(|txn| async move { txn.put_for(key, "timed", ttl).await }).await?;
        self.tell(LeaseEvent::Promised { key: key.clone(), called, ttl });
        Ok(())
    }

    async fn renew(&self, lease: &Lease) -> Result<(), Error> {
        let called = self.now();
        let ttl = lease.keep_alive().await?;
        self.promise(lease.id(), called, ttl);
        Ok(())
    }

    /// The life of one lease.
    async fn use_lease(&self) -> Result<(), Error> {
        let ttl = self.ttl();
        let called = self.now();
        let lease = &self.leases.grant(ttl).await?;
        let mut renewed = self.now();
        self.promise(lease.id(), called, ttl);
        self.put_leased(lease).await?;
        if self.user.one_in(2) { self.put_plain().await } else { self.put_for().await }?;
        let is_revoked = self.user.one_in(2);
        let with_slack = self.leases.clone().with_ttl_slack().lease(lease.id());
        let has_ttl_slack = self.user.one_in(3);
        let lease = if has_ttl_slack { &with_slack } else { lease };
        if has_ttl_slack {
            self.tell(LeaseEvent::UsesTtlSlack(lease.id().0));
            for _ in 0..self.user.within(1, 4) {
                self.user.rest(ttl / 2).await;
                self.renew(lease).await?;
                renewed = self.now();
            }
        }
        if !is_revoked {
            self.user.client.host().executor().sleep_until(renewed + ttl).await;
        }
        let revoke = async {
            self.user.rest(MOMENT).await;
            self.tell(LeaseEvent::Revokes(lease.id().0));
            lease.revoke().await
        };
        // This races the revoke, or the reapers.
        let race = async {
            self.user.rest(if is_revoked { MOMENT } else { 3 * MOMENT }).await;
            if self.user.one_in(2) { self.renew(lease).await } else { self.put_leased(lease).await }
        };
        if is_revoked { join(revoke, race).await.1 } else { race.await }
    }

    /// Waits for a lock, at times not to the end, and writes under it.
    async fn compete(&self) -> Result<(), Error> {
        let name = self.user.pick(&["a", "a", "a", "ab"]);
        let host = self.user.client.host();
        let timeout = Duration::from_millis(self.user.pick(&[10, 100, 5000, 5000]));
        let take = async {
            if self.user.one_in(5) {
                return self.leases.try_lock(name.as_bytes(), self.ttl()).await;
            }
            self.leases.lock(name.as_bytes(), self.ttl()).await.map(Some)
        };
        let Some(lock) = host.before(self.now() + timeout, take).await.transpose()?.flatten() else { return Ok(()) };
        self.tell(LeaseEvent::Holds { name, token: lock.token().0 });
        let written = self.hold(name, &lock).await;
        self.tell(LeaseEvent::Revokes(lock.token().0));
        // A write is on its way during the release, as after a pause.
        let token = lock.token();
        let _ = join(self.write(name, token.into()), lock.release()).await;
        written
    }

    async fn hold(&self, name: &str, lock: &Lock) -> Result<(), Error> {
        self.write(name, lock.into()).await?;
        self.user.rest(if self.user.one_in(8) { 2 * MIN_LEASE_TTL } else { 5 * MOMENT }).await;
        if lock.loss().is_none() {
            self.promise(lock.into(), self.now(), Duration::ZERO);
        }
        Ok(())
    }

    async fn write(&self, name: &str, token: LeaseId) -> Result<(), Error> {
        self.transact(|txn| async move {
            txn.guard(token).await?;
            self.user.rest(MOMENT).await;
            txn.put(format!("{FENCED}{name}"), token.to_string());
            Ok(())
        })
        .await
    }
}
