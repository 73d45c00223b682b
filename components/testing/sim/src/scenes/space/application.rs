//! An application that uses all features of the first site, and writes until the disks are full.

use std::sync::Arc;
use std::time::Duration;

use backup::{BackupError, BackupOptions, ClusterAccess, FollowEvent, FollowOptions, MemoryFolder, Run};
use bytes::Bytes;
use etcd::Front;
use parking_lot::Mutex;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use txn::{Client, Error, Protocol, Transaction};
use types::{Instant, Timestamp};

use super::SECOND;
use super::keys::{Keys, PAUSE, is_disk_full};
use crate::chance::Dice;
use crate::clients::txn::follower::Clock;
use crate::fronts::ANY_MEMORY;
use crate::node::txn::shared::key_leases;
use crate::scenes::sites::{Both, Process, Sites};
use crate::scenes::stage::Played;

const WRITERS: u64 = 3;

const LEASES: u64 = 3;
const TTL: Duration = Duration::from_secs(9);

/// The prefix of the keys at the etcd port. They are overwritten in turn, so they have a history.
pub(super) const ETCD_PREFIX: &str = "app/";
const ETCD_KEYS: u64 = 40;
const ETCD_VALUE_BYTES: usize = 8 << 10;
pub(super) const ETCD_BYTES: u64 = ETCD_KEYS * ETCD_VALUE_BYTES as u64;

/// What the application's processes have seen.
#[derive(Default)]
pub(super) struct Seen {
    /// How many numbers the writers have taken for their keys.
    pub(super) numbers: u64,
    /// Since when all puts are refused for lack of space.
    pub(super) refused_since: Option<Instant>,
    /// The log backup has all commits up to here.
    pub(super) saved: Timestamp,
    /// Why the log backup has ended for good.
    pub(super) backup_end: Option<String>,
    pub(super) ended_lease: Option<u64>,
}

#[derive(Clone)]
pub(super) struct Application {
    pub(super) keys: Keys,
    /// The pause between two transactions of a writer.
    rest: Duration,
    /// One transaction in so many overwrites older keys.
    overwrites_one_in: u64,
    front: Front,
    pub(super) seen: Arc<Mutex<Seen>>,
}

impl Application {
    pub(super) fn draw(front: Front, dice: &mut Dice) -> Self {
        // With long keys a delete costs about as much as its put.
        let (key_bytes, value_bytes) = *dice.pick(&[(30, 24 << 10), (100, 9 << 10), (400, 4 << 10), (1500, 1500)]);
        let commit = *dice.pick(&[Protocol::OnePhase, Protocol::Async, Protocol::TwoPhase]);
        let keys = Keys { prefix: "data/", key_bytes, value_bytes, are_scattered: dice.one_in(2), commit };
        let overwrites_one_in = *dice.pick(&[5, 20, u64::MAX]);
        Self { keys, rest: dice.millis(20, 200), overwrites_one_in, front, seen: Arc::default() }
    }

    /// Starts the processes that run for the whole story: the owners of leases, and the log backup.
    pub(super) fn start_services(&self, sites: &mut Sites<'_>) -> Played<Vec<Process>> {
        let mut processes = vec![sites.start(|both| self.clone().keep_log_backup(both))];
        for number in 0..LEASES {
            let lease = sites.run("a grant", |both| async move {
                let leases = key_leases(both.client(0));
                let leases = if number == 0 { leases.with_ttl_slack() } else { leases };
                let lease = leases.grant(TTL).await?;
                let id = lease.id();
                let put = |txn: Transaction| async move { txn.put_leased(format!("leased/{number}"), "up", id).await };
                both.client(0).transact(put).await.map(|()| lease)
            })?;
            let seen = Arc::clone(&self.seen);
            processes.push(sites.start(|both| async move {
                loop {
                    let pause = match lease.keep_alive().await {
                        Ok(_) => TTL / 3,
                        Err(Error::LeaseEnded { .. }) => return seen.lock().ended_lease = Some(number),
                        Err(_) => PAUSE,
                    };
                    both.client(0).host().sleep(pause).await;
                }
            }));
        }
        Ok(processes)
    }

    pub(super) fn start_writers(&self, sites: &mut Sites<'_>, dice: &mut Dice) -> Vec<Process> {
        let mut processes = vec![sites.start(|both| self.clone().overwrite_etcd_keys(both))];
        for writer in 0..WRITERS {
            let dice = Dice::fork(dice.number(), "writer", writer);
            processes.push(sites.start(|both| self.clone().write(both.client(0).clone(), dice)));
        }
        processes
    }

    async fn write(self, client: Client, mut dice: Dice) {
        let count = self.keys.puts_at_once();
        loop {
            let taken = self.seen.lock().numbers;
            let first = if dice.one_in(self.overwrites_one_in) { dice.below(taken / count + 1) * count } else { taken };
            self.seen.lock().numbers = taken.max(first + count);
            while let Err(error) = self.keys.write(&client, first..first + count, Some(self.keys.value())).await {
                if is_disk_full(&error) {
                    self.seen.lock().refused_since.get_or_insert(client.host().now());
                }
                client.host().sleep(PAUSE).await;
            }
            self.seen.lock().refused_since = None;
            client.host().sleep(self.rest).await;
        }
    }

    async fn overwrite_etcd_keys(self, both: Both) {
        for number in (0..ETCD_KEYS).cycle() {
            _ = self.put_at_etcd(etcd_key(number), vec![b'e'; ETCD_VALUE_BYTES].into()).await;
            both.client(0).host().sleep(2 * self.rest).await;
        }
    }

    pub(super) async fn put_at_etcd(&self, key: Bytes, value: Bytes) -> Result<(), etcd::Error> {
        self.front.put(PutRequest { key, value, ..PutRequest::default() }, ANY_MEMORY).await.map(drop)
    }

    /// Deletes the newer half of the keys, and half of those at the etcd port.
    pub(super) async fn delete_half(self, client: Client) {
        let numbers = self.seen.lock().numbers;
        self.keys.delete(client.clone(), numbers / 2..numbers).await;
        let (key, range_end) = (etcd_key(ETCD_KEYS / 2), etcd_key(ETCD_KEYS));
        let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        while self.front.delete_range(request.clone(), ANY_MEMORY).await.is_err() {
            client.host().sleep(PAUSE).await;
        }
    }

    /// Starts the follower again after each error that may pass.
    async fn keep_log_backup(self, both: Both) {
        let (client, seen) = (both.client(0), Arc::clone(&self.seen));
        let options = FollowOptions {
            base: BackupOptions { allow_range_deletes: true, ..BackupOptions::default() },
            period: SECOND,
            events: Some(Arc::new(move |event| {
                if let FollowEvent::Saved { until, .. } = event {
                    seen.lock().saved = until;
                }
            })),
            ..FollowOptions::default()
        };
        let cluster = ClusterAccess::new(Arc::new(Clock(client.clone())), Some(client.clone()));
        let folder = MemoryFolder::default();
        for id in 1.. {
            match backup::follow(&cluster, both.sites[0].id, &folder, &options, Run { id, began_ms: 0 }).await {
                Ok(_) | Err(BackupError::NotServed(_)) => client.host().sleep(SECOND).await,
                Err(error) => return self.seen.lock().backup_end = Some(error.to_string()),
            }
        }
    }
}

fn etcd_key(number: u64) -> Bytes {
    format!("{ETCD_PREFIX}{number:03}").into()
}
