//! A client's call at the store that it has reached.
//!
//! Calls take production's entrance, [`serve`]. Half of the gets first try the fast read, as an embedded store does.
//! The thread of a fast read may stand still between its steps, while the store splits, installs a snapshot, or loses
//! its lease (V1).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use node::serve::{Call, Request, Response, serve};
use store::reads::{FastRead, UncheckedRead};
use store::{Found, Query, ReadAnswer};
use types::{RegionDescriptor, RequestError, Responder};

use super::Running;
use super::cell::{Life, Outgoing};
use crate::call::{CallId, Reply};
use crate::chance::Dice;
use crate::observation::Event;
use crate::observation::trace::Kind;

const ANSWERED: Kind = Kind { name: "answer", numbers: "request applied" };

const FAST_LEASE: Kind = Kind { name: "fast lease", numbers: "request region term" };

const FAST_ENGINE: Kind = Kind { name: "fast engine", numbers: "request" };

const FAST_CHECK: Kind = Kind { name: "fast check", numbers: "request passed" };

type CallResponder = Responder<Result<Response, RequestError>>;

/// The fast reads of a process that stand still, by the numbers of their requests. They end with the process.
pub(crate) type StalledReads = BTreeMap<u64, FastGet>;

/// A get on its way through the fast read.
pub(crate) struct FastGet {
    step: Step,
    /// The region of the lease.
    region: Arc<RegionDescriptor>,
    /// Goes to the entrance if the check fails.
    call: Call,
    responder: CallResponder,
}

/// The next step of a fast read.
enum Step {
    ReadEngine(FastRead<Bytes>),
    CheckGuard(UncheckedRead<Bytes>),
}

pub(crate) fn begin(running: &mut Running, id: CallId, number: u64, call: Call, dice: &mut Dice) -> Option<Duration> {
    let life = &running.life;
    let store = running.stepper.handle();
    let region = call.header.region_id;
    let command = if let Request::Write(command) = &call.request { Some(Arc::new(command.clone())) } else { None };
    life.observe(|| Event::Requested { number, region, command });
    if matches!(call.request, Request::Read(_)) {
        life.observe_lease(&store, region);
    }
    let responder = responder(life.clone(), id, number);
    let fast = match &call.request {
        Request::Read(Query::Get { family, key }) if dice.one_in(2) => FastRead::begin(&store, *family, key.clone()),
        _ => None,
    };
    let Some(read) = fast else {
        serve(&store, call, |result| responder.respond(result));
        return None;
    };
    // The fast read finds its region by the key, and ignores the client's header.
    let region = Arc::clone(&read.lease().range_guard.descriptor);
    let term = read.lease().term;
    life.note(FAST_LEASE, &[number, region.id.0, term.0]);
    life.observe(|| Event::LeaseHeld { region: region.id, term });
    FastGet { step: Step::ReadEngine(read), region, call, responder }.stall_or_step(running, number, dice)
}

impl FastGet {
    /// Most threads go on at once. Some lose their core for a moment, and a few for longer than an election or a split
    /// takes.
    fn stall_or_step(self, running: &mut Running, number: u64, dice: &mut Dice) -> Option<Duration> {
        let lasts = match dice.below(32) {
            0 => dice.millis(1, 600),
            1..8 => dice.micros(1, 3000),
            _ => return self.take_step(running, number, dice),
        };
        running.stalled_reads.insert(number, self);
        Some(lasts)
    }

    pub(crate) fn take_step(self, running: &mut Running, number: u64, dice: &mut Dice) -> Option<Duration> {
        let Self { step, region, call, responder } = self;
        let store = running.stepper.handle();
        match step {
            Step::ReadEngine(read) => {
                running.life.note(FAST_ENGINE, &[number]);
                let step = Step::CheckGuard(read.read_engine(&store));
                Self { step, region, call, responder }.stall_or_step(running, number, dice)
            }
            Step::CheckGuard(read) => {
                let value = read.finish(&store);
                running.life.note(FAST_CHECK, &[number, value.is_some().into()]);
                match value {
                    Some(value) => {
                        responder.respond(Ok(Response::Read(ReadAnswer { region, found: Found::Value(value) })))
                    }
                    None => serve(&store, call, |result| responder.respond(result)),
                }
                None
            }
        }
    }
}

/// Shows a call's result to the checkers, and sends it to the client.
fn responder(life: Life, id: CallId, number: u64) -> CallResponder {
    // The requests of a dead process are not recorded.
    let was_asked = life.is_alive();
    Responder::new(move |result: Result<Response, RequestError>| {
        if !was_asked {
            return;
        }
        if let Ok(Response::Read(ReadAnswer { region, found: Found::Value(_) })) = &result {
            life.observe(|| Event::KeyRead { region: Arc::clone(region) });
        }
        // The answer of a dead process reaches no client, so it promises nothing. The checkers still count it.
        let applied = matches!(result, Ok(Response::Written(_))) && life.is_alive();
        life.cell.recorder.note(life.cell.number, ANSWERED, &[number, u64::from(applied)]);
        life.cell.recorder.observe(life.cell.store, Event::Answered { number, applied });
        life.give(Outgoing::Reply(id, Reply::Region(result)));
    })
}
