//! Peers that miss their leader. The coordinator may know their regions' members, and a removed peer learns so of its
//! removal. If the region was merged meanwhile, only stores know that, and the coordinator names the stores (D13).

use std::collections::BTreeSet;

use slog::{debug, info};
use types::RegionId;

use super::call::{Answer, Call, Caller, Outcome};
use super::contract::{AgentEnv, Output};

/// Asks the coordinator about one region at a time.
#[derive(Default)]
pub(super) struct Orphans {
    /// The regions of the present pass. New regions wait for the next pass, so that each region gets its turn.
    pass: BTreeSet<RegionId>,
    next_pass: BTreeSet<RegionId>,
    is_asking: bool,
}

impl Orphans {
    pub(super) fn advance(&mut self, orphans: BTreeSet<RegionId>, out: &mut Vec<Output>) {
        self.next_pass.extend(orphans);
        if self.is_asking {
            return;
        }
        if self.pass.is_empty() {
            self.pass = std::mem::take(&mut self.next_pass);
        }
        if let Some(region) = self.pass.pop_first() {
            self.is_asking = true;
            out.push(Output::call(Caller::Orphans(region), Call::GetRegionById(region)));
        }
    }

    pub(super) fn answered(&mut self, env: &AgentEnv, region: RegionId, outcome: Outcome, out: &mut Vec<Output>) {
        self.is_asking = false;
        let logger = &env.logger;
        match outcome {
            Ok(Answer::Region(Some(known))) => {
                info!(logger, "told a peer without a leader who the members are";
                    "region_id" => region.0, "conf_ver" => known.epoch.conf_ver, "members" => ?known.peers);
                env.store.tell_members(region, known.epoch, known.peers);
            }
            // The region may have been merged, or be about to report: the peer stays until a store proves the merge.
            Ok(Answer::Region(None)) => {
                debug!(logger, "the coordinator does not know a region without a leader"; "region_id" => region.0);
                self.is_asking = true;
                out.push(Output::call(Caller::Orphans(region), Call::GetStores));
            }
            Ok(Answer::Stores(stores)) => env.store.tell_unknown(region, stores),
            Ok(other) => other.unexpected(),
            Err(error) => {
                debug!(logger, "cannot ask about a region without a leader"; "region_id" => region.0, "reason" => %error);
            }
        }
    }
}
