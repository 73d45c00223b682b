//! Transfers of snapshots: each has its own stream, which delivers in order until it breaks. Then another stream
//! follows.
//!
//! Each stream begins with its own Hello (D14), as in production. The packets of a stream have numbers, and a missing
//! packet breaks the stream. A stream without an answer for long is broken too; this is how a dead receiver is noticed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use region::RegionMessage;
use snapshot::{Answer, Chunk, Delivery, DeliveryStep, ReceptionStep, Refusal, RefusalKind};
use types::{RegionId, StoreId};

use super::delivery;
use crate::node::Endpoint;
use crate::node::due::Due;
use crate::node::streams::{Inbound, Piece, StreamId, Word};
use crate::observation::trace::Kind;
use crate::world::wire::{Cargo, Packet};
use crate::world::{World, Wrong, hosting};

/// A stream on which nothing came for so long is broken, by the clock of the waiting end.
const SILENCE: Duration = Duration::from_secs(3);

/// How often a snapshot is offered anew on another stream.
const MOST_STREAMS: u32 = 12;

/// How long a snapshot that waits for its region's children rests before it tries again.
const HELD_PAUSE: Duration = Duration::from_millis(1);

/// How much of a received snapshot is looked through in one step.
const VERIFY_BYTES: usize = 16 << 10;

/// Most chunks that wait for a receiver's disk; its window bounds them long before.
const MOST_WAITING: usize = 1024;

const STREAM: Kind = Kind { name: "stream", numbers: "region to stream" };

const DELIVERED: Kind = Kind { name: "delivered", numbers: "region to taken" };

const RECEIVED: Kind = Kind { name: "received", numbers: "region from" };

/// What comes next for a shipment.
enum Next {
    Wait,
    Step(Duration),
    /// Another stream, after a pause.
    Again,
    End(bool),
}

/// Whether a snapshot of a region is on its way to a store.
pub(crate) fn is_shipping(world: &World, region: RegionId, to: StoreId) -> bool {
    let mut running = world.nodes.iter().filter_map(|node| node.running());
    running.any(|running| {
        let mut outbound = running.streams.outbound.values().map(|outbound| &outbound.message);
        outbound.any(|message| message.region == region && message.to.store_id == to)
    })
}

/// Offers a snapshot on a new stream.
pub(crate) fn open_stream(world: &mut World, at: usize, life: u64, shipment: u64) -> Result<(), Wrong> {
    let shipped = world.nodes[at].running().and_then(|running| running.streams.shipped(shipment));
    if shipped.is_some_and(|shipped| world.held.contains(&shipped)) {
        world.plan_by_own_clock(HELD_PAUSE, at, life, Due::OpenStream { shipment });
        return Ok(());
    }
    let mut offer = None;
    world.run(at, true, |running, _| {
        let ident = running.ident;
        let now = running.life.cell.now();
        let Some(outbound) = running.streams.open(shipment) else { return };
        outbound.heard_at = now;
        outbound.delivery.connected();
        outbound.sent = 1;
        let word = Word::Offer {
            from: ident.store,
            to: outbound.message.to.store_id,
            instance: ident.instance,
            message: Arc::clone(&outbound.message),
            manifest: outbound.delivery.manifest().clone(),
        };
        running.life.note(STREAM, &[outbound.message.region.0, outbound.to as u64 + 1, outbound.stream]);
        offer = Some((outbound.to, Piece { stream: (life, outbound.stream), number: 1, word }));
    })?;
    if let Some((to, piece)) = offer {
        if hosting::resolves(world, at, to) {
            send_piece(world, at, to, piece);
        }
        world.plan_by_own_clock(SILENCE, at, life, Due::StreamSilence { shipment });
    }
    Ok(())
}

fn send_piece(world: &mut World, at: usize, to: usize, piece: Piece) {
    world.send(Duration::ZERO, Packet { from: Endpoint(at), to: Endpoint(to), cargo: Cargo::Piece(Box::new(piece)) });
}

/// Sends the next chunk of a snapshot.
pub(crate) fn step_shipment(world: &mut World, at: usize, life: u64, shipment: u64) -> Result<(), Wrong> {
    drive(world, at, life, shipment, |_| Ok(()))
}

/// Changes a delivery, and then takes its next step.
fn drive(
    world: &mut World,
    at: usize,
    life: u64,
    shipment: u64,
    work: impl FnOnce(&mut Delivery) -> Result<(), snapshot::SendError>,
) -> Result<(), Wrong> {
    let mut chunk = None;
    let mut next = Next::Wait;
    world.run(at, true, |running, dice| {
        let now = running.life.cell.now();
        let Some(outbound) = running.streams.outbound.get_mut(&shipment) else { return };
        let step = work(&mut outbound.delivery).and_then(|()| outbound.delivery.step(now));
        next = match step {
            Ok(DeliveryStep::Chunk(data)) => {
                outbound.sent += 1;
                let piece = Piece { stream: (life, outbound.stream), number: outbound.sent, word: Word::Chunk(data) };
                chunk = Some((outbound.to, piece));
                Next::Step(dice.micros(10, 400))
            }
            Ok(DeliveryStep::Wait) => Next::Wait,
            Ok(DeliveryStep::WaitUntil(moment)) => Next::Step(moment.since(now)),
            Ok(DeliveryStep::Delivered) => Next::End(true),
            Err(error) if error.may_retry() => Next::Again,
            Err(_) => Next::End(false),
        };
    })?;
    if let Some((to, piece)) = chunk {
        send_piece(world, at, to, piece);
    }
    match next {
        Next::Wait => Ok(()),
        Next::Step(after) => {
            world.plan_by_own_clock(after, at, life, Due::StepShipment { shipment });
            Ok(())
        }
        Next::Again => reopen(world, at, life, shipment),
        Next::End(delivered) => end_shipment(world, at, shipment, delivered),
    }
}

/// Gives a stream up, and opens another one after a while, unless there were enough.
fn reopen(world: &mut World, at: usize, life: u64, shipment: u64) -> Result<(), Wrong> {
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    let Some(outbound) = running.streams.outbound.get_mut(&shipment) else { return Ok(()) };
    // Late packets of the old stream are dropped.
    outbound.stream = 0;
    if outbound.streams >= MOST_STREAMS {
        return end_shipment(world, at, shipment, false);
    }
    let pause = world.dice.millis(20, 800);
    world.plan_by_own_clock(pause, at, life, Due::OpenStream { shipment });
    Ok(())
}

fn end_shipment(world: &mut World, at: usize, shipment: u64, delivered: bool) -> Result<(), Wrong> {
    world.run(at, true, |running, _| {
        let Some(outbound) = running.streams.outbound.remove(&shipment) else { return };
        let numbers = [outbound.message.region.0, outbound.to as u64 + 1, u64::from(delivered)];
        running.life.note(DELIVERED, &numbers);
        outbound.outcome.respond(delivered.then_some(()));
    })
}

/// Looks whether a stream is still alive.
pub(crate) fn check_silence(world: &mut World, at: usize, life: u64, shipment: u64) -> Result<(), Wrong> {
    let now = world.local_now(at);
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    let Some(outbound) = running.streams.outbound.get_mut(&shipment).filter(|outbound| outbound.stream != 0) else {
        return Ok(());
    };
    let silent = now.since(outbound.heard_at);
    if silent >= SILENCE {
        return reopen(world, at, life, shipment);
    }
    world.plan_by_own_clock(SILENCE - silent, at, life, Due::StreamSilence { shipment });
    Ok(())
}

/// A packet of a stream arrives.
pub(super) fn take_piece(world: &mut World, from: usize, at: usize, piece: Piece) -> Result<(), Wrong> {
    let Piece { stream, number, word } = piece;
    match word {
        Word::Offer { from: store, to, instance, message, manifest } => {
            let is_meant = world.nodes[at].store == to && world.nodes[at].running().is_some();
            if is_meant && delivery::knows(world, at, store, instance)? {
                return offered(world, from, at, stream, store, message, manifest);
            }
            let refusal = Refusal { kind: RefusalKind::Unwanted, reason: "nobody is here".to_owned() };
            send_answer(world, at, from, stream, 1, Answer::Refused(refusal));
            Ok(())
        }
        Word::Chunk(chunk) => take_chunk(world, from, at, stream, number, chunk),
        Word::Answer(answer) => take_answer(world, at, stream, number, answer),
        Word::Reset => match shipment_of(world, at, stream) {
            Some(shipment) => reopen(world, at, stream.0, shipment),
            None => Ok(()),
        },
    }
}

fn send_answer(world: &mut World, at: usize, to: usize, stream: StreamId, number: u64, answer: Answer) {
    send_piece(world, at, to, Piece { stream, number, word: Word::Answer(answer) });
}

fn shipment_of(world: &mut World, at: usize, (life, stream): StreamId) -> Option<u64> {
    let running = world.nodes[at].running().filter(|running| running.life.number == life)?;
    let mut shipments = running.streams.outbound.iter();
    shipments.find(|(_, outbound)| outbound.stream == stream).map(|(number, _)| *number)
}

fn take_answer(world: &mut World, at: usize, stream: StreamId, number: u64, answer: Answer) -> Result<(), Wrong> {
    let Some(shipment) = shipment_of(world, at, stream) else { return Ok(()) };
    let now = world.local_now(at);
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    let Some(outbound) = running.streams.outbound.get_mut(&shipment) else { return Ok(()) };
    if number <= outbound.heard {
        return Ok(());
    }
    if number > outbound.heard + 1 {
        return reopen(world, at, stream.0, shipment);
    }
    (outbound.heard, outbound.heard_at) = (number, now);
    drive(world, at, stream.0, shipment, |delivery| delivery.answer(answer))
}

/// A snapshot is offered to a store that knows its sender.
fn offered(
    world: &mut World,
    from: usize,
    at: usize,
    stream: StreamId,
    store: StoreId,
    message: Arc<RegionMessage>,
    manifest: Bytes,
) -> Result<(), Wrong> {
    let mut answer = None;
    world.run(at, true, |running, _| {
        let newest = running.streams.newest.entry((from, stream.0)).or_default();
        if stream.1 <= *newest {
            return;
        }
        *newest = stream.1;
        let now = running.life.cell.now();
        answer = Some(match running.stepper.handle().offer_snapshot(store, &message, manifest) {
            Ok(mut reception) => {
                let wanted = reception.wanted();
                let waiting = VecDeque::new();
                let inbound = Inbound { reception, message, waiting, sent: 1, heard: 1, heard_at: now };
                running.streams.inbound.insert((from, stream), inbound);
                wanted
            }
            Err(refusal) => Answer::Refused(refusal),
        });
    })?;
    let Some(answer) = answer else { return Ok(()) };
    send_answer(world, at, from, stream, 1, answer);
    if let Some(running) = world.nodes[at].running() {
        let life = running.life.number;
        world.plan_by_own_clock(Duration::ZERO, at, life, Due::Unload { from, stream });
        world.plan_by_own_clock(SILENCE, at, life, Due::IntakeSilence { from, stream });
    }
    Ok(())
}

fn take_chunk(
    world: &mut World,
    from: usize,
    at: usize,
    stream: StreamId,
    number: u64,
    chunk: Chunk,
) -> Result<(), Wrong> {
    let now = world.local_now(at);
    let Some(running) = world.nodes[at].running_mut() else {
        send_piece(world, at, from, Piece { stream, number: 0, word: Word::Reset });
        return Ok(());
    };
    let life = running.life.number;
    let Some(inbound) = running.streams.inbound.get_mut(&(from, stream)) else {
        send_piece(world, at, from, Piece { stream, number: 0, word: Word::Reset });
        return Ok(());
    };
    if number <= inbound.heard {
        return Ok(());
    }
    if number > inbound.heard + 1 || inbound.waiting.len() >= MOST_WAITING {
        return break_off(world, from, at, stream);
    }
    (inbound.heard, inbound.heard_at) = (number, now);
    inbound.waiting.push_back(chunk);
    if inbound.waiting.len() == 1 {
        let after = world.dice.micros(1, 200);
        world.plan_due(after, at, life, Due::Unload { from, stream });
    }
    Ok(())
}

/// The receiver's end of a stream is broken: what came waits for another one.
fn break_off(world: &mut World, from: usize, at: usize, stream: StreamId) -> Result<(), Wrong> {
    world.run(at, true, |running, _| {
        if let Some(inbound) = running.streams.inbound.remove(&(from, stream)) {
            inbound.reception.interrupted(running.life.cell.now());
        }
    })?;
    send_piece(world, at, from, Piece { stream, number: 0, word: Word::Reset });
    Ok(())
}

/// A receiver that heard nothing for long gives the stream up.
pub(crate) fn check_intake(world: &mut World, from: usize, at: usize, stream: StreamId) -> Result<(), Wrong> {
    let now = world.local_now(at);
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    let life = running.life.number;
    let Some(inbound) = running.streams.inbound.get(&(from, stream)) else { return Ok(()) };
    let silent = now.since(inbound.heard_at);
    if silent >= SILENCE {
        return break_off(world, from, at, stream);
    }
    world.plan_by_own_clock(SILENCE - silent, at, life, Due::IntakeSilence { from, stream });
    Ok(())
}

/// Takes what waits of a stream: a chunk, or, when all is there, a look at it.
pub(crate) fn unload(world: &mut World, from: usize, at: usize, stream: StreamId) -> Result<(), Wrong> {
    let mut answer = None;
    let mut next = None;
    let mut is_over = false;
    world.run(at, true, |running, dice| {
        let now = running.life.cell.now();
        let key = (from, stream);
        let Some(inbound) = running.streams.inbound.get_mut(&key) else { return };
        let outcome = if let Some(chunk) = inbound.waiting.pop_front() {
            inbound.reception.take(&chunk, now).map(|taken| {
                answer = taken.answer;
                let more = !inbound.waiting.is_empty() || inbound.reception.has_all();
                next = more.then(|| taken.ready_at.since(now) + dice.micros(1, 200));
                None
            })
        } else if inbound.reception.has_all() {
            inbound.reception.step(VERIFY_BYTES, now).map(|step| match step {
                ReceptionStep::More => {
                    next = Some(dice.micros(10, 400));
                    None
                }
                ReceptionStep::Received(received, transfer) => Some((received, transfer)),
            })
        } else {
            return;
        };
        match outcome {
            Ok(None) => {}
            Ok(Some((received, transfer))) => {
                is_over = true;
                answer = Some(Answer::Received);
                running.life.note(RECEIVED, &[inbound.message.region.0, from as u64 + 1]);
                let message = RegionMessage::clone(&inbound.message);
                running.stepper.handle().snapshot_received(message, received, transfer);
            }
            Err(error) => {
                is_over = true;
                answer = Some(Answer::Refused(error.refusal()));
            }
        }
    })?;
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    let life = running.life.number;
    let Some(inbound) = running.streams.inbound.get_mut(&(from, stream)) else { return Ok(()) };
    let number = inbound.sent + 1;
    inbound.sent += u64::from(answer.is_some());
    if is_over {
        world.run(at, true, |running, _| {
            if let Some(inbound) = running.streams.inbound.remove(&(from, stream)) {
                inbound.reception.interrupted(running.life.cell.now());
            }
        })?;
    }
    if let Some(answer) = answer {
        send_answer(world, at, from, stream, number, answer);
    }
    if let Some(after) = next {
        world.plan_by_own_clock(after, at, life, Due::Unload { from, stream });
    }
    Ok(())
}
