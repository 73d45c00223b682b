//! Sends and answers the beats between stores, and wakes the regions that a neighbour's change concerns (P8, Q3, Q4).
//!
//! All of this runs on the ticker and on the receiving threads, never on a poller. Questions are answered from the table of
//! regions, so a sleeping leader stays asleep.

use std::sync::Arc;
use std::time::Duration;

use engine::StoreIdent;
use lease::{Denial, Life, Neighbours, Question, Signal, SignalKind, Timing};
use parking_lot::Mutex;
use region::{Input, LeaseInput, Role};
use slog::info;
use types::{Instant, RegionId, planted};

use crate::config::StoreConfig;
use crate::handle::StoreHandle;
use crate::liveness::watchdog::Watchdog;
use crate::shared::Shared;

/// The patrol comes to each region at least once in this time.
const PATROL: Duration = Duration::from_secs(300);

/// A store's state for beats.
pub(crate) struct Liveness {
    pub(crate) neighbours: Arc<Neighbours>,
    pub(crate) watchdog: Watchdog,
    /// The region at which the patrol has stopped.
    patrolled: Mutex<RegionId>,
    /// For a planted bug alone.
    ticked_at: Mutex<Instant>,
}

impl Liveness {
    pub(crate) fn new(config: &StoreConfig, ident: StoreIdent, now: Instant) -> Self {
        // The time is for drivers that give each start the same seed.
        let life = Life(config.region.seed.hash(&[ident.instance.0, now.0]));
        let timing = Timing { tick: config.tick, election_ticks: config.region.election_ticks };
        let neighbours = Neighbours::new(life, timing);
        let neighbours = Arc::new(neighbours.asking_at_most(config.region.capacities.beat_questions));
        Self { neighbours, watchdog: Watchdog::default(), patrolled: Mutex::default(), ticked_at: Mutex::new(now) }
    }
}

/// One tick passed. Returns whether the store works.
pub(crate) fn tick(shared: &Shared) -> bool {
    let Liveness { neighbours, watchdog, ticked_at, .. } = &shared.beats;
    if planted!("support-by-clock") {
        let now = shared.around.clock.uptime();
        let passed = now.since(std::mem::replace(&mut ticked_at.lock(), now));
        (1..passed.as_nanos() / shared.config.tick.as_nanos()).for_each(|_| _ = neighbours.tick());
    }
    let round_ticks = watchdog.tick();
    shared.delays.tick(round_ticks);
    let is_stuck = round_ticks > neighbours.timing().promise_ticks() / 2 && !planted!("stuck-store-beats");
    if neighbours.tick() && !is_stuck {
        patrol(shared);
        send_beats(shared);
    }
    for (store, presence) in neighbours.take_changed() {
        let regions = shared.table.with_member_on(store);
        info!(shared.around.logger, "the support between two stores has changed";
            "other_store" => store.0, "presence" => ?presence, "regions" => regions.len());
        shared.ticks.wake(regions);
    }
    !is_stuck
}

fn send_beats(shared: &Shared) {
    let (neighbours, from) = (&shared.beats.neighbours, shared.ident.store);
    let mut needed = shared.table.hosts();
    needed.remove(&from);
    // The clock is read before any beat leaves (P3).
    for (to, beat) in neighbours.heartbeats(&needed, shared.around.clock.uptime()) {
        let knows_liveness = shared.around.outbox.signal(Signal { from, to, kind: SignalKind::Heartbeat(beat) });
        neighbours.set_knows_liveness(to, knows_liveness);
    }
}

/// Looks at the next few regions. A sleeping follower may have been removed, with all messages about that lost. A sleeping
/// leader may keep a log for an absent member while the disk gets fuller.
fn patrol(shared: &Shared) {
    let neighbours = &shared.beats.neighbours;
    let beat = shared.config.tick * neighbours.timing().heartbeat_ticks();
    let count = (shared.table.len() as u128 * beat.as_nanos()).div_ceil(PATROL.as_nanos());
    for view in shared.table.next(&mut shared.beats.patrolled.lock(), count as usize) {
        let region = view.descriptor.id;
        if view.role == Role::Leader {
            let is_short = view.descriptor.peers.iter().any(|peer| neighbours.silence(peer.store_id).is_some());
            shared.ticks.wake(is_short.then_some(region));
        } else if let Some(leader) = view.leader {
            let question = Question { region, term: view.term, asker: view.peer.id, wants_heartbeat: false };
            neighbours.ask(leader.store_id, question);
        }
    }
}

/// Answers a follower's question. The table shows a leadership before its first message leaves, and until its permit has
/// ended. So a leadership that the follower knows and the table does not show is over.
fn answer(shared: &Shared, question: &Question) -> Option<Denial> {
    let Question { region, term, asker, wants_heartbeat } = *question;
    let led = shared.table.get(region).filter(|view| view.role == Role::Leader && view.term == term);
    if led.as_ref().is_none_or(|view| view.descriptor.peer(asker).is_none()) {
        return Some(Denial { region, term, still_leads: led.is_some() });
    }
    if wants_heartbeat {
        // If the mailbox is full, the follower asks again.
        let _ = shared.raft.send(region.0, Input::Lease(LeaseInput::HeartbeatWanted).into());
    }
    None
}

impl StoreHandle {
    /// Takes a beat or an echo from another store. The answer to a beat leaves within this call.
    pub fn receive_signal(&self, signal: Signal) {
        let (shared, Signal { from, to, kind }) = (&*self.shared, signal);
        if to != shared.ident.store || !shared.is_running() {
            return;
        }
        match kind {
            SignalKind::Heartbeat(beat) => {
                if let Some(mut echo) = shared.beats.neighbours.on_heartbeat(from, &beat) {
                    echo.denials = beat.questions.iter().filter_map(|question| answer(shared, question)).collect();
                    shared.around.outbox.signal(Signal { from: to, to: from, kind: SignalKind::Response(echo) });
                }
            }
            SignalKind::Response(echo) => {
                shared.beats.neighbours.on_response(from, &echo, shared.around.clock.uptime());
                for denial in echo.denials {
                    // If the mailbox is full, the follower asks again.
                    let _ = shared.raft.send(denial.region.0, Input::Lease(LeaseInput::Denied(from, denial)).into());
                }
            }
        }
    }

    /// Tells a region's peer that a client did not find the leader. The peer asks whether its leader still leads, and an
    /// election of this region comes before those of unused regions (Q5).
    pub fn miss_leader(&self, region: RegionId) {
        // The client tries again, and then says so again.
        let _ = self.shared.raft.send(region.0, Input::Lease(LeaseInput::LeaderMissed).into());
    }
}
