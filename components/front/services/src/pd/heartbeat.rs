//! The stream `RegionHeartbeat`, on which a store reports the regions that it leads, and gets the coordinator's
//! commands (operator steps).
//!
//! An accepted report is answered with the command for its region, if there is one. Commands are also sent between
//! reports. Such a command is dropped if the region's epoch or leader has changed since it was given.
//!
//! A stale or invalid report is answered with an error in the header. That answer names the region, its epoch and the
//! reporting peer. The stream stays open, because the store's other regions are not affected. The stream ends if the
//! store is unknown, if it belongs to another cluster, or if this coordinator does not lead. The store must then open a
//! new one.

use std::time::Duration;

use coordinator::api::convert;
use metadata::{CoordinatorError, Request, View};
use observe::metrics::coordinator::CoordinatorRequest;
use placement::RegionCommand;
use proto::pdpb;
use slog::debug;
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};
use tonic::{Status, Streaming};
use types::{ClusterId, RegionId};

use super::bridge::Bridge;
use super::call::{answer, check_cluster, header};
use super::commands::Binding;
use super::exchange::Exchange;
use super::refusal::{Refusal, status};

/// A stream carries an answer without a command at this interval, so that each end notices when the other is gone.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

/// One store's stream.
pub(super) struct HeartbeatExchange {
    bridge: Bridge,
    cluster: ClusterId,
    reports: Streaming<pdpb::RegionHeartbeatRequest>,
    binding: Binding,
    commands: mpsc::Receiver<pdpb::RegionHeartbeatResponse>,
    keepalive: Interval,
}

impl HeartbeatExchange {
    pub(super) fn new(
        bridge: Bridge,
        cluster: ClusterId,
        reports: Streaming<pdpb::RegionHeartbeatRequest>,
        keepalive_interval: Duration,
    ) -> Self {
        let (binding, commands) = bridge.commands().open();
        let mut keepalive = interval_at(Instant::now() + keepalive_interval, keepalive_interval);
        keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { bridge, cluster, reports, binding, commands, keepalive }
    }

    fn with_header(&self, command: pdpb::RegionHeartbeatResponse) -> pdpb::RegionHeartbeatResponse {
        pdpb::RegionHeartbeatResponse { header: Some(header(self.cluster, None)), ..command }
    }

    /// Passes a report to the coordinator. Returns the command or the error for the store, if there is one.
    async fn take(
        &mut self,
        report: pdpb::RegionHeartbeatRequest,
    ) -> Result<Option<pdpb::RegionHeartbeatResponse>, Status> {
        let measure = self.bridge.measure(CoordinatorRequest::RegionHeartbeat);
        check_cluster(&report, self.cluster).inspect_err(|_| measure.failed())?;
        let about = pdpb::RegionHeartbeatResponse {
            region_id: report.region.as_ref().map_or(0, |region| region.id),
            region_epoch: report.region.as_ref().and_then(|region| region.region_epoch),
            target_peer: report.leader,
            ..Default::default()
        };
        let refusal = match self.hand_over(report).await {
            Ok(command) => return Ok(command.map(|command| self.with_header(convert::region_command(command)))),
            Err(refusal) => refusal,
        };
        measure.failed();
        debug!(self.bridge.logger(), "region heartbeat refused"; "region_id" => about.region_id, "why" => ?refusal);
        let objection: pdpb::RegionHeartbeatResponse = answer(self.cluster, Err(refusal))?;
        Ok(Some(pdpb::RegionHeartbeatResponse { header: objection.header, ..about }))
    }

    async fn hand_over(&mut self, report: pdpb::RegionHeartbeatRequest) -> Result<Option<RegionCommand>, Refusal> {
        let report = Box::new(convert::region_report(report)?);
        let store = report.leader.store_id;
        match self.bridge.ask(|reply| Request::RegionHeartbeat { report, reply }).await {
            Ok(command) => {
                self.binding.bind(store);
                Ok(command)
            }
            Err(unknown @ CoordinatorError::StoreNotFound { .. }) => Err(Refusal::Call(status(&unknown))),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns whether the region still has the epoch and the leader for which the command was given.
async fn is_current(bridge: &Bridge, command: &pdpb::RegionHeartbeatResponse) -> bool {
    let region = RegionId(command.region_id);
    let epoch = command.region_epoch;
    let leader = command.target_peer;
    let query = move |view: View<'_>| {
        let Some(known) = view.region(region) else { return Ok(false) };
        let is_led = leader.is_none_or(|leader| known.leader().is_some_and(|known| known.id.0 == leader.id));
        Ok(is_led && epoch.is_none_or(|epoch| known.descriptor().epoch == epoch.into()))
    };
    bridge.query(query).await.unwrap_or(false)
}

impl Exchange for HeartbeatExchange {
    type Answer = pdpb::RegionHeartbeatResponse;

    async fn next(&mut self) -> Result<Option<pdpb::RegionHeartbeatResponse>, Status> {
        loop {
            // All three futures are safe to cancel, so nothing is lost when another one completes first.
            tokio::select! {
                Some(command) = self.commands.recv() => {
                    if is_current(&self.bridge, &command).await {
                        return Ok(Some(self.with_header(command)));
                    }
                }
                _ = self.keepalive.tick() => return Ok(Some(self.with_header(Default::default()))),
                report = self.reports.message() => {
                    let Some(report) = report? else { return Ok(None) };
                    if let Some(answer) = self.take(report).await? {
                        return Ok(Some(answer));
                    }
                }
            }
        }
    }
}
