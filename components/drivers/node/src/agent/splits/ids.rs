//! Ids for new regions from the coordinator.

use std::collections::BTreeMap;

use proto::pdpb::SplitReason;
use slog::info;
use store::{SplitConfig, SplitIdsAnswer, StoreHandle};
use types::{RegionDescriptor, RegionId, Responder};

use super::requested::SplitRequests;
use crate::agent::call::{Answer, Call, Caller, Outcome};
use crate::agent::contract::{AgentEnv, Output};

/// Most calls under way at a time. A further split is told that there are no ids now.
const MAX_CALLS: usize = 64;

/// The store's request for the ids of `count` new regions.
pub(in crate::agent) struct IdRequest {
    pub(in crate::agent) region: RegionDescriptor,
    pub(in crate::agent) count: usize,
    pub(in crate::agent) responder: Responder<Option<SplitIdsAnswer>>,
}

/// The calls for ids that are under way.
pub(in crate::agent) struct IdCalls {
    config: SplitConfig,
    requests: SplitRequests,
    last_number: u64,
    open: BTreeMap<u64, (RegionId, Responder<Option<SplitIdsAnswer>>)>,
}

impl IdCalls {
    pub(in crate::agent) fn new(config: SplitConfig, requests: SplitRequests) -> Self {
        Self { config, requests, last_number: 0, open: BTreeMap::new() }
    }

    pub(in crate::agent) fn requests(&self) -> &SplitRequests {
        &self.requests
    }

    pub(in crate::agent) fn ask(&mut self, env: &AgentEnv, request: IdRequest, out: &mut Vec<Output>) {
        let IdRequest { region, count, responder } = request;
        let Some(count) = u32::try_from(count).ok().filter(|_| self.open.len() < MAX_CALLS) else {
            return responder.respond(None);
        };
        self.last_number += 1;
        self.open.insert(self.last_number, (region.id, responder));
        let reason = self.reason(&env.store, region.id);
        out.push(Output::call(Caller::SplitIds(self.last_number), Call::AskSplit { region, count, reason }));
    }

    pub(in crate::agent) fn answered(&mut self, env: &AgentEnv, number: u64, outcome: Outcome) {
        let (region, responder) = self.open.remove(&number).expect("a call has one outcome");
        match outcome {
            Ok(Answer::SplitIds(ids)) => responder.respond(Some(ids)),
            Ok(other) => other.unexpected(),
            Err(error) => {
                info!(env.logger, "no ids for new regions"; "region_id" => region.0, "reason" => %error);
                responder.respond(None);
            }
        }
    }

    /// Why a region is split: pd-server scatters the parts of a busy region.
    fn reason(&self, store: &StoreHandle, region: RegionId) -> SplitReason {
        if self.requests.has(region) {
            return SplitReason::Admin;
        }
        let size = store.region_size(region).unwrap_or_default();
        if self.config.is_exceeded_by(size) { SplitReason::Size } else { SplitReason::Load }
    }
}
