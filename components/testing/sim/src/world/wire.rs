//! The wires between nodes: packets are delayed, lost, doubled, held back and led astray on them.

use std::sync::Arc;
use std::time::Duration;

use lease::{Position, Signal};
use region::RegionMessage;
use types::{InstanceId, Instant, StoreId};

use crate::call::{Call, CallId, Reply};
use crate::chance::Dice;
use crate::node::Endpoint;
use crate::node::coordinator_node::{FromCoordinator, ToCoordinator};
use crate::node::exchange::Exchange;
use crate::node::guests::RemoteCall;
use crate::node::streams::Piece;
use crate::node::txn::message::{Message, Question};

/// Lives of the two ends of a connection: of who opened it, and of who accepted.
pub(crate) type Ends = (u64, u64);

/// What a packet carries.
#[derive(Clone, Debug)]
pub(crate) enum Cargo {
    /// A store opens a connection.
    Hello { from: StoreId, to: StoreId, instance: InstanceId, heard: Option<Position>, life: u64, attempt: u64 },
    /// It is accepted.
    Welcome { from: StoreId, instance: InstanceId, heard: Option<Position>, life: u64, attempt: u64 },
    /// It is refused, or no process listens.
    Refused { attempt: u64, is_banned: bool },
    /// Messages on a connection.
    Messages { ends: Ends, signals: Vec<Signal>, messages: Vec<Arc<RegionMessage>> },
    /// The other end of the connection is gone.
    Reset { ends: Ends },
    /// A client asks.
    Call { id: CallId, call: Box<Call> },
    /// A client is answered.
    Reply { id: CallId, reply: Box<Reply> },
    /// A store asks the coordinator.
    ToCoordinator { store: StoreId, what: Box<ToCoordinator> },
    /// The coordinator answers a store, or sends it an operator step.
    FromCoordinator(Box<FromCoordinator>),
    /// A guest of a store wants something done at another.
    RemoteCall(RemoteCall),
    /// A part of a snapshot, or what is said of it.
    Piece(Box<Piece>),
    /// A call of transactions, a question to the oracle, or an answer.
    Txn(Box<Message>),
    /// A question of a process with a hosted coordinator, or an answer.
    Exchange(Box<Exchange>),
    /// A store passes a message for the coordinator on (C9). The answer goes straight to the origin.
    Forwarded { origin: Endpoint, cargo: Box<Cargo> },
}

impl Cargo {
    /// Whether it asks the coordinator, and is no part of a stream of heartbeats.
    pub(crate) fn is_for_coordinator(&self) -> bool {
        match self {
            Self::Call { call, .. } => !matches!(**call, Call::Region { .. }),
            Self::Txn(message) => matches!(**message, Message::Question(..)),
            Self::ToCoordinator { what, .. } => matches!(**what, ToCoordinator::Call { .. } | ToCoordinator::Move(_)),
            _ => false,
        }
    }

    /// A call and its answer share a connection, so neither reaches another store.
    fn may_stray(&self) -> bool {
        let is_call = matches!(self, Self::Txn(_) | Self::Exchange(_) | Self::Forwarded { .. });
        !is_call && !matches!(self, Self::ToCoordinator { .. } | Self::FromCoordinator(_))
    }

    /// What a stream between stores carries may come twice when a connection is opened anew; a call never does.
    fn may_be_doubled(&self) -> bool {
        match self {
            Self::FromCoordinator(what) => what.may_be_doubled(),
            _ => matches!(self, Self::Messages { .. } | Self::Hello { .. } | Self::Welcome { .. } | Self::Piece(_)),
        }
    }

    /// What is on a stream of its own comes in order, or not at all.
    fn may_overtake(&self) -> bool {
        !matches!(self, Self::Piece(_))
    }
}

/// Something on its way.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) from: Endpoint,
    pub(crate) to: Endpoint,
    pub(crate) cargo: Cargo,
}

/// One direction between two endpoints.
#[derive(Debug, Default)]
struct Wire {
    base: Duration,
    /// Nothing comes through.
    is_cut: bool,
    /// Everything is held back, to come at once.
    is_clogged: bool,
    slowness: Duration,
    held: Vec<Packet>,
    /// When the newest packet arrives: in order, nothing may arrive before it.
    newest: Instant,
}

/// What can happen to any packet, in thousandths.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weather {
    pub(crate) loses: u64,
    pub(crate) doubles: u64,
    pub(crate) overtakes: u64,
    pub(crate) strays: u64,
    /// Bits of snapshots are flipped.
    pub(crate) garbles: u64,
}

/// What becomes of a packet.
pub(crate) enum Fate {
    /// It arrives, perhaps more than once.
    Arrives(Vec<(Instant, Packet)>),
    /// It is held back by its wire.
    Held,
    /// It is lost; on a wire that is cut, the sender notices after a while.
    Lost { cut: bool },
}

/// Most packets that a clogged wire holds back; more are lost.
const MAX_HELD: usize = 4096;

/// What has been sent so far. Answers, heartbeats and reports do not count.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Traffic {
    /// Calls to stores, without the polls.
    pub(crate) calls: u64,
    pub(crate) polls: u64,
    /// For timestamps and routes.
    pub(crate) questions: u64,
    /// Raft messages with entries.
    pub(crate) appends: u64,
}

impl Traffic {
    fn count(&mut self, cargo: &Cargo) {
        match cargo {
            Cargo::Call { .. } => self.calls += 1,
            Cargo::Txn(message) => match &**message {
                Message::Call(_, call) if call.is_poll() => self.polls += 1,
                Message::Call(..) | Message::RawPut(..) => self.calls += 1,
                Message::Question(_, Question::Timestamps(_) | Question::Locate { .. }) => self.questions += 1,
                Message::Question(..) | Message::Answer(..) => {}
            },
            Cargo::Messages { messages, .. } => {
                self.appends += messages.iter().filter(|message| !message.raft.entries.is_empty()).count() as u64;
            }
            _ => {}
        }
    }
}

/// All wires.
pub(crate) struct Network {
    endpoints: usize,
    wires: Vec<Wire>,
    dice: Dice,
    pub(crate) weather: Weather,
    pub(crate) traffic: Traffic,
}

impl Network {
    /// Wires between so many endpoints.
    pub(crate) fn new(endpoints: usize, mut dice: Dice) -> Self {
        let wire = |_| Wire { base: dice.micros(50, 800), ..Wire::default() };
        let wires = (0..endpoints * endpoints).map(wire).collect();
        Self { endpoints, wires, dice, weather: Weather::default(), traffic: Traffic::default() }
    }

    fn wire(&mut self, from: Endpoint, to: Endpoint) -> &mut Wire {
        &mut self.wires[from.0 * self.endpoints + to.0]
    }

    /// Cuts or repairs one direction.
    pub(crate) fn cut(&mut self, from: Endpoint, to: Endpoint, is_cut: bool) {
        self.wire(from, to).is_cut = is_cut;
    }

    /// Delays one direction by so much.
    pub(crate) fn slow(&mut self, from: Endpoint, to: Endpoint, by: Duration) {
        self.wire(from, to).slowness = by;
    }

    /// Holds one direction back.
    pub(crate) fn clog(&mut self, from: Endpoint, to: Endpoint) {
        self.wire(from, to).is_clogged = true;
    }

    /// Lets everything that one direction holds back go.
    pub(crate) fn unclog(&mut self, from: Endpoint, to: Endpoint) -> Vec<Packet> {
        let wire = self.wire(from, to);
        wire.is_clogged = false;
        std::mem::take(&mut wire.held)
    }

    /// Repairs everything; returns what was held back.
    pub(crate) fn heal(&mut self) -> Vec<Packet> {
        self.weather = Weather::default();
        let repair = |wire: &mut Wire| {
            (wire.is_cut, wire.is_clogged, wire.slowness) = (false, false, Duration::ZERO);
            std::mem::take(&mut wire.held)
        };
        self.wires.iter_mut().flat_map(repair).collect()
    }

    /// Sends a packet.
    pub(crate) fn send(&mut self, leaves: Instant, packet: Packet) -> Fate {
        self.traffic.count(&packet.cargo);
        let weather = self.weather;
        let is_lost = self.dice.chance(weather.loses);
        let wire = self.wire(packet.from, packet.to);
        if wire.is_cut {
            return Fate::Lost { cut: true };
        }
        if is_lost {
            return Fate::Lost { cut: false };
        }
        if wire.is_clogged {
            if wire.held.len() >= MAX_HELD {
                return Fate::Lost { cut: false };
            }
            wire.held.push(packet);
            return Fate::Held;
        }
        let mut arrivals = Vec::with_capacity(1);
        if packet.cargo.may_be_doubled() && self.dice.chance(weather.doubles) {
            let late = self.dice.millis(1, 2000);
            arrivals.push((self.arrival(leaves, &packet) + late, packet.clone()));
        }
        let arrival = self.arrival(leaves, &packet);
        let mut packet = self.lead_astray(packet);
        if let Cargo::Piece(piece) = &mut packet.cargo
            && self.dice.chance(weather.garbles)
        {
            piece.word.garble(self.dice.number());
        }
        arrivals.push((arrival, packet));
        Fate::Arrives(arrivals)
    }

    fn arrival(&mut self, leaves: Instant, packet: &Packet) -> Instant {
        let jitter = self.dice.micros(0, 200);
        let late = if self.dice.one_in(200) { self.dice.millis(1, 30) } else { Duration::ZERO };
        let overtakes = packet.cargo.may_overtake() && self.dice.chance(self.weather.overtakes);
        let overtaken = if overtakes { self.dice.millis(0, 50) } else { Duration::ZERO };
        let wire = self.wire(packet.from, packet.to);
        let arrival = leaves + wire.base + wire.slowness + jitter + late + overtaken;
        if overtakes {
            return arrival;
        }
        wire.newest = wire.newest.max(arrival);
        wire.newest
    }

    /// Delivers to the wrong store, now and then, what is meant for another.
    fn lead_astray(&mut self, packet: Packet) -> Packet {
        let stores = self.endpoints - 2;
        let between_stores = packet.from.0 < stores && packet.to.0 < stores && packet.cargo.may_stray();
        if between_stores && self.dice.chance(self.weather.strays) {
            return Packet { to: Endpoint(self.dice.place(stores)), ..packet };
        }
        packet
    }
}
