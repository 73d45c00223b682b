//! The promise of D18: from any full cluster, deleted keys or an added server lead back to service.
//!
//! The seed draws a story. Two sites have unequal disks. [An application](super::application) with leases, a history, a
//! log backup and a hold fills the primary, and with it the standby. Meanwhile stores crash, leaders move, and one
//! compaction reads wrongly. Then the operator does one cure, and nothing else. Some stories end with a change
//! of the roles.
//!
//! - At all times no store meets ENOSPC, no renewed lease ends, and no hold ends by itself.
//! - Within the promised time each region takes puts, the standby equals the primary, and health finds no problem.
//! - After a switchover or a failover at any moment, one site serves reads and deletes.

use std::time::Duration;

use bytes::Bytes;
use engine::memory::TableFault;
use standby::Outside;
use txn::Transaction;
use txn::watch::Hold;
use types::{ClusterRole, Instant, KeyRange, Timestamp};

use super::application::{Application, ETCD_BYTES, ETCD_PREFIX};
use super::keys::PAUSE;
use super::standbys::{scaled_options, with_standby};
use super::{COPY_TIME, PROMISED_TIME, SECOND};
use crate::chance::Dice;
use crate::faults::{self, Fault, losses};
use crate::oversight;
use crate::scenes::sites::{Both, Process, Sites};
use crate::scenes::stage::{Played, StagedCluster, require};
use crate::setup::scale::DISK_BYTES;

/// The application's own hold.
const HOLD: &str = "audit";

/// The disks count as full when all puts have been refused for so long.
const REFUSALS: Duration = Duration::from_secs(3);

/// A full store that has missed the deletes waits for a minute, and then drops one replica in ten seconds (B5). These
/// times are not scaled. The regions serve meanwhile, so only health may take that much longer.
const STALE_TIME: Duration = Duration::from_secs(120);

/// The longest time for filling the disks, and for deleting half of the keys.
const WORK_TIME: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cure {
    /// Deletes half of the keys, and removes each hold that health names. The hold of a standby that is behind is among
    /// them: the operator may spare it, or must create the standby anew.
    Deletes { spares_standby: bool },
    /// Adds a server at each site.
    Servers,
}

#[derive(Clone, Copy, Debug)]
enum RoleChange {
    Switchover,
    Failover,
}

/// When the roles change, and so the story ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moment {
    WhileFilling(Duration),
    /// So long after the cure has begun.
    WhileCuring(Duration),
}

struct Story {
    dice: Dice,
    application: Application,
    cure: Cure,
    role_change: Option<(RoleChange, Moment)>,
    /// The timestamp of the application's hold, while the hold must last.
    held: Option<Timestamp>,
    replicator: Process,
    /// Whether the operator has removed the standby's hold, and has not created the standby anew yet.
    is_standby_dropped: bool,
    /// Whether the operator's deletes have ended.
    has_deleted: bool,
    next_fault: Instant,
    next_health: Instant,
    /// The end of the operator's last step.
    cured_at: Instant,
}

pub(in crate::scenes) fn full_sites_are_cured(stage: &mut StagedCluster<'_>) -> Played {
    let mut dice = Dice::fork(stage.simulation.world.dice.number(), "story", 0);
    // A spare machine has a larger disk than any other.
    let mut disk = |spare| DISK_BYTES / 100 * if spare { dice.within(150, 250) } else { dice.within(80, 120) };
    let disks = [(); 2].map(|()| std::array::from_fn(|machine| disk(machine >= 3)));
    with_standby(stage, disks, |sites, replicator| {
        let mut story = Story::draw(sites, replicator, dice);
        let (keys, cure, role_change) = (story.application.keys, story.cure, story.role_change);
        story.play(sites).map_err(|wrong| format!("{wrong}\nthe story: {disks:?}, {keys:?}, {cure:?}, {role_change:?}"))
    })
}

impl Story {
    fn draw(sites: &mut Sites<'_>, replicator: Process, mut dice: Dice) -> Self {
        let application = Application::draw(sites.start_front(0), &mut dice);
        let cure = if dice.one_in(2) { Cure::Deletes { spares_standby: dice.one_in(2) } } else { Cure::Servers };
        let delay = dice.millis(0, 20_000);
        let moments = [Moment::WhileFilling(delay), Moment::WhileCuring(Duration::ZERO), Moment::WhileCuring(delay)];
        let change = (*dice.pick(&[RoleChange::Switchover, RoleChange::Failover]), *dice.pick(&moments));
        let role_change = dice.one_in(3).then_some(change);
        let (next_fault, next_health, cured_at) = Default::default();
        Self {
            dice,
            application,
            cure,
            role_change,
            held: None,
            replicator,
            is_standby_dropped: false,
            has_deleted: false,
            next_fault,
            next_health,
            cured_at,
        }
    }

    fn play(&mut self, sites: &mut Sites<'_>) -> Played {
        sites.stages[0].set_quota(&quota_prefix(), ETCD_BYTES / 100 * self.dice.within(80, 400))?;
        let _services = self.application.start_services(sites)?;
        let writers = self.application.start_writers(sites, &mut self.dice);
        self.fill(sites)?;
        if let Some((change, Moment::WhileFilling(_))) = self.role_change {
            return change_roles(sites, change);
        }
        drop(writers);
        self.cured_at = now(sites);
        let cure = match self.cure {
            Cure::Deletes { .. } => sites.start(|both| self.application.clone().delete_half(both.client(0).clone())),
            Cure::Servers => {
                sites.stages.iter_mut().for_each(|stage| losses::buy(&mut stage.simulation.world, Duration::ZERO));
                sites.start(|_| async {})
            }
        };
        if let Some((change, Moment::WhileCuring(delay))) = self.role_change {
            let end = now(sites) + delay;
            sites.within(WORK_TIME, "time passes", |sites| self.tend(sites).map(|()| now(sites) >= end))?;
            return change_roles(sites, change);
        }
        sites.within(WORK_TIME, "the deletes", |sites| self.tend(sites).map(|()| cure.has_ended()))?;
        self.require_service(sites)
    }

    /// Lets the writers fill the disks under faults, unless the roles change earlier.
    fn fill(&mut self, sites: &mut Sites<'_>) -> Played {
        let hold_at = now(sites) + self.dice.millis(0, 10_000);
        let mut wrong_read_at = Some(now(sites) + self.dice.millis(0, 10_000));
        let end = match self.role_change {
            Some((_, Moment::WhileFilling(delay))) => Some(now(sites) + delay),
            _ => None,
        };
        sites.within(WORK_TIME, "puts are refused", |sites| {
            let now = now(sites);
            if self.held.is_none() && now >= hold_at {
                self.set_hold(sites)?;
            }
            if wrong_read_at.take_if(|at| now >= *at).is_some() {
                let node = &sites.stages[self.dice.place(2)].simulation.world.nodes[self.dice.place(3)];
                node.cell.expect_damage();
                node.disk.set_bad_table(Some((KeyRange::all(), TableFault::WrongRead)));
            }
            if now >= self.next_fault {
                self.strike(sites)?;
            }
            self.check(sites)?;
            let is_full = self.application.seen.lock().refused_since.is_some_and(|since| now.since(since) >= REFUSALS);
            Ok(is_full || end.is_some_and(|end| now >= end))
        })
    }

    /// A failed try is repeated at the next look.
    fn set_hold(&mut self, sites: &mut Sites<'_>) -> Played {
        self.held = sites.outcome("a hold", |both| async move {
            let at = both.client(0).timestamp().await.ok()?;
            both.client(0).set_hold(&Hold::new(HOLD), at).await.ok().map(|()| at)
        })?;
        Ok(())
    }

    /// A store crashes, and starts again within three seconds; or a leader moves.
    fn strike(&mut self, sites: &mut Sites<'_>) -> Played {
        self.next_fault = now(sites) + self.dice.millis(500, 5000);
        let fault = match self.dice.one_in(2) {
            true => Fault::Kill { node: self.dice.place(3), machine: self.dice.one_in(2) },
            false => Fault::MoveLeader { choice: self.dice.number() },
        };
        faults::carry_out(&mut sites.stages[self.dice.place(2)].simulation.world, fault)
    }

    /// What must hold at all times. The checker `opening` looks for ENOSPC.
    fn check(&self, sites: &Sites<'_>) -> Played {
        let seen = self.application.seen.lock();
        require(seen.ended_lease.is_none(), "no renewed lease may end", seen.ended_lease)?;
        require(seen.backup_end.is_none(), "the log backup must go on", &seen.backup_end)?;
        let has_ended = self.replicator.has_ended() && !self.is_standby_dropped;
        require(!has_ended, "the replicator must go on", sites.both.told.lock().lines().last())?;
        let safe_point = sites.stages[0].simulation.world.ask_coordinator(|view| view.safe_points().txn);
        let is_kept = self.held.zip(safe_point).is_none_or(|(held, safe_point)| safe_point <= held);
        require(is_kept, "the safe point must not pass a hold", (self.held, safe_point))
    }

    /// One look of the operator during the cure.
    fn tend(&mut self, sites: &mut Sites<'_>) -> Played {
        self.check(sites)?;
        let Cure::Deletes { spares_standby } = self.cure else { return Ok(()) };
        if now(sites) < self.next_health {
            return Ok(());
        }
        self.next_health = now(sites) + SECOND;
        for site in [0, 1] {
            let mut holds = oversight::space::named_holds(&sites.stages[site].simulation.world);
            // The real health names the holds for a full quota too, and that of the simulator knows no quotas.
            if site == 0 && self.has_deleted && self.held.is_some() && sites.stages[0].is_quota_full(&quota_prefix()) {
                holds.insert(HOLD.to_owned());
            }
            for hold in holds {
                let is_of_standby = hold.starts_with(ClusterRole::STANDBY_HOLD);
                if is_of_standby && spares_standby && !self.is_standby_stuck(sites) {
                    continue;
                }
                self.is_standby_dropped |= is_of_standby;
                self.held.take_if(|_| hold == HOLD);
                sites.both.tell(&format!("the operator removes the hold {hold} at {}", now(sites)));
                sites.run("the end of a hold", |both| async move { both.client(site).remove_hold(&hold).await })?;
                self.cured_at = now(sites);
            }
        }
        if self.is_standby_dropped && self.replicator.has_ended() {
            sites.run("create", |both| async move { both.at(1).create("0", true).await })?;
            self.replicator = sites.replicate(1, scaled_options());
            self.is_standby_dropped = false;
        }
        Ok(())
    }

    /// The promise assumes that the deletes fit the primary's room under the hold, and that the standby's backlog fits
    /// its own room. An operator who spares the standby gives them half of the promised time.
    fn is_standby_stuck(&self, sites: &Sites<'_>) -> bool {
        let does_not_fit = !self.has_deleted || sites.both.told.lock().contains("too large");
        does_not_fit && now(sites) > self.cured_at + PROMISED_TIME / 2
    }

    fn require_service(&mut self, sites: &mut Sites<'_>) -> Played {
        (self.cured_at, self.has_deleted) = (now(sites), true);
        let regions = sites.stages[0].simulation.world.led_regions();
        let starts = regions.iter().filter_map(|region| mvcc::key::decode(&region.range.start)).collect();
        let puts = sites.start(|both| put_everywhere(both, self.application.keys.prefix, starts));
        self.await_service(sites, "each region takes puts", |_, _| puts.has_ended())?;
        let put = sites.start(|both| put_under_quota(both, self.application.clone()));
        self.await_service(sites, "the prefix with a quota takes puts", |story, sites| {
            // No server cures a quota, and the hold keeps the overwritten values in it.
            put.has_ended() || story.cure == Cure::Servers && sites.stages[0].is_quota_full(&quota_prefix())
        })?;
        let goal = sites.run("the oracle", |both| async move { both.client(0).timestamp().await })?;
        let copy = sites.start(|both| async move {
            while both.at(1).status().await.ok().flatten().is_none_or(|status| status.checkpoint < Some(goal)) {
                both.client(1).host().sleep(PAUSE).await;
            }
        });
        self.await_service(sites, "the standby catches up", |_, _| copy.has_ended())?;
        self.await_service(sites, "the log backup catches up", |story, _| story.application.seen.lock().saved >= goal)?;
        if self.cure != Cure::Servers {
            self.cured_at = self.cured_at + STALE_TIME;
        }
        self.await_service(sites, "health finds no problem", |_, sites| {
            sites.stages.iter().all(|stage| oversight::space::problems(&stage.simulation.world).is_empty())
        })?;
        sites.catch_up(1)
    }

    /// Waits for one part of the promise.
    fn await_service(
        &mut self,
        sites: &mut Sites<'_>,
        what: &str,
        is_so: impl Fn(&Self, &Sites<'_>) -> bool,
    ) -> Played {
        let bound = if self.cure == Cure::Servers { COPY_TIME } else { PROMISED_TIME };
        sites.within(WORK_TIME, what, |sites| {
            self.tend(sites)?;
            let is_so = is_so(self, sites);
            if !is_so && now(sites) > self.cured_at + bound {
                return Err(sites.lateness(bound, &format!("{what} after the cure at {}", self.cured_at)));
            }
            Ok(is_so)
        })
    }
}

fn now(sites: &Sites<'_>) -> Instant {
    sites.stages[0].simulation.world.now
}

fn change_roles(sites: &mut Sites<'_>, change: RoleChange) -> Played {
    match change {
        RoleChange::Switchover => sites.try_switchover(),
        RoleChange::Failover => {
            (0..4).for_each(|node| sites.stages[0].turn_off(node));
            sites.require_failover()
        }
    }
}

/// Puts a key at the start of each region.
async fn put_everywhere(both: Both, prefix: &str, starts: Vec<Bytes>) {
    // The records of the etcd port and of leases are not for other writers.
    let starts = starts.into_iter().filter(|start| start.starts_with(prefix.as_bytes()));
    for start in starts.chain([Bytes::new(), Bytes::from("x")]) {
        let key = Bytes::from([&start[..], b"!"].concat());
        let put = |txn: Transaction| {
            txn.put(key.clone(), "value");
            async { Ok::<_, txn::Error>(()) }
        };
        while both.client(0).transact(put).await.is_err() {
            both.client(0).host().sleep(PAUSE).await;
        }
    }
}

async fn put_under_quota(both: Both, application: Application) {
    while application.put_at_etcd(format!("{ETCD_PREFIX}new").into(), "value".into()).await.is_err() {
        both.client(0).host().sleep(PAUSE).await;
    }
}

/// The stored prefix that has a quota.
fn quota_prefix() -> Vec<u8> {
    [types::etcd_keys::KEYS, ETCD_PREFIX.as_bytes()].concat()
}
