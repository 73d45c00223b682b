//! The replicator as a process: it waits for its turn, starts runs, and ends when only an operator can help (M11, M12,
//! M20).
//!
//! A *replicator* copies the changes of a primary cluster to its standby. Several replicators may be started for one
//! standby. Only the one that owns the standby's *epoch*, a fencing token, is active, and the others are spares. A
//! *run* is the time for which a replicator owns one epoch.

use std::time::Duration;

use types::{ClusterRole, StandbyFault, Timestamp, planted};

use crate::error::{Error, Result};
use crate::owner::Owner;
use crate::record::{ROLLS_BACK, Record};
use crate::run::Run;
use crate::site::Standby;
use crate::upkeep::REPORT_PERIOD;

/// A replicator takes over when the owner of the epoch has sent no heartbeat to the coordinator for this time.
const SILENCE: Duration = Duration::from_secs(10);

const ANOTHER_OWNER: &str = "another replicator or command is at work, or was until a moment ago";
const TWO_STANDBYS: &str = "the primary is a standby too: repeat a switchover only if it has stopped at this cluster";

impl Standby<'_> {
    /// Runs the replicator. It waits while this cluster is a primary, or while another replicator is active. It returns
    /// only with an error that needs an operator.
    pub async fn replicate(&self) -> Error {
        let mut epoch = Timestamp::ZERO;
        let mut last_address = None;
        loop {
            match Box::pin(self.replicate_once(&mut epoch, &mut last_address)).await {
                Ok(reason) => self.tell(&format!("the replicator waits: {reason}")),
                Err(Error::Failed(cause) | Error::Unreachable(cause) | Error::Full(cause)) => {
                    self.tell(&format!("the replicator begins again: {cause}"))
                }
                Err(refusal) => return refusal,
            }
            self.own.client.host().sleep(REPORT_PERIOD).await;
        }
    }

    /// Replicates under one epoch until an error occurs, or returns the reason why the replicator must wait.
    ///
    /// `epoch` is the last epoch that this replicator has tried to take. If the standby still has it, the replicator
    /// need not wait for a missed heartbeat.
    async fn replicate_once(&self, epoch: &mut Timestamp, last_address: &mut Option<String>) -> Result<&'static str> {
        let role = self.own.role().await?;
        let Some(record) = Record::newest(&self.own, role).await? else {
            // `planted!` switches on a deliberate bug for mutation tests. In production this branch never runs.
            if let Some(address) = last_address.as_ref().filter(|_| planted!("replicator-orders-full-sync")) {
                self.create(address, true).await?;
            }
            return Ok(if role.is_standby() { "this standby has no primary" } else { "this cluster is a primary" });
        };
        *last_address = Some(record.address.clone());
        if role.epoch != *epoch && self.own.client.timestamp().await?.since(role.heard) < SILENCE {
            return Ok(ANOTHER_OWNER);
        } else if record.stopped.as_deref() == Some(ROLLS_BACK) {
            // A failover is rolling this standby back to its checkpoint. Wait, and do not exit: this cluster needs its
            // replicator again when it becomes a standby later. Do not take over either, although the failover sends no
            // heartbeats while it rolls back.
            return Ok(ROLLS_BACK);
        }
        let outcome = Box::pin(self.run_once(role, &record, epoch)).await;
        if let Some(fault) = outcome.as_ref().err().and_then(Error::fault) {
            // A command that has taken the epoch since then may have ended the fault.
            let present = self.own.role().await?;
            if present.epoch != role.epoch && present.epoch != *epoch {
                return Ok(ANOTHER_OWNER);
            }
            *epoch = self.own.client.timestamp().await?;
            self.publish(fault, Owner::claim_with(&self.own, present, *epoch).await?, &record).await?;
        }
        outcome
    }

    /// Takes a new epoch, and follows the primary. `role` and `record` are the state that the caller has checked.
    async fn run_once(&self, role: ClusterRole, record: &Record, epoch: &mut Timestamp) -> Result<&'static str> {
        // Health advises the repeat of an interrupted switchover. No lesser fault may replace that advice.
        if self.primary_of_interrupted(role, record).await?.is_some() {
            return Ok(TWO_STANDBYS);
        }
        // This check asks each region of the primary. So a replicator without a route leaves the epoch to a spare one.
        let primary = self.primary_of(record).await?;
        let theirs = primary.role().await?;
        if theirs.is_standby() {
            let of_primary = Record::newest(&primary, theirs).await?;
            self.check_not_taken(of_primary.as_ref())?;
            if of_primary.is_some() || role.fault.is_some_and(|fault| !fault.lets_keys_pass()) {
                return Ok(TWO_STANDBYS);
            }
            // The primary is only fenced. Follow it once health shows that. A cluster below level 3 stores no fault, so
            // only its lag can show that no site takes writes.
            if role.fault != Some(StandbyFault::PrimaryFenced) {
                *epoch = self.own.client.timestamp().await?;
                let owner = Owner::claim_with(&self.own, role, *epoch).await?;
                return self.publish(StandbyFault::PrimaryFenced, owner, record).await.map(|()| TWO_STANDBYS);
            }
        }
        *epoch = self.own.client.timestamp().await?;
        // The checks above have passed, so a fault that has stopped an earlier replicator or a switchover has ended.
        let role = ClusterRole { fault: role.fault.filter(|fault| fault.lets_keys_pass()), ..role };
        let run = Run::begin(self, Owner::claim_with(&self.own, role, *epoch).await?, &primary, record).await?;
        let work = async {
            let sets = run.open().await?;
            self.tell(&format!("the replicator follows cluster {} at {}", primary.id.0, primary.address));
            run.follow(sets, None).await
        };
        match run.beside(Box::pin(work)).await {
            Ok(()) => Ok("it has followed enough"),
            // A recovered primary shows first as a lost history or a lost hold, and a replaced one as a refusal. Both
            // need other advice.
            Err(error) if error.fault().is_some() => self.primary_of(&run.record()).await.and(Err(error)),
            Err(error) => Err(error),
        }
    }

    /// Stores at both coordinators the fault that ends a replicator or a switchover, so that health shows its remedies.
    pub(crate) async fn publish(&self, fault: StandbyFault, owner: Owner<'_>, record: &Record) -> Result<()> {
        owner.set_fault(Some(fault));
        owner.release().await?;
        // A primary that is not told still sees the growing lag.
        if let Ok(primary) = self.connect(record).await {
            self.outside.report(&primary, self.own.id, Some(fault)).await;
        }
        Ok(())
    }
}
