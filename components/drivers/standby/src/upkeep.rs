//! The background work of a replicator's run: its heartbeats, its hold at the primary, the copy of the *policy* (the
//! users, roles and quotas), and the search for faults (M11, M13, M14, M20).
//!
//! A *hold* is a named service GC safe point. The replicator's hold keeps the changes that the standby lacks. A *fault*
//! is something other than its lag that would keep the standby from taking over.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{Either, select, try_join, try_join3};
use txn::watch::WatchError;
use types::{StandbyFault, Timestamp, planted};

use crate::error::{Error, Result};
use crate::record::{Known, Record};
use crate::run::Run;
use crate::sets::PRIMARY_TIMEOUT;
use crate::site::{Site, Standby, Survey};

/// How often the replicator reports its checkpoint to the standby's coordinator, and renews its hold at the primary.
pub(crate) const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// How often the replicator copies the policy, and looks for faults.
const POLICY_PERIOD: Duration = Duration::from_secs(5);
/// A policy that has not been copied for this time is a fault.
const MAX_POLICY_AGE: Duration = Duration::from_secs(30);

/// The result of a look at both clusters.
pub(crate) struct Findings {
    pub(crate) known: Known,
    pub(crate) standby_has_rights: bool,
    is_primary_fenced: bool,
}

impl Findings {
    /// Returns whether a promotion would open all keys, and no person has accepted that.
    pub(crate) fn lacks_rights(&self) -> bool {
        self.known.has_rights && !self.standby_has_rights && !self.known.without_rights
    }

    fn fault(&self) -> Option<StandbyFault> {
        if self.is_primary_fenced {
            return Some(StandbyFault::PrimaryFenced);
        }
        StandbyFault::of_rights(self.known.has_rights, self.standby_has_rights).filter(|_| !self.known.without_rights)
    }
}

impl Standby<'_> {
    /// Asks both clusters about themselves. `without_rights` says whether a person accepts that rights are on only at
    /// the primary.
    pub(crate) async fn survey(&self, primary: &Site, without_rights: bool) -> Result<Findings> {
        let (survey, role) = try_join(self.outside.survey(primary), primary.role()).await?;
        let Survey { servers, primary_has_rights, standby_has_rights } = survey;
        let without_rights = without_rights && primary_has_rights && !standby_has_rights;
        let known = Known { servers, has_rights: primary_has_rights, without_rights, band: role.band };
        Ok(Findings { known, standby_has_rights, is_primary_fenced: role.is_standby() })
    }
}

impl Run<'_> {
    /// Runs `work` together with three background loops, which send heartbeats, renew the hold, and copy the policy.
    /// The loops are independent, so that heartbeats go on during a short outage of the primary.
    pub(crate) async fn beside<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let upkeep = try_join3(self.keep_reporting(), self.keep_history(), self.keep_policy());
        let outcome = match select(pin!(work), pin!(upkeep)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right((Err(error), _)) => Err(error),
        };
        // Persist the failure, so that `status` shows it and a restart does not resume. For example, a corrected
        // setting at the primary does not bring back the range deletes that the watch has missed. A removed hold needs
        // no record, because each later run finds it again, and a person may set it again.
        if let Err(Error::Unfit { fault, cause, .. }) = &outcome
            && *fault != StandbyFault::HoldRemoved
        {
            self.owner.save(&Record { stopped: Some(cause.clone()), ..self.stored().await? }).await?;
        }
        outcome
    }

    /// Reads the stored record. A cancelled write may still commit, so this first ends all running transactions at the
    /// standby.
    async fn stored(&self) -> Result<Record> {
        self.owner.site.client.enforce_epoch(self.owner.role().epoch).await?;
        Record::needed(self.owner.record().await?)
    }

    async fn keep_reporting(&self) -> Result<Infallible> {
        loop {
            self.owner.report().await?;
            self.pause(REPORT_PERIOD).await;
        }
    }

    /// Renews the hold after each progress. Without progress the hold runs down, so that a standby that is stuck does
    /// not fill the primary's disks for ever. Fails if somebody has removed the hold, or if the primary's coordinator
    /// has not answered for long.
    async fn keep_history(&self) -> Result<Infallible> {
        let host = self.owner.site.client.host();
        let mut answered_at = host.now();
        loop {
            // Take a timestamp even when there is no hold to renew. That keeps the client's estimate of the primary's
            // time fresh, which the lag is computed from.
            let outcome = match self.primary.client.timestamp().await {
                Ok(_) => {
                    answered_at = host.now();
                    self.look_after_hold().await
                }
                Err(error) if host.now().since(answered_at) < PRIMARY_TIMEOUT => Err(error.into()),
                Err(error) => return Err(Error::Failed(format!("the primary gives no timestamp: {error}"))),
            };
            match outcome {
                Ok(()) => {}
                Err(removal @ WatchError::HoldRemoved { .. }) => {
                    // A switchover removes the hold too. It has then taken the epoch, and this report fails.
                    self.owner.report().await?;
                    return Err(removal.into());
                }
                Err(error) => self.standby.tell(&format!("the hold at the primary is not renewed: {error}")),
            }
            self.pause(REPORT_PERIOD).await;
        }
    }

    async fn look_after_hold(&self) -> Result<(), WatchError> {
        let client = &self.primary.client;
        let hold = self.standby.hold_of(self.owner.site);
        // Read the flag first, so that the timestamp is at least that of the progress.
        let has_progress = self.has_progress.swap(false, Ordering::Relaxed);
        let at = *self.held.lock();
        if at == Timestamp::ZERO {
            return Ok(());
        }
        // `planted!` switches on a deliberate bug for mutation tests, and is false in production.
        if has_progress || planted!("hold-renewed-without-progress") {
            let renewed = client.renew_hold(&hold, at, Timestamp::MAX).await;
            self.has_progress.fetch_or(renewed.is_err(), Ordering::Relaxed);
            return renewed.map(drop);
        }
        match client.has_hold(&hold.name).await? {
            Some(false) => Err(WatchError::HoldRemoved { name: hold.name }),
            Some(true) | None => Ok(()),
        }
    }

    /// Copies the policy periodically, and tells both coordinators of the standby's fault. A temporary failure does not
    /// end the run, because the keys matter more.
    async fn keep_policy(&self) -> Result<Infallible> {
        let host = self.owner.site.client.host();
        // A fault from an earlier run stays until a copy succeeds. Otherwise each restart would hide it for a while.
        let mut fault = self.owner.role().fault.filter(|fault| fault.lets_keys_pass());
        let mut copied_at = host.now();
        let mut stored_at_primary = None;
        loop {
            match self.copy_policy().await {
                Ok(found) => (fault, copied_at) = (found, host.now()),
                Err(Error::Failed(cause) | Error::Unreachable(cause)) => {
                    self.standby.tell(&format!("the users are not copied: {cause}"));
                }
                Err(refusal) => return Err(refusal),
            }
            // Missing rights are the worse fault, and a failover checks for them.
            if host.now().since(copied_at) >= MAX_POLICY_AGE && fault != Some(StandbyFault::RightsOff) {
                fault = Some(StandbyFault::UsersLate);
            }
            if self.owner.role().fault != Some(StandbyFault::Switching) {
                self.owner.set_fault(fault);
            }
            if stored_at_primary != Some(fault) {
                let is_stored = self.standby.outside.report(self.primary, self.owner.site.id, fault).await;
                stored_at_primary = is_stored.then_some(fault);
            }
            self.pause(POLICY_PERIOD).await;
        }
    }

    /// Renews the facts about the primary, and copies its policy. Returns the fault that the survey has found.
    async fn copy_policy(&self) -> Result<Option<StandbyFault>> {
        let without_rights = self.known.lock().without_rights;
        let findings = self.standby.survey(self.primary, without_rights).await?;
        let fault = findings.fault();
        *self.known.lock() = findings.known;
        // Copy after the survey. The standby then has the user with root that its `auth enable` needs.
        self.standby.outside.copy_policy(self.primary).await?;
        Ok(fault)
    }
}
