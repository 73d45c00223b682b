//! The clients of a cluster: raw ones in [`workload`], and transactional ones in `txn`. `at_members` runs their calls
//! at embedded members.

pub(crate) mod at_members;
pub mod intercepted;
pub(crate) mod txn;
pub mod workload;

use std::time::Duration;

use types::Instant;

use self::txn::clients::TxnClients;
use self::workload::{Workload, WorkloadConfig};
use crate::call::{Call, CallId, ClientId, Reply, Wires};
use crate::chance::Dice;
use crate::node::Endpoint;
use crate::observation::trace::Kind;
use crate::process::txn_messages;
use crate::setup::shape::Shape;
use crate::world::happening::Happening;
use crate::world::wire::{Cargo, Packet};
use crate::world::{World, Wrong, hosting};

/// Calls from here on are the simulation's own probes, and not the clients'.
pub(crate) const FIRST_PROBE: u64 = 1 << 60;

const REPLIED: Kind = Kind { name: "reply", numbers: "id" };

/// The raw and the transactional clients of a run. They share one endpoint of the network.
#[derive(Default)]
pub(crate) struct Clients {
    /// None where guests or transactional clients do the work.
    pub(crate) workload: Option<Workload>,
    /// What was said of the workload at the end.
    pub(crate) judged: Option<workload::Report>,
    outputs: ClientOutputs,
    pub(crate) probe_replies: Vec<(CallId, Reply)>,
    /// Only in a cluster that does not begin raw.
    pub(crate) transactional: Option<TxnClients>,
    /// The planned run of the transactional clients.
    wakes_at: Option<Instant>,
    /// While the race for the kind is open: the clients that work if the raw client wins.
    raw_clients: Option<Workload>,
}

impl Clients {
    pub(crate) fn new(workload: Option<Workload>) -> Self {
        Self { workload, ..Self::default() }
    }

    /// Lets the clients do something, sends what they want sent, and wakes them when they want it.
    pub(crate) fn ask(&mut self, world: &mut World, work: impl FnOnce(&mut Workload, Instant, &mut ClientOutputs)) {
        let Some(workload) = &mut self.workload else { return };
        let mut outputs = std::mem::take(&mut self.outputs);
        work(workload, world.now, &mut outputs);
        for (id, call) in outputs.calls.drain(..) {
            send_call(world, id, call);
        }
        for (client, at) in outputs.wakes.drain(..) {
            world.schedule.plan(at.max(world.now), Happening::WakeClient(client));
        }
        self.outputs = outputs;
    }

    /// Hands a reply to its probe or its client.
    fn answer(&mut self, world: &mut World, id: CallId, reply: Reply) {
        if id.0 >= FIRST_PROBE {
            self.probe_replies.push((id, reply));
        } else {
            self.ask(world, |workload, now, outputs| workload.on_reply(now, id, reply, outputs));
        }
    }

    /// A packet arrives at the clients.
    pub(crate) fn take_packet(&mut self, world: &mut World, packet: Packet) -> Result<(), Wrong> {
        match packet.cargo {
            Cargo::Reply { id, reply } => {
                world.recorder.note(0, REPLIED, &[id.0]);
                self.answer(world, id, *reply);
            }
            Cargo::Txn(message) => txn_messages::receive(world, packet.from, packet.to, *message)?,
            _ => {}
        }
        Ok(())
    }
}

/// What clients want done; done when they have had their say.
#[derive(Default)]
pub(crate) struct ClientOutputs {
    calls: Vec<(CallId, Call)>,
    wakes: Vec<(ClientId, Instant)>,
}

impl Wires for ClientOutputs {
    fn call(&mut self, id: CallId, call: Call) {
        self.calls.push((id, call));
    }

    fn wake_at(&mut self, client: ClientId, at: Instant) {
        self.wakes.push((client, at));
    }
}

/// How busy clients are.
pub(crate) fn draw_workload(shape: &Shape, dice: &mut Dice) -> WorkloadConfig {
    let mut config = WorkloadConfig {
        clients: dice.within(4, 24) as u32,
        split_keys: shape.split_keys.clone(),
        registers_per_region: dice.within(2, 8) as u32,
        rest: if dice.one_in(2) { dice.millis(1, 20) } else { dice.millis(20, 300) },
        large_values_one_in: if dice.one_in(4) { 16 } else { 256 },
        ..WorkloadConfig::default()
    };
    if shape.has_long_absences {
        // Clients that wait for the absent member write too little.
        config.replica_reads_one_in = u64::MAX;
    }
    if shape.has_small_disks() {
        // A few of them would fill what is kept back.
        config.large_values_one_in = u64::MAX;
    }
    config
}

pub(crate) fn send_call(world: &mut World, id: CallId, call: Call) {
    if world.static_cluster.is_some() {
        return at_members::call_member(world, id, call);
    }
    let to = match &call {
        Call::Region { to, .. } => Endpoint(to.0 as usize - 1),
        _ => hosting::entrance(world),
    };
    let cargo = Cargo::Call { id, call: Box::new(call) };
    world.send(Duration::ZERO, Packet { from: world.clients_endpoint(), to, cargo });
}
