//! Sends and answers the liveness heartbeats between stores, and wakes the regions that a neighbour's change concerns
//! (P8, Q3, Q4).
//!
//! All of this runs on the ticker and on the receiving threads, never on a poller. Questions are answered from the
//! table of regions, so a sleeping leader stays asleep.

use std::time::Duration;

use lease::{Denial, LivenessHeartbeat, Presence, Question, Signal, SignalKind};
use region::{Input, LeaseInput, Role};
use slog::info;
use types::planted;

use super::{Liveness, window_bytes};

/// The sweep comes to each region at least once in this time.
const SWEEP_PERIOD: Duration = Duration::from_secs(300);
/// After a round of so many promises the store sends its clients away (P11).
const HANG_PROMISES: u32 = 5;

impl Liveness {
    /// Counts a tick for the promises, and sends the heartbeats that are due. False if the store is stuck (P8).
    pub(super) fn tick_neighbours(&self) -> bool {
        let (env, neighbours) = (&self.env, &self.neighbours);
        let round_ticks = self.delays.tick();
        self.router.set_hangs(round_ticks > HANG_PROMISES * neighbours.timing().promise_ticks());
        let is_stuck = round_ticks > neighbours.timing().stuck_ticks();
        planted!("stuck-store-beats", is_stuck = false);
        // A stuck store counts the tick too: its promises must end on time (P1).
        let are_due = neighbours.tick();
        if are_due && !is_stuck {
            // The sweep first: its questions leave with these heartbeats (Q4).
            self.sweep();
            self.send_heartbeats(false);
        } else if are_due && neighbours.grace_ticks() > 0 && round_ticks <= neighbours.timing().mute_ticks() {
            // Otherwise the leases would lapse in each sync. A store with a quick disk shall take the leaders (P12).
            self.send_heartbeats(true);
        }
        for (store, presence) in neighbours.take_changed() {
            let regions = self.regions.table().with_member_on(store);
            info!(env.logger, "the liveness of another store has changed";
                "other_store" => store.0, "presence" => ?presence, "regions" => regions.len());
            self.ticks.wake(regions);
            if presence == Presence::Silent {
                // No write waits for the room of a store that has stopped (D18).
                neighbours.accounts().set_share(store, None);
            }
        }
        !is_stuck
    }

    fn send_heartbeats(&self, only_slow: bool) {
        let from = self.env.ident.store;
        let mut needed = self.regions.table().hosts();
        needed.extend(self.expiry.switch.missing());
        needed.remove(&from);
        let window_bytes = window_bytes(&self.env, needed.len());
        // A store of an earlier release tells no window. It probably has the same settings.
        self.neighbours.windows().set_default_bytes(window_bytes);
        let room = self.neighbours.accounts().share_among(&needed);
        // After the windows and the shares: these stores send no entries.
        needed.extend(self.watched.lock().iter().filter(|store| **store != from));
        let synced_to = self.env.engines.log.synced_to();
        // The clock is read before any heartbeat leaves (P3).
        for (to, heartbeat) in self.neighbours.heartbeats(only_slow, &needed, self.env.clock.uptime()) {
            let heartbeat = LivenessHeartbeat { synced_to, window_bytes, room, ..heartbeat };
            let knows_liveness = self.env.outbox.signal(Signal { from, to, kind: SignalKind::Heartbeat(heartbeat) });
            self.neighbours.set_knows_liveness(to, knows_liveness);
        }
    }

    /// Checks the next few regions. A sleeping follower may have been removed, with all messages about that lost. A
    /// sleeping leader may keep a log for an absent member while the disk gets fuller.
    fn sweep(&self) {
        let neighbours = &self.neighbours;
        let table = self.regions.table();
        let interval = self.env.config.tick * neighbours.timing().heartbeat_ticks();
        let count = (table.len() as u128 * interval.as_nanos()).div_ceil(SWEEP_PERIOD.as_nanos());
        for view in table.next(&mut self.swept.lock(), count as usize) {
            let region = view.descriptor.id;
            if view.role == Role::Leader {
                let is_short = view.descriptor.peers.iter().any(|peer| neighbours.silence(peer.store_id).is_some());
                self.ticks.wake(is_short.then_some(region));
            } else if let Some(leader) = view.leader {
                let question = Question { region, term: view.term, asker: view.peer.id, wants_heartbeat: false };
                neighbours.ask(leader.store_id, question);
            }
        }
    }

    /// Takes a liveness heartbeat or a response from another store. The response to a heartbeat leaves within this
    /// call.
    pub(crate) fn receive(&self, signal: Signal) {
        let Signal { from, to, kind } = signal;
        if to != self.env.ident.store || !self.env.status.is_running() {
            return;
        }
        match kind {
            SignalKind::Heartbeat(heartbeat) => {
                self.positions.note(from, &heartbeat, self.env.clock.uptime());
                if let Some(mut response) = self.neighbours.on_heartbeat(from, &heartbeat) {
                    let mut denials = Vec::new();
                    for question in &heartbeat.questions {
                        denials.extend(self.answer(question));
                    }
                    response.denials = denials;
                    response.readiness = self.expiry.readiness();
                    self.env.outbox.signal(Signal { from: to, to: from, kind: SignalKind::Response(response) });
                }
            }
            SignalKind::Response(response) => {
                self.neighbours.on_response(from, &response, self.env.clock.uptime());
                if let Some(readiness) = response.readiness.filter(|_| response.life == self.neighbours.life()) {
                    self.expiry.hear(from, readiness, response.sent);
                }
                for denial in response.denials {
                    // If the mailbox is full, the follower asks again.
                    self.router.send(denial.region, Input::Lease(LeaseInput::Denied(from, denial)));
                }
            }
        }
    }

    /// Answers a follower's question. The table shows a leadership before its first message leaves, and until its read
    /// lease has ended. So a leadership that the follower knows and the table does not show is over.
    fn answer(&self, question: &Question) -> Option<Denial> {
        let Question { region, term, asker, wants_heartbeat } = *question;
        let led = self.regions.table().get(region).filter(|view| view.role == Role::Leader && view.term == term);
        if led.as_ref().is_none_or(|view| view.descriptor.peer(asker).is_none()) {
            return Some(Denial { region, term, still_leads: led.is_some() });
        }
        if wants_heartbeat {
            // If the mailbox is full, the follower asks again.
            self.router.send(region, Input::Lease(LeaseInput::HeartbeatWanted));
        }
        None
    }
}
