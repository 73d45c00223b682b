//! The promise of D18: from any full cluster, deleted keys or an added server lead back to service.
//!
//! The seed draws a story. Two sites have unequal disks. [An application](super::application) with leases, a history, a
//! log backup and a hold fills the primary, and with it the standby. Meanwhile stores crash, leaders move, and one
//! compaction reads wrongly. Then the operator does one cure, and nothing else. In some stories the roles change instead.
//!
//! - At all times no store meets ENOSPC, no renewed lease ends, and no hold ends by itself.
//! - Within the promised time each region takes puts, the standby equals the primary, and health finds no problem.
//! - After a switchover or a failover at any moment, one site serves reads and deletes.

use std::time::Duration;

use bytes::Bytes;
use engine::memory::TableFault;
use txn::watch::Hold;
use txn::{Client, Transaction};
use types::{Instant, KeyRange, Timestamp};

use super::application::{Application, ETCD_PREFIX};
use super::keys::PAUSE;
use super::standbys::with_standby;
use super::{COPY_TIME, PROMISED_TIME};
use crate::chance::Dice;
use crate::faults::{self, Fault, losses};
use crate::oversight;
use crate::scenes::sites::Sites;
use crate::scenes::stage::{Played, StagedCluster, require};
use crate::setup::scale::DISK_BYTES;

/// The application's own hold.
const HOLD: &str = "audit";

/// The disks count as full when all puts have been refused for so long.
const REFUSALS: Duration = Duration::from_secs(3);

/// The longest time for filling the disks, and for deleting half of the keys.
const WORK_TIME: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cure {
    /// Deletes half of the keys, and removes each hold that health names.
    Deletes,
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
    next_fault: Instant,
}

pub(in crate::scenes) fn full_sites_are_cured(stage: &mut StagedCluster<'_>) -> Played {
    let mut dice = Dice::fork(stage.simulation.world.dice.number(), "story", 0);
    // A spare machine has a larger disk than any other.
    let mut disk = |spare| DISK_BYTES / 100 * if spare { dice.within(150, 250) } else { dice.within(80, 120) };
    let disks = [(); 2].map(|()| std::array::from_fn(|machine| disk(machine >= 3)));
    with_standby(stage, disks, |sites, _replicator| {
        let mut story = Story::draw(sites, dice);
        let (keys, cure, role_change) = (story.application.keys, story.cure, story.role_change);
        story.play(sites).map_err(|wrong| format!("{wrong}\nthe story: {disks:?}, {keys:?}, {cure:?}, {role_change:?}"))
    })
}

impl Story {
    fn draw(sites: &mut Sites<'_>, mut dice: Dice) -> Self {
        let application = Application::draw(sites.start_front(0), &mut dice);
        let cure = *dice.pick(&[Cure::Deletes, Cure::Servers]);
        let delay = dice.millis(0, 20_000);
        let moments = [Moment::WhileFilling(delay), Moment::WhileCuring(Duration::ZERO), Moment::WhileCuring(delay)];
        let change = (*dice.pick(&[RoleChange::Switchover, RoleChange::Failover]), *dice.pick(&moments));
        let role_change = dice.one_in(3).then_some(change);
        Self { dice, application, cure, role_change, held: None, next_fault: Instant::ORIGIN }
    }

    fn play(&mut self, sites: &mut Sites<'_>) -> Played {
        let _services = self.application.start_services(sites)?;
        let writers = self.application.start_writers(sites, &mut self.dice);
        self.fill(sites)?;
        if let Some((change, Moment::WhileFilling(_))) = self.role_change {
            return change_roles(sites, change);
        }
        drop(writers);
        let cure = match self.cure {
            Cure::Deletes => sites.start(|both| self.application.clone().delete_half(both.client(0).clone())),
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
        let told = sites.both.told.lock();
        require(!told.contains("the replicator ends"), "the replicator must go on", told.lines().last())?;
        let safe_point = sites.stages[0].simulation.world.ask_coordinator(|view| view.safe_points().txn);
        let is_kept = self.held.zip(safe_point).is_none_or(|(held, safe_point)| safe_point <= held);
        require(is_kept, "the safe point must not pass a hold", (self.held, safe_point))
    }

    /// One look of the operator during the cure.
    fn tend(&mut self, sites: &mut Sites<'_>) -> Played {
        self.check(sites)?;
        if self.cure == Cure::Deletes && self.held.take().is_some() {
            sites.run("the end of a hold", |both| async move { both.client(0).remove_hold(HOLD).await })?;
        }
        Ok(())
    }

    fn require_service(&mut self, sites: &mut Sites<'_>) -> Played {
        let end = now(sites) + if self.cure == Cure::Deletes { PROMISED_TIME } else { COPY_TIME };
        let regions = sites.stages[0].simulation.world.led_regions();
        let starts = regions.iter().filter_map(|region| mvcc::key::decode(&region.range.start)).collect();
        let puts = sites.start(|both| put_everywhere(self.application.clone(), both.client(0).clone(), starts));
        self.await_until(sites, end, "each region takes puts", |_, _| puts.has_ended())?;
        let goal = sites.run("the oracle", |both| async move { both.client(0).timestamp().await })?;
        let copy = sites.start(|both| async move {
            while both.at(1).status().await.ok().flatten().is_none_or(|status| status.checkpoint < Some(goal)) {
                both.client(1).host().sleep(PAUSE).await;
            }
        });
        self.await_until(sites, end, "the standby catches up", |_, _| copy.has_ended())?;
        self.await_until(sites, end, "the log backup catches up", |story, _| {
            story.application.seen.lock().saved >= goal
        })?;
        self.await_until(sites, end, "health finds no problem", |_, sites| {
            sites.stages.iter().all(|stage| oversight::space::problems(&stage.simulation.world).is_empty())
        })?;
        sites.catch_up(1)
    }

    fn await_until(
        &mut self,
        sites: &mut Sites<'_>,
        end: Instant,
        what: &str,
        is_so: impl Fn(&Self, &Sites<'_>) -> bool,
    ) -> Played {
        let what = format!("{what} after the cure");
        sites.within(end.since(now(sites)), &what, |sites| self.tend(sites).map(|()| is_so(self, sites)))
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

/// Puts a key at the start of each region, and one at the etcd port.
async fn put_everywhere(application: Application, client: Client, starts: Vec<Bytes>) {
    // The records of the etcd port and of leases are not for other writers.
    let starts = starts.into_iter().filter(|start| start.starts_with(application.keys.prefix.as_bytes()));
    for start in starts.chain([Bytes::new(), Bytes::from("x")]) {
        let key = Bytes::from([&start[..], b"!"].concat());
        let put = |txn: Transaction| {
            txn.put(key.clone(), "value");
            async { Ok::<_, txn::Error>(()) }
        };
        while client.transact(put).await.is_err() {
            client.host().sleep(PAUSE).await;
        }
    }
    while application.put_at_etcd(format!("{ETCD_PREFIX}new").into(), "value".into()).await.is_err() {
        client.host().sleep(PAUSE).await;
    }
}
