//! A primary and its standby, with a replicator at each site.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use tokio::runtime::Runtime;

use super::words;
use crate::harness::options::Options;
use crate::harness::{clients, wait};
use crate::sides::children::Process;
use crate::sides::site::{Plan, Site};
use crate::targets::turns::directory;

const ROUND_TRIP: Duration = Duration::from_millis(50);
/// Only a hang keeps a command or a catch-up going for so long.
const LIMIT: Duration = Duration::from_secs(900);
/// Each look at the checkpoint starts a program, which takes CPU from the sites.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// A site with its replicator, which waits while the site is the primary.
pub struct Member {
    pub replicator: Process,
    pub site: Site,
}

pub struct Pair {
    pub primary: Member,
    pub standby: Member,
    /// For the clients and the relays.
    pub runtime: Runtime,
}

impl Pair {
    /// Starts two empty sites with so many servers each. The standby follows when this returns.
    pub fn start(program: &Path, servers: usize, options: &Options) -> Result<Self, String> {
        let runtime = clients::runtime()?;
        let plan = Plan { program, servers, round_trip: ROUND_TRIP };
        let east = Site::start(plan, directory(options)?, &runtime)?;
        let west = Site::start(plan, directory(options)?, &runtime)?;
        start_command(&west, &east, &["create", &east.endpoints().join(",")])?.finish(LIMIT)?;
        let at_east = start_command(&east, &west, &["replicate"])?;
        let at_west = start_command(&west, &east, &["replicate"])?;
        let primary = Member { replicator: at_east, site: east };
        let standby = Member { replicator: at_west, site: west };
        let mut pair = Self { primary, standby, runtime };
        pair.catch_up()?;
        Ok(pair)
    }

    /// Waits until the standby has all writes that the primary has acknowledged so far.
    pub fn catch_up(&mut self) -> Result<(), String> {
        let goal = self.runtime.block_on(self.primary.site.transactions(&self.runtime)?.timestamp()).map_err(words)?;
        let deadline = Instant::now() + LIMIT;
        loop {
            self.standby.replicator.check()?;
            let status: Value = serde_json::from_str(&self.command(&["--json"])?).map_err(words)?;
            if status["checkpoint"].as_u64() >= Some(goal.get()) {
                return Ok(());
            } else if Instant::now() > deadline {
                return Err(format!("the standby has not reached {goal} within {} s: {status}", LIMIT.as_secs()));
            }
            wait::pause(LOOK_PERIOD);
        }
    }

    /// Fails unless the standby has the primary's keys.
    pub fn verify(&self) -> Result<(), String> {
        self.command(&["verify"]).map(drop)
    }

    /// Swaps the roles of the sites, and their places in the pair.
    pub fn switch_over(&mut self) -> Result<(), String> {
        self.command(&["switchover"])?;
        std::mem::swap(&mut self.primary, &mut self.standby);
        Ok(())
    }

    /// Runs `ctl standby` at the standby's site, and gives its output.
    fn command(&self, words: &[&str]) -> Result<String, String> {
        start_command(&self.standby.site, &self.primary.site, words)?.finish(LIMIT)
    }
}

fn start_command(at: &Site, source: &Site, words: &[&str]) -> Result<Process, String> {
    let certificates = format!("--source-certs-dir={}", source.certificates().display());
    at.start_ctl(words[0].trim_start_matches('-'), &[&["standby", &certificates], words].concat())
}
