//! Asks every region whether it serves, where there are no clients that could notice.

use std::time::Duration;

use bytes::Bytes;
use node::serve::{Request, Response};
use store::{Found, Query, ReadAnswer};
use types::{ClusterKind, ColumnFamily, RegionDescriptor, RequestHeader};

use super::LIVENESS_BOUND;
use crate::call::{Call, CallId, Reply};
use crate::clients::{self, FIRST_PROBE};
use crate::phases;
use crate::simulation::Simulation;
use crate::world::{World, Wrong};

/// How long an answer is waited for before the question is asked again.
const ASK_INTERVAL: Duration = Duration::from_millis(300);

/// What the probe of a region waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    Put,
    Get,
    Delete,
    Done,
}

/// A region, its probe, and the id of the probe's last call.
type Probed = (RegionDescriptor, Probe, u64);

const PROBE_VALUE: Bytes = Bytes::from_static(b"here");

impl Probe {
    /// What comes next after an answer; nothing when it must be asked again.
    fn after(self, region: &RegionDescriptor, reply: Reply) -> Result<Option<Self>, Wrong> {
        let Reply::Region(Ok(reply)) = reply else { return Ok(None) };
        Ok(match (self, reply) {
            (Self::Put, Response::Written(_)) => Some(Self::Get),
            (Self::Get, Response::Read(ReadAnswer { found: Found::Value(Some(value)), .. }))
                if value == PROBE_VALUE =>
            {
                Some(Self::Delete)
            }
            (Self::Get, Response::Read(ReadAnswer { found: Found::Value(value), .. })) => {
                return Err(format!("region {} answered {value:?} for what was just written to it", region.id));
            }
            (Self::Delete, Response::Written(_)) => Some(Self::Done),
            _ => None,
        })
    }
}

/// Every region must serve a write and a read, and is left as it was.
pub(crate) fn serve_again(simulation: &mut Simulation) -> Result<(), Wrong> {
    phases::start_again(simulation)?;
    let mut probes = probes_for_regions(&simulation.world, &[])?;
    let mut ask_again = simulation.world.now;
    let deadline = simulation.world.now + LIVENESS_BOUND;
    while probes.iter().any(|(_, probe, _)| *probe != Probe::Done) {
        for (id, reply) in std::mem::take(&mut simulation.clients.probe_replies) {
            let asked = probes.iter_mut().find(|(_, _, asked)| *asked == id.0);
            if let Some((region, probe, asked)) = asked
                && let Some(following) = probe.after(region, reply)?
            {
                (*probe, *asked) = (following, 0);
            }
        }
        if simulation.world.now >= ask_again {
            ask_again = simulation.world.now + ASK_INTERVAL;
            // A split or merge that was ordered before the healing may end only now.
            probes = probes_for_regions(&simulation.world, &probes)?;
            for (region, probe, asked) in &mut probes {
                let Some(call) = probe_call(&simulation.world, region, *probe) else { continue };
                if simulation.world.shape.kind != ClusterKind::Raw {
                    // A store with a layer refuses raw requests.
                    *probe = Probe::Done;
                } else {
                    *asked = FIRST_PROBE + simulation.world.recorder.number_request();
                    clients::send_call(&mut simulation.world, CallId(*asked), call);
                }
            }
        }
        if simulation.world.now > deadline {
            let silent = probes.iter().filter(|(_, probe, _)| *probe != Probe::Done);
            let silent: Vec<_> = silent.map(|(region, probe, _)| format!("{} ({probe:?})", region.id)).collect();
            return Err(format!(
                "regions do not serve within {} simulated seconds after everything was healed: {}",
                LIVENESS_BOUND.as_secs(),
                silent.join(", ")
            ));
        }
        simulation.step()?;
    }
    Ok(())
}

/// One probe for each region that exists now. An earlier probe continues if its region still has the same range.
fn probes_for_regions(world: &World, earlier: &[Probed]) -> Result<Vec<Probed>, Wrong> {
    let regions = world.living_regions()?;
    let probe = |region: &RegionDescriptor| {
        let same = earlier.iter().find(|(old, ..)| (old.id, old.epoch.version) == (region.id, region.epoch.version));
        same.cloned().unwrap_or_else(|| (region.clone(), Probe::Put, 0))
    };
    Ok(regions.iter().map(probe).collect())
}

/// A probe's call to the present leader of the region.
fn probe_call(world: &World, region: &RegionDescriptor, probe: Probe) -> Option<Call> {
    let leads = |node: &&crate::node::Node| {
        node.loss.is_none() && node.running().is_some_and(|running| running.leads(region.id))
    };
    let term = |node: &&crate::node::Node| {
        node.running().and_then(|running| running.stepper.handle().region(region.id)).map(|view| view.term)
    };
    let to = world.nodes.iter().filter(leads).max_by_key(term)?.store;
    let header = RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() };
    // Clients do not use this column family. The start is the only key that each region has.
    let (family, key) = (ColumnFamily::Lock, region.range.start.clone());
    let request = match probe {
        Probe::Put => Request::Write(apply::build::batch(vec![apply::build::put(family, key, PROBE_VALUE)])),
        Probe::Get => Request::Read(Query::Get { family, key }),
        Probe::Delete => Request::Write(apply::build::batch(vec![apply::build::delete(family, key)])),
        Probe::Done => return None,
    };
    Some(Call::Region { to, header, request, replica_read: false })
}
