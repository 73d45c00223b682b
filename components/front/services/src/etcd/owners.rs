//! Who may use which lease (J15).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd::{Budget, Candidate, Error, Front};
use parking_lot::Mutex;
use proto::etcdserverpb as pb;

use super::needs::Check;
use crate::access::Access;

/// All that was allowed is forgotten after this time, or at this number.
const MEMORY_TIME: Duration = Duration::from_secs(10);
const MAX_REMEMBERED: usize = 1 << 17;

/// A lease, the generation of a policy, and a user.
type Use = (i64, u64, String);

pub(super) struct Owners {
    front: Front,
    /// What was allowed since a moment.
    allowed: Mutex<(Instant, BTreeSet<Use>)>,
}

impl Owners {
    pub(super) fn new(front: Front) -> Self {
        Self { front, allowed: Mutex::new((Instant::now(), BTreeSet::new())) }
    }

    /// Judges renewals and puts. A missing lease passes, because each call has its own answer for that.
    pub(super) async fn judge(&self, access: &Access, leases: &[i64]) -> Result<(), Error> {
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
        let granted = self.front.grant(request, access.rights().user()).await?;
        if !access.rights().is_root() {
            self.with_allowed(access, granted.id, BTreeSet::insert);
        }
        Ok(granted)
    }

    pub(super) async fn enlist(&self, access: &Access, request: pb::CampaignRequest) -> Result<Candidate, Error> {
        let owner = access.rights().user().map(str::to_owned);
        self.front.enlist(request, owner).await
    }

    /// A revoke deletes keys, so no earlier yes counts.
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
