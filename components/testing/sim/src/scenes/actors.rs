//! Clients of the crate `txn` in a scene. The checkers see their steps, and a script can tap their connections.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::{Call, Executor, Host, Links, Reply};
use mvcc::{Answer, Mvcc, Request};
use parking_lot::Mutex;
use routes::Seek;
use txn::{Client, Error, Isolation, Oracle, Transaction, TxnOptions};
use types::{ClusterRole, KeyRange, Peer, RegionDescriptor, RequestError, RoleChange, SafePoints, StoreId, Timestamp};

use super::stage::{MOMENT, Pending, Played, StagedCluster};
use crate::check::txn::{End, Level, Op, Purpose, TxnEvent, value_of};
use crate::clients::txn::clients::Parts;
use crate::observation::Event;

/// How often a held message looks whether it may go on.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

const BROKEN: RequestError = RequestError::Undetermined { reason: "the connection broke" };

/// What a tap does with messages. A script may change it at any time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mishap {
    None,
    /// Prewrites are served without an answer, and heartbeats are lost.
    LosesAnswers,
    /// Requests wait before they leave.
    HoldsRequests,
    /// The oracle's timestamps wait before they arrive.
    HoldsTimestamps,
    /// Commands are refused, as by a store of release 0.3.
    RefusesCommands,
    /// The second command of a leased put waits. It leaves with a new start timestamp, as a repeat would.
    HoldsSecondCommands,
    /// Seals wait before they leave.
    HoldsSeals,
    /// The answers of seals wait before they arrive.
    HoldsSealed,
}

/// A client's connections, with a mishap.
#[derive(Clone)]
pub(super) struct Tap {
    executor: Arc<dyn Executor>,
    links: Arc<dyn Links<Mvcc>>,
    oracle: Arc<dyn Oracle>,
    mishap: Arc<Mutex<Mishap>>,
    /// The commands and prewrites that have passed.
    writes: Arc<Mutex<usize>>,
    sent: Arc<Mutex<Vec<Request>>>,
}

/// A transaction whose steps the checkers see.
pub(super) struct Watched {
    number: u64,
    transaction: Transaction,
}

pub(super) fn client_of(parts: &Parts) -> Client {
    Client::new(Host::new(Arc::clone(&parts.executor), Arc::clone(&parts.links)), Arc::clone(&parts.oracle))
}

impl Tap {
    pub(super) fn set(&self, mishap: Mishap) {
        *self.mishap.lock() = mishap;
    }

    /// How many commands and prewrites have passed since the last call.
    pub(super) fn take_writes(&self) -> usize {
        std::mem::take(&mut self.writes.lock())
    }

    /// The client's requests since the last call.
    pub(super) fn take_sent(&self) -> Vec<Request> {
        std::mem::take(&mut self.sent.lock())
    }

    async fn hold(&self, mishap: Mishap) {
        while *self.mishap.lock() == mishap {
            self.executor.sleep_until(self.executor.now() + POLL_INTERVAL).await;
        }
    }
}

impl Links<Mvcc> for Tap {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        self.links.locate(seek)
    }

    fn send(&self, to: StoreId, mut call: Call<Request>) -> Reply<Answer> {
        self.sent.lock().push(call.request.clone());
        let tap = self.clone();
        Box::pin(async move {
            tap.hold(Mishap::HoldsRequests).await;
            *tap.writes.lock() += usize::from(matches!(call.request, Request::Command(_) | Request::Prewrite(_)));
            if let Request::Command(command) = &mut call.request
                && command.procedure == etcd::TXN_APART.number
                && *tap.mishap.lock() == Mishap::HoldsSecondCommands
            {
                tap.hold(Mishap::HoldsSecondCommands).await;
                command.start_ts = tap.oracle.timestamps(1).await?.get();
            }
            let loses = *tap.mishap.lock() == Mishap::LosesAnswers;
            match call.request {
                Request::Command(_) if *tap.mishap.lock() == Mishap::RefusesCommands => {
                    Err(layer::WireError::unknown_kind(None).into())
                }
                Request::HeartBeat(_) if loses => Err(BROKEN),
                Request::Prewrite(_) if loses => tap.links.send(to, call).await.and(Err(BROKEN)),
                Request::Seal(_) => {
                    tap.hold(Mishap::HoldsSeals).await;
                    let answer = tap.links.send(to, call).await;
                    tap.hold(Mishap::HoldsSealed).await;
                    answer
                }
                _ => tap.links.send(to, call).await,
            }
        })
    }
}

impl Oracle for Tap {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        let tap = self.clone();
        let reply = self.oracle.timestamps(count);
        Box::pin(async move {
            let answer = reply.await;
            tap.hold(Mishap::HoldsTimestamps).await;
            answer
        })
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.oracle.safe_points()
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        self.oracle.advance(to)
    }

    fn change_role(&self, change: RoleChange) -> Reply<ClusterRole> {
        self.oracle.change_role(change)
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        self.oracle.barrier(name, at, ttl)
    }

    fn renew_barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<Option<bool>> {
        self.oracle.renew_barrier(name, at, ttl)
    }

    fn birth(&self) -> Reply<Timestamp> {
        self.oracle.birth()
    }
}

impl StagedCluster<'_> {
    /// Another client, and the tap on its connections.
    pub(super) fn tapped_client(&self) -> (Client, Tap) {
        let Parts { executor, links, oracle, .. } = &self.parts;
        let executor = Arc::clone(executor);
        let links = Arc::clone(links);
        let oracle = Arc::clone(oracle);
        let mishap = Arc::new(Mutex::new(Mishap::None));
        let (writes, sent) = Default::default();
        let tap = Tap { executor: Arc::clone(&executor), links, oracle, mishap, writes, sent };
        (Client::new(Host::new(executor, Arc::new(tap.clone())), Arc::new(tap.clone())), tap)
    }

    /// A serializable transaction of the stage's own client.
    pub(super) fn begin(&mut self) -> Played<Watched> {
        self.begin_with(&self.client.clone(), TxnOptions::default())
    }

    pub(super) fn begin_with(&mut self, client: &Client, options: TxnOptions) -> Played<Watched> {
        let begun = self.start_begin(client, options)?;
        self.wait(begun)?.map_err(|error| format!("scene: a transaction cannot begin: {error}"))
    }

    pub(super) fn start_begin(
        &mut self,
        client: &Client,
        options: TxnOptions,
    ) -> Played<Pending<Result<Watched, Error>>> {
        let client = client.clone();
        let recorder = self.simulation.world.recorder.clone();
        let level = if options.isolation == Isolation::Serializable { Level::Serializable } else { Level::Snapshot };
        let txn = recorder.number_request();
        self.tell(TxnEvent::Begins { txn, purpose: Purpose::Other, level });
        self.spawn(Box::pin(async move {
            let transaction = client.begin(options).await?;
            let start_ts = transaction.start_ts().expect("`begin` takes the timestamp");
            recorder.observe(StoreId(0), Event::Txn(TxnEvent::Started { txn, start_ts }));
            Ok(Watched { number: txn, transaction })
        }))
    }

    pub(super) fn read(&mut self, watched: &Watched, key: &'static str) -> Played {
        let transaction = watched.transaction.clone();
        let value = self.run("a read", Box::pin(async move { transaction.get(key).await }))?;
        self.did(watched, Op::Get { key: key.into(), value });
        Ok(())
    }

    /// A read in a new transaction, which resolves the locks that it meets.
    pub(super) fn read_now(&mut self, key: &'static str) -> Played {
        let client = self.client.with_timeout(Duration::from_secs(2));
        let reader = self.begin_with(&client, TxnOptions::default())?;
        self.read(&reader, key)?;
        self.commit(reader).map(drop)
    }

    pub(super) fn scan(&mut self, watched: &Watched, range: KeyRange) -> Played {
        let transaction = watched.transaction.clone();
        let scanned = range.clone();
        let pairs = self.run("a scan", Box::pin(async move { transaction.scan(scanned, 100).await }))?;
        self.did(watched, Op::Scan { range, pairs });
        Ok(())
    }

    /// Takes a pessimistic lock on a key that has not changed since the transaction's start.
    pub(super) fn lock(&mut self, watched: &Watched, key: &'static str) -> Played {
        let transaction = watched.transaction.clone();
        let value = self.run("a lock", Box::pin(async move { transaction.get_for_update(key).await }))?;
        self.did(watched, Op::GetForUpdate { key: key.into(), value });
        Ok(())
    }

    /// Asks for a pessimistic lock, and lets the request get as far as it can.
    pub(super) fn start_lock(&mut self, watched: &Watched, key: &'static str) -> Played<Pending<Result<(), Error>>> {
        let transaction = watched.transaction.clone();
        let locked = self.spawn(Box::pin(async move { transaction.get_for_update(key).await.map(drop) }))?;
        self.pass(MOMENT).map(|()| locked)
    }

    pub(super) fn write(&mut self, watched: &Watched, keys: &[&'static str]) {
        for key in keys {
            let value = value_of(&[watched.number], 0);
            watched.transaction.put(*key, value.clone());
            self.did(watched, Op::Put { key: (*key).into(), value });
        }
    }

    /// A new transaction that writes one key, and must commit.
    pub(super) fn write_now(&mut self, key: &'static str) -> Played {
        let writer = self.begin()?;
        self.write(&writer, &[key]);
        self.commit(writer)?.map_err(|error| format!("scene: a write of key {key} fails: {error}"))
    }

    pub(super) fn commit(&mut self, watched: Watched) -> Played<Result<(), Error>> {
        let pending = self.start_commit(watched)?;
        self.wait(pending)
    }

    /// No time passes.
    pub(super) fn start_commit(&mut self, watched: Watched) -> Played<Pending<Result<(), Error>>> {
        let Watched { number: txn, transaction } = watched;
        let recorder = self.simulation.world.recorder.clone();
        self.tell(TxnEvent::Commits { txn });
        self.spawn(Box::pin(async move {
            let outcome = transaction.commit().await;
            let end = match &outcome {
                Ok(commit_ts) => End::Committed(Some(*commit_ts)),
                Err(error) if error.is_undetermined() => End::Unknown,
                Err(_) => End::Failed,
            };
            recorder.observe(StoreId(0), Event::Txn(TxnEvent::Ended { txn, end }));
            outcome.map(drop)
        }))
    }

    /// Shows the checkers that a foreign client was told of the commit of a single request's put.
    pub(super) fn acknowledge(&mut self, key: &'static str, start_ts: u64, commit_ts: u64) {
        let txn = self.simulation.world.recorder.number_request();
        self.tell(TxnEvent::Begins { txn, purpose: Purpose::Other, level: Level::Foreign });
        self.tell(TxnEvent::Did { txn, op: Op::Put { key: key.into(), value: value_of(&[start_ts], 0) } });
        self.tell(TxnEvent::Ended { txn, end: End::Committed(Some(Timestamp(commit_ts))) });
    }

    fn did(&self, watched: &Watched, op: Op) {
        self.tell(TxnEvent::Did { txn: watched.number, op });
    }
}
