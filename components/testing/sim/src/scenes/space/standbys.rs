//! Two sites, of which one is full or both are.

use std::ops::Range;
use std::time::Duration;

use engine::IterRange;
use standby::Options;
use txn::watch::{Hold, Limits};
use txn::{Client, Error, Protocol, Transaction};
use types::{ColumnFamily, KeyRange};

use super::keys::{Keys, PAUSE};
use super::{JUST_FULL, PROMISED_TIME, SECOND, SETTLING_TIME};
use crate::scenes::sites::{Both, Process, Sites, with_opened_sites};
use crate::scenes::stage::{Played, StagedCluster, require};
use crate::setup::scale::{DISK_BYTES, SCALE};
use crate::world::transactions::{excuse_transactions, with_state};

/// The most bytes in one request of a client. At the scale of the disks, nearly each key would have its own request.
const REQUEST_BYTES: usize = 16 << 10;

/// How often a script looks at what it waits for.
const LOOK_PERIOD: Duration = Duration::from_millis(100);

const VALUES: Keys =
    Keys { prefix: "data/", key_bytes: 30, value_bytes: 12 << 10, are_scattered: true, commit: Protocol::OnePhase };

/// Opens two clusters with these disks and with reapers of leases. The second one follows the first one, and the script
/// gets its replicator.
pub(super) fn with_standby(
    stage: &mut StagedCluster<'_>,
    disks: [[u64; 6]; 2],
    script: impl FnOnce(&mut Sites<'_>, Process) -> Played,
) -> Played {
    let open = |site: usize, stage: &mut StagedCluster<'_>| {
        stage.give_disks(disks[site]);
        // These checkers know no lease of another cluster, and would keep each version of all keys.
        excuse_transactions(&mut stage.simulation.world);
        with_state(&stage.simulation.world, |state| state.has_reapers = true);
        stage.client = stage.client.with_request_bytes(REQUEST_BYTES);
        stage.open_hosted()?;
        stage.put("first")
    };
    with_opened_sites(stage, open, |sites| {
        sites.run("create", |both| async move { both.at(1).create("0", true).await })?;
        let replicator = sites.replicate(1, scaled_options());
        sites.catch_up(1)?;
        script(sites, replicator)
    })
}

pub(super) fn scaled_options() -> Options {
    let usual = Options::default();
    let scaled = |bytes: usize| bytes / SCALE as usize;
    let watch =
        Limits { batch_bytes: scaled(usual.watch.batch_bytes), catch_up_bytes: scaled(usual.watch.catch_up_bytes) };
    Options {
        set_bytes: scaled(usual.set_bytes),
        part_bytes: scaled(usual.part_bytes),
        backlog_bytes: scaled(usual.backlog_bytes),
        watch,
        ..usual
    }
}

/// Reads a key, and deletes it.
async fn delete_a_key(client: &Client) -> Result<(), Error> {
    let delete = |txn: Transaction| async move {
        let pairs = txn.scan(KeyRange::prefix(VALUES.prefix), 1).await?;
        txn.delete(pairs.first().map_or_else(|| VALUES.key(0), |(key, _)| key.clone()));
        Ok(())
    };
    client.transact(delete).await
}

impl Sites<'_> {
    /// Lets time pass until `look` is content.
    pub(super) fn within(
        &mut self,
        bound: Duration,
        what: &str,
        mut look: impl FnMut(&mut Self) -> Played<bool>,
    ) -> Played {
        let end = self.stages[0].simulation.world.now + bound;
        while !look(self)? {
            if self.stages[0].simulation.world.now > end {
                return Err(self.lateness(bound, what));
            }
            self.pass(LOOK_PERIOD)?;
        }
        Ok(())
    }

    /// The failure of a wait, with the state of the disks at both sites.
    pub(super) fn lateness(&self, bound: Duration, what: &str) -> String {
        let sites = [0, 1].map(|site| self.stages[site].describe_space());
        format!("scene: not within {} simulated seconds: {what}; {sites:?}", bound.as_secs())
    }

    /// Runs a task that may take long.
    pub(super) fn run_within<F>(&mut self, bound: Duration, what: &str, task: impl FnOnce(Both) -> F) -> Played
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let process = self.start(task);
        self.within(bound, what, |_| Ok(process.has_ended()))
    }

    /// Other programs fill all disks of a site, while both sites go on.
    fn fill_by_others(&mut self, site: usize) -> Played {
        self.pass(SETTLING_TIME)?;
        self.stages[site].crowd(&[0, 1, 2], JUST_FULL);
        self.pass(2 * SECOND)
    }

    /// The operator tries a switchover twice. Whatever the command says, one site must serve afterwards.
    pub(super) fn try_switchover(&mut self) -> Played {
        self.run_within(PROMISED_TIME, "two tries of a switchover", |both| async move {
            let standby = standby::Standby::new(both.sites[1].clone(), &both, scaled_options());
            for _ in 0..2 {
                // A command that does not end is interrupted.
                match layer::unless(both.client(1).host().sleep(30 * SECOND), standby.switchover()).await {
                    Some(Ok(_)) => return,
                    outcome => standby::Outside::tell(&both, &format!("the switchover ends with {outcome:?}")),
                }
            }
        })?;
        self.run_within(PROMISED_TIME, "one site serves reads and deletes after a switchover", |both| async move {
            while delete_a_key(both.client(0)).await.is_err() && delete_a_key(both.client(1)).await.is_err() {
                both.client(0).host().sleep(PAUSE).await;
            }
        })
    }

    /// The standby must take over, and serve.
    pub(super) fn require_failover(&mut self) -> Played {
        self.run_within(PROMISED_TIME, "a failover", |both| async move {
            while let Err(error) = both.at(1).failover(true).await {
                standby::Outside::tell(&both, &format!("the failover fails: {error}"));
                both.client(1).host().sleep(5 * SECOND).await;
            }
        })?;
        self.run_within(PROMISED_TIME, "the standby serves reads and deletes after a failover", |both| async move {
            while delete_a_key(both.client(1)).await.is_err() {
                both.client(1).host().sleep(PAUSE).await;
            }
        })
    }

    fn put_values(&mut self, numbers: std::ops::Range<u64>) -> Played {
        self.run_within(PROMISED_TIME, "puts", |both| VALUES.put(both.client(0).clone(), numbers))
    }
}

/// The operator leaves a full primary for its standby, which has space.
pub(in crate::scenes) fn a_full_primary_switches_over(stage: &mut StagedCluster<'_>) -> Played {
    with_standby(stage, [[DISK_BYTES; 6]; 2], |sites, _replicator| {
        sites.put_values(0..4)?;
        sites.fill_by_others(0)?;
        sites.try_switchover()?;
        let role = sites.run("a question", |both| async move { both.client(1).safe_points().await })?.role;
        require(!role.is_standby(), "the site with space must be the primary", role)
    })
}

/// The primary is lost while its standby is full and behind.
pub(in crate::scenes) fn a_full_standby_takes_over(stage: &mut StagedCluster<'_>) -> Played {
    with_standby(stage, [[DISK_BYTES; 6]; 2], |sites, _replicator| {
        // The promotion must then write the records of the etcd port.
        let front = sites.start_front(0);
        sites.run("the start of a front", |_| async move { front.sync().await })?;
        sites.put_values(0..4)?;
        sites.fill_by_others(1)?;
        sites.put_values(4..8)?;
        sites.pass(2 * SECOND)?;
        (0..3).for_each(|node| sites.stages[0].turn_off(node));
        sites.require_failover()
    })
}

/// A standby gets full in the middle of a catch-up in the order of keys. Later it has space again, and reads from its
/// checkpoint once more.
pub(in crate::scenes) fn a_torn_standby_gets_space(stage: &mut StagedCluster<'_>) -> Played {
    const COUNT: u64 = 600;
    with_standby(stage, [[DISK_BYTES; 6]; 2], |sites, replicator| {
        drop(replicator);
        sites.put_values(0..COUNT)?;
        sites.run("a hold at the standby", |both| async move {
            let present = both.client(1).timestamp().await?;
            both.client(1).set_hold(&Hold::new("count"), present).await
        })?;
        let set_foreign_bytes = |sites: &Sites<'_>, bytes| {
            sites.stages[1].simulation.world.nodes[..3].iter().for_each(|node| node.disk.set_foreign_bytes(bytes));
        };
        set_foreign_bytes(sites, DISK_BYTES / 100 * 62);
        let _replicator = sites.replicate(1, scaled_options());
        sites
            .within(PROMISED_TIME, "the standby gets full", |sites| Ok(sites.both.told.lock().contains("are full")))?;
        let role = sites.run("a question", |both| async move { both.client(1).safe_points().await })?.role;
        require(!role.is_consistent(), "the standby must be torn", role)?;
        set_foreign_bytes(sites, 0);
        sites.within(PROMISED_TIME, "space", |sites| Ok(sites.both.told.lock().contains("have space again")))?;
        sites.catch_up(1)?;
        // The store that was full first may still be behind.
        let values = [0, 1, 2].map(|node| sites.stages[1].count_long_values(node));
        require(values.iter().all(|values| *values <= COUNT), "the standby must have each value once", values)
    })
}

impl StagedCluster<'_> {
    /// Counts all versions of the values of [`VALUES`] at a store.
    fn count_long_values(&self, node: usize) -> u64 {
        let store = self.simulation.world.nodes[node].running().expect("the store runs").stepper.handle();
        let state = &store.engines().state;
        let mut values = state.iter(ColumnFamily::Default.into(), IterRange::default()).expect("the disk works");
        let mut count = 0;
        let mut step = values.seek_to_first();
        while step.expect("the disk works") {
            count += u64::from(values.value().len() >= VALUES.value_bytes);
            step = values.next();
        }
        count
    }
}

/// A full standby lacks many puts. The oldest keys are deleted first, so the first backlog that frees enough has all
/// these puts, and its write times out. A later backlog has none of them.
pub(in crate::scenes) fn a_backlog_is_too_slow_for_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    const KEYS: Keys = Keys { key_bytes: 400, value_bytes: 4 << 10, ..VALUES };
    const COPIED: Range<u64> = 0..200;
    const LACKING: Range<u64> = 200..300;
    with_standby(stage, [[DISK_BYTES; 6]; 2], |sites, _replicator| {
        sites.run_within(PROMISED_TIME, "the first puts", |both| KEYS.put(both.client(0).clone(), COPIED))?;
        sites.catch_up(1)?;
        sites.fill_by_others(1)?;
        sites.run_within(PROMISED_TIME, "more puts", |both| KEYS.put(both.client(0).clone(), LACKING))?;
        sites.run_within(PROMISED_TIME, "the first deletes", |both| KEYS.delete(both.client(0).clone(), COPIED))?;
        sites.pass(2 * SECOND)?;
        sites.run_within(PROMISED_TIME, "more deletes", |both| KEYS.delete(both.client(0).clone(), LACKING))?;
        // With some seeds a compaction gives the standby space first.
        sites.within(PROMISED_TIME / 2, "the replicator gives the backlog up", |sites| {
            let told = sites.both.told.lock();
            Ok(told.contains("too large") || told.contains("have space again"))
        })?;
        sites.pass(PROMISED_TIME / 2)?;
        sites.catch_up(1)
    })
}

/// The standby gets full a little before its primary. Then all keys are deleted at the primary.
pub(in crate::scenes) fn deletes_meet_a_full_standby(stage: &mut StagedCluster<'_>) -> Played {
    with_standby(stage, [[DISK_BYTES; 6]; 2], |sites, _replicator| {
        sites.put_values(0..200)?;
        sites.catch_up(1)?;
        sites.fill_by_others(1)?;
        sites.put_values(200..220)?;
        sites.fill_by_others(0)?;
        sites.run_within(PROMISED_TIME, "the deletes", |both| VALUES.delete(both.client(0).clone(), 0..220))?;
        sites.run_within(PROMISED_TIME, "a put after the deletes", |both| VALUES.put(both.client(0).clone(), 0..1))?;
        sites.catch_up(1)
    })
}
