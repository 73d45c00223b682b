//! Decides who may use which etcd lease (J15), and limits the number of leases of each user (J19).
//!
//! The user who grants a lease is its *owner*. The owner and root may renew the lease, revoke it and attach keys to it.
//! Another user needs the right to write all attached keys. That check reads from the cluster, so its successes are
//! cached.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use etcd::{Budget, Candidate, Error, Front};
use parking_lot::Mutex;
use proto::etcdserverpb as pb;
use rights::{Denial, Shares};
use tokio::time::sleep;
use types::frozen_words::held;

use super::needs::Check;
use crate::access::{Access, Authorizer};

/// The cache of allowed uses is cleared after `MEMORY_TIME`, or when it has `MAX_REMEMBERED` entries.
const MEMORY_TIME: Duration = Duration::from_secs(10);
const MAX_REMEMBERED: usize = 1 << 17;
/// The pause after a count of all leases is `PAUSE_FACTOR` times the duration of the count, within the two limits.
const PAUSE_FACTOR: u32 = 50;
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// An allowed use of a lease: the lease's id, the version of the policy, and the user's name.
type Use = (i64, u64, String);

pub(super) struct Owners {
    front: Front,
    /// The number of leases of each user: those of the whole cluster at the last count, and those that this server has
    /// granted since.
    leases: Shares,
    /// The cache of allowed uses, and the time when it was last cleared.
    allowed: Mutex<(Instant, BTreeSet<Use>)>,
}

impl Owners {
    /// Creates the checker, and starts a task that counts the leases until the current runtime ends.
    pub(super) fn start(front: Front, authorizer: &Authorizer, max_leases: usize) -> Self {
        let leases = Shares::new(held::ETCD_LEASES, max_leases);
        authorizer.report(&leases);
        tokio::spawn(keep_count(front.clone(), authorizer.clone(), leases.clone()));
        Self { front, leases, allowed: Mutex::new((Instant::now(), BTreeSet::new())) }
    }

    /// Counts a new lease for its user. Fails if the user already has as much of the limit `etcd.max-leases` as one
    /// user may hold.
    fn admit(&self, access: &Access) -> Result<(), Error> {
        if access.rights().limited_user().is_none() {
            return Ok(());
        }
        match access.take(&self.leases, 1) {
            Ok(share) => share.keep(),
            Err(Denial::Share(sentence)) => return Err(Error::Exhausted(sentence)),
            Err(Denial::Full) => return Err(Error::TooManyRequests),
        }
        Ok(())
    }

    /// Checks that the caller may use the leases of a keep-alive or a put. A lease that does not exist passes, because
    /// each call has its own answer for that case.
    pub(super) async fn authorize(&self, access: &Access, leases: &[i64]) -> Result<(), Error> {
        for &id in leases {
            if !self.with_allowed(access, id, |allowed, wanted| allowed.contains(&wanted)) {
                match Box::pin(self.look_up(access, id)).await {
                    Ok(()) => _ = self.with_allowed(access, id, BTreeSet::insert),
                    Err(Error::LeaseNotFound) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    }

    fn with_allowed(&self, access: &Access, id: i64, act: fn(&mut BTreeSet<Use>, Use) -> bool) -> bool {
        let mut memory = self.allowed.lock();
        let (since, allowed) = &mut *memory;
        if since.elapsed() >= MEMORY_TIME || allowed.len() >= MAX_REMEMBERED {
            *since = Instant::now();
            allowed.clear();
        }
        act(allowed, (id, access.generation(), access.rights().user().unwrap_or_default().to_owned()))
    }

    async fn look_up(&self, access: &Access, id: i64) -> Result<(), Error> {
        if self.front.may_use_lease(id, access.rights()).await?.ok_or(Error::LeaseNotFound)? {
            return Ok(());
        }
        access.audit_refusal(&format!("the lease {id:x} is not the user's, and has no key or one beyond its rights"));
        Err(Error::PermissionDenied)
    }

    pub(super) async fn grant(
        &self,
        access: &Access,
        request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse, Error> {
        self.admit(access)?;
        let granted = self.front.grant(request, access.rights().user()).await?;
        if !access.rights().is_root() {
            self.with_allowed(access, granted.id, BTreeSet::insert);
        }
        Ok(granted)
    }

    pub(super) async fn enlist(&self, access: &Access, request: pb::CampaignRequest) -> Result<Candidate, Error> {
        let owner = access.rights().user().map(str::to_owned);
        if request.lease == 0 {
            self.admit(access)?;
        }
        self.front.for_user(access.rights()).enlist(request, owner).await
    }

    /// Revokes a lease if the caller may. A revoke deletes keys, so this check does not use the cache.
    pub(super) async fn revoke(
        &self,
        access: &Access,
        request: pb::LeaseRevokeRequest,
    ) -> Result<pb::LeaseRevokeResponse, Error> {
        if !access.rights().is_root() {
            self.look_up(access, request.id).await?;
        }
        self.front.revoke(request).await
    }

    pub(super) async fn time_to_live(
        &self,
        access: &Access,
        request: pb::LeaseTimeToLiveRequest,
        budget: Budget<'_>,
    ) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let answer = self.front.time_to_live(request, budget).await?;
        answer.keys.iter().try_for_each(|key| Check::new(access).read(key, &[]))?;
        Ok(answer)
    }
}

/// Counts the leases of each user again and again, and never returns. Leases expire by themselves, and other servers
/// grant them too. So only a scan finds out who has how many.
async fn keep_count(front: Front, authorizer: Authorizer, leases: Shares) {
    let mut pause = MIN_PAUSE;
    loop {
        sleep(pause).await;
        let began = Instant::now();
        // No scan is needed while this server knows of no user with a lease. The next grant by a user starts the scans
        // again.
        if !leases.holdings().is_empty()
            && let Ok(counts) = front.count_leases().await
        {
            let rules = authorizer.rules();
            let (mut users, mut without_user) = (BTreeMap::<Arc<str>, _>::new(), 0);
            for (owner, count) in counts {
                let name = String::from_utf8_lossy(&owner);
                let is_root = rules.policy().users.get(&*name).is_some_and(|user| user.roles.contains(rights::ROOT));
                if name.is_empty() || is_root || !rules.policy().enabled {
                    without_user += count;
                } else {
                    users.insert(name.into(), count);
                }
            }
            leases.recount(users, without_user);
        }
        pause = (PAUSE_FACTOR * began.elapsed()).clamp(MIN_PAUSE, MAX_PAUSE);
    }
}
