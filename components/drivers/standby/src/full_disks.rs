//! Follows the primary while the standby's disks are full (M18).
//!
//! The deletes that would free the standby come after the puts that it refuses. The replicator must not write them
//! first, because the standby would then have parts of transactions. So it folds all changes into one *backlog*, and
//! writes that as soon as it frees as much as it puts. The *checkpoint* then moves, and with it the *hold* (a named
//! service GC safe point) that keeps the primary's old versions.
//!
//! The changes can be read in two orders. In the order of commits, a backlog is written as early as possible, so it
//! fits the standby's remaining space even after millions of deletes. In the order of keys, a put and its later delete
//! arrive together, so the backlog fits the memory even after gigabytes of puts. If one order fails, the replicator
//! drops the backlog, and reads from the checkpoint again in the other order.
//!
//! Space may return slowly, for example while regions move to an added server. So the replicator does not try the whole
//! backlog then: a large transaction that some region refuses leaves its garbage in all other regions. It tries only
//! the first set, and then goes on with small sets in the order of commits, until it has caught up.

use std::time::Duration;

use futures::future::ready;
use txn::watch::Order;
use types::{Growth, Instant, Timestamp, planted};

use crate::backlog::Backlog;
use crate::error::{Error, Result, is_taken};
use crate::form::Form;
use crate::run::{Goal, READ_AGAIN_PAUSE, Run, is_reached};
use crate::sets::Set;

/// The least time between two writes that free nothing, such as those of the primary's keep-alives. Each one leaves old
/// versions on the full disks. This is also how often the replicator looks whether the disks have space again.
const IDLE_PERIOD: Duration = Duration::from_millis(500);
/// The longest pause between two tries of a set that grows. Such a try leaves garbage, and is made only if the region
/// of the replication record has space. But the keys of the set may lie on other stores.
const LONGEST_TRY_PAUSE: Duration = Duration::from_secs(4);

const GROWS: &str = "the disks of this standby are full, and the primary has added data since the checkpoint: delete \
    keys at the primary, or follow `raftyard ctl health` here";
const TOO_LARGE: &str = "the disks of this standby are full, and the changes since the checkpoint are too large to be \
    written at once: delete the newest keys at the primary, or follow `raftyard ctl health` here";

/// Why one reading of the changes has ended.
enum End {
    /// The standby has taken a set that grows, or the goal is reached.
    Done,
    /// A backlog in the order of keys is written. That order scans all keys for each set, so it does not stay.
    Written,
    /// The backlog does not fit the memory or the standby's remaining space, or its write has timed out.
    TooLarge,
}

/// The tries that show whether the standby takes sets that grow again.
struct Trial {
    /// The first whole set after the checkpoint, once it has been read in the order of commits.
    first_set: Option<Set>,
    next_at: Instant,
    pause: Duration,
}

impl Trial {
    fn back_off(&mut self, now: Instant) {
        self.pause = LONGEST_TRY_PAUSE.min(2 * self.pause);
        self.next_at = now + self.pause;
    }
}

impl Run<'_> {
    /// Follows the primary until the standby has caught up with sets that grow, or until `goal` is reached.
    ///
    /// # Errors
    /// `Full` only with a goal, because a person then waits. Without one, this call waits for deletes or for space.
    pub(crate) async fn follow_on_full_disks(&self, goal: Option<Goal<'_>>) -> Result<()> {
        let host = self.owner.site.client.host();
        let mut trial = Trial { first_set: None, next_at: host.now(), pause: IDLE_PERIOD };
        loop {
            self.fold_until_there_is_space(&mut trial, goal).await?;
            if is_reached(goal) || is_taken(self.catch_up(goal).await)? {
                return Ok(());
            }
            trial.first_set = None;
            trial.back_off(host.now());
        }
    }

    /// Writes the smallest sets, in the order of commits, up to the primary's present. The order of keys would be
    /// cheaper. But it leaves the standby torn, and a torn standby keeps its garbage.
    async fn catch_up(&self, goal: Option<Goal<'_>>) -> Result<()> {
        let present = self.primary.client.timestamp().await?;
        let mut sets = self.read_from_checkpoint(Order::Commit).await?;
        while !self.has_reached(present) && !is_reached(goal) {
            self.apply(sets.next(ready(())).await?, Growth::Grows).await?;
        }
        Ok(())
    }

    async fn fold_until_there_is_space(&self, trial: &mut Trial, goal: Option<Goal<'_>>) -> Result<()> {
        let mut order = Order::Commit;
        loop {
            order = match self.fold(order, trial, goal).await? {
                End::Done => return Ok(()),
                End::Written => Order::Commit,
                End::TooLarge if goal.is_some() => return Err(Error::Full(TOO_LARGE.to_owned())),
                End::TooLarge => {
                    self.standby.tell(TOO_LARGE);
                    self.pause(READ_AGAIN_PAUSE).await;
                    // No order helps while the disks refuse even deletes.
                    while !self.has_room_for(Growth::Frees).await? {
                        self.pause(READ_AGAIN_PAUSE).await;
                    }
                    match order {
                        Order::Commit => Order::Key,
                        // Disks with space can take a transaction of any size, in several parts.
                        _ if self.has_room_for(Growth::Grows).await? => return Ok(()),
                        _ => Order::Commit,
                    }
                }
            };
        }
    }

    /// Reads the changes from the checkpoint on in one order, and writes the backlog whenever the standby takes it.
    async fn fold(&self, order: Order, trial: &mut Trial, goal: Option<Goal<'_>>) -> Result<End> {
        let standby = &self.owner.site.client;
        let host = standby.host();
        // A command waits for no deletes that have yet to happen.
        let patience = if goal.is_some() { self.primary.client.timestamp().await? } else { Timestamp::MAX };
        let mut sets = self.read_from_checkpoint(order).await?;
        let mut backlog = Backlog::new(Form::new(&self.primary.client));
        let mut next_write = host.now();
        while !is_reached(goal) {
            backlog.add(sets.next(ready(())).await?, standby).await?;
            if backlog.memory() > self.standby.options.backlog_bytes {
                return Ok(End::TooLarge);
            }
            let Some(at) = backlog.whole_at() else { continue };
            if order == Order::Commit {
                trial.first_set.get_or_insert_with(|| backlog.to_set());
            }
            // A backlog in the order of keys has cost a scan. If it frees space, it is better than the first set.
            if (order == Order::Commit || !backlog.adds_no_data()) && self.takes_first_set(trial).await? {
                return Ok(End::Done);
            }
            if !backlog.adds_no_data() {
                if at >= patience {
                    return Err(Error::Full(GROWS.to_owned()));
                }
                self.standby.tell(GROWS);
                // `planted!` switches on a deliberate bug for mutation tests. In production this branch never runs.
                if planted!("short-disk-ends-hold") {
                    self.primary.client.remove_hold(&self.owner.site.hold_name()).await?;
                }
            } else if backlog.frees_space() || order == Order::Key || host.now() >= next_write {
                if !is_taken(self.apply(backlog.to_set(), Growth::Frees).await)? {
                    return Ok(End::TooLarge);
                }
                trial.first_set = None;
                if order == Order::Key {
                    return Ok(End::Written);
                }
                backlog.clear();
                next_write = host.now() + IDLE_PERIOD;
            }
        }
        Ok(End::Done)
    }

    /// Tries the first set as one that grows, if a try is due. Returns whether the standby has taken it.
    async fn takes_first_set(&self, trial: &mut Trial) -> Result<bool> {
        let host = self.owner.site.client.host();
        let Some(set) = trial.first_set.as_ref().filter(|_| host.now() >= trial.next_at) else { return Ok(false) };
        if !self.has_room_for(Growth::Grows).await? {
            trial.next_at = host.now() + IDLE_PERIOD;
        } else if is_taken(self.apply(set.clone(), Growth::Grows).await)? {
            return Ok(true);
        } else {
            trial.back_off(host.now());
        }
        Ok(false)
    }

    /// Returns whether the standby takes a small write of this class. The write changes nothing.
    async fn has_room_for(&self, growth: Growth) -> Result<bool> {
        is_taken(self.owner.commit(&[], &self.record(), growth).await)
    }
}
