//! Backup, restore and import at an embedded store. The member that is asked moves the data, from and to all regions of
//! its cluster.

use std::sync::Arc;
use std::time::Duration;

use backup::{
    Backup, BackupError, BackupOptions, Batch, ClusterAccess, Contents, Failure, Folder, FollowOptions, Pair, Record,
    Regions, RestoreOptions, Run, Served,
};
use bytes::Bytes;
use folders::TemporaryFile;
use futures::future::BoxFuture;
use node::Error;
use node::route::OneRegion;
use node::serve::request::{RegionRequest, RegionResponse};
use proto::backup::{Export, Page};
use runtime::clock::{SystemWallClock, WallClock, entropy_seed};
use txn::Pending;
use types::seed::Seed;
use types::{ClusterKind, ColumnFamily, Instant, KeyGroups, KeyRange, RequestError, Timestamp, successor};

use crate::store::Store;

/// The most pairs of one scan. The store bounds its bytes.
const SCAN_PAIRS: usize = 16 << 10;

/// A backup, a restore or an import: a future, with [`wait`](Pending::wait) for blocking callers. With a folder of your
/// own, its task [packs and hashes](Folder::compute) chunks, which takes some ten milliseconds at a time.
pub type BackupOperation<'a, T> = Pending<dyn Future<Output = Result<T, BackupError>> + Send + 'a>;

impl Store {
    /// Copies the cluster's pairs into an empty folder, and reads them back.
    ///
    /// A transactional backup is one timestamp. A raw backup has each region at one moment, and every write that was
    /// acknowledged before the call.
    ///
    /// ```no_run
    /// # use embed as raftyard;
    /// # fn example(store: &raftyard::Store, other: &raftyard::Store) -> Result<(), raftyard::backup::BackupError> {
    /// let folder = raftyard::backup::Directory::new("backups/monday");
    /// store.backup(&folder, Default::default()).wait()?;
    /// other.restore(&folder, Default::default()).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`BackupError`]. A cluster with a [layer](crate::Config::layer) of its own is refused.
    pub fn backup<'a>(&self, folder: &'a dyn Folder, options: BackupOptions) -> BackupOperation<'a, Backup<'a>> {
        let (cluster, run) = (self.whole_cluster(), self.new_run());
        let id = self.handle().ident().cluster;
        operation(async move { backup::create(&cluster?, id, folder, &options, run).await })
    }

    /// Keeps the backup in a folder close behind this transactional cluster, so that it can be restored
    /// [at](RestoreOptions::at) any time. One member follows, until the operation is dropped. With
    /// [`once`](FollowOptions::once) the operation ends, and gives the timestamp up to which the backup reaches.
    ///
    /// ```no_run
    /// # use embed as raftyard;
    /// use raftyard::backup::{Directory, Encrypted, FollowOptions, Key, RestoreOptions};
    /// # fn example(store: &raftyard::Store, other: &raftyard::Store) -> Result<(), raftyard::backup::BackupError> {
    /// let folder = Encrypted::new(Box::new(Directory::new("backups")), Key::from_file("backup.key")?);
    /// let until = store.follow_backup(&folder, FollowOptions { once: true, ..Default::default() }).wait()?;
    /// other.restore(&folder, RestoreOptions { at: Some(until), ..Default::default() }).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`BackupError`]. A follower that stays outlasts failures of the folder and of the cluster, and tells them as
    /// [events](FollowOptions::events).
    pub fn follow_backup<'a>(&self, folder: &'a dyn Folder, options: FollowOptions) -> BackupOperation<'a, Timestamp> {
        let cluster = self.whole_cluster();
        let id = self.handle().ident().cluster;
        let run = self.new_run();
        operation(async move { backup::follow(&cluster?, id, folder, &options, run).await })
    }

    /// Writes a backup into this cluster, which may have any size, and compares the result. Keep all other writers away
    /// until the end.
    ///
    /// # Errors
    /// See [`BackupError`]. After an interruption, a restore with [`replace`](RestoreOptions::replace) goes on.
    pub fn restore<'a>(&self, folder: &'a dyn Folder, options: RestoreOptions) -> BackupOperation<'a, Contents> {
        let cluster = self.whole_cluster();
        operation(async move {
            backup::restore(&cluster?, &Backup::open_at(folder, options.at).await?, &TemporaryFile::default(), &options)
                .await
        })
    }

    /// Compares what a restore would give with the pairs that this cluster had at that timestamp, which is the backup's
    /// newest one by default. Writes nothing.
    ///
    /// # Errors
    /// See [`BackupError`]: `Mismatch` names a key that differs, and `Usage` says that the cluster lacks that time.
    pub fn compare_backup<'a>(&self, folder: &'a dyn Folder, at: Option<Timestamp>) -> BackupOperation<'a, Contents> {
        let cluster = self.whole_cluster();
        operation(async move {
            backup::compare(&cluster?, &Backup::open_at(folder, at).await?, &TemporaryFile::default(), at, None).await
        })
    }

    /// Writes many pairs, which may come in any order. The last value of a key wins. The whole is not atomic.
    ///
    /// # Errors
    /// See [`BackupError`]; `Line` has the number of a record past the limits. The same import may be repeated.
    pub fn import<'a>(
        &self,
        records: impl IntoIterator<Item = Record, IntoIter: Send + 'a>,
    ) -> BackupOperation<'a, Contents> {
        let cluster = self.whole_cluster();
        let mut records = records.into_iter().map(|record| Ok(record.into()));
        operation(async move { backup::import(&cluster?, &mut records, 0, None).await })
    }

    pub(crate) fn new_run(&self) -> Run {
        if self.0.timer.is_some() {
            return Run { id: entropy_seed(), began_ms: SystemWallClock.unix_ms() };
        }
        // The driver of an attached store may be a simulation, which has neither the machine's chance nor its time of
        // day.
        let age = self.handle().now().since(Instant::ORIGIN);
        let id = Seed(self.handle().ident().store.0).hash(&[age.as_nanos() as u64]);
        Run { id, began_ms: age.as_millis() as u64 }
    }

    fn whole_cluster(&self) -> Result<ClusterAccess, BackupError> {
        let kind = self.handle().kind();
        let transactions = self.0.transactions.as_ref();
        if kind != ClusterKind::Raw && transactions.is_none() {
            return Err(BackupError::Usage(format!(
                "the layer {kind} has rows of its own, and must copy them by its own requests"
            )));
        }
        let regions = Arc::new(MemberRegions(self.0.node.one_region(), self.handle().groups().clone()));
        Ok(ClusterAccess::new(regions, transactions.map(|transactions| transactions.parts.client.clone())))
    }
}

fn operation<'a, T>(future: impl Future<Output = Result<T, BackupError>> + Send + 'a) -> BackupOperation<'a, T> {
    Pending::new(futures::FutureExt::boxed(future))
}

/// The regions, as a member reaches them.
struct MemberRegions(OneRegion, KeyGroups);

impl MemberRegions {
    async fn ask(
        &self,
        key: Bytes,
        build: &(dyn Fn(&KeyRange) -> RegionRequest + Sync),
    ) -> Result<(KeyRange, RegionResponse), Failure> {
        let (region, outcome) = self.0.request(key, build).await;
        match outcome {
            Ok(response) => Ok((region, response)),
            Err(Error::Undetermined(cause)) => Err(Failure::Unknown { region, cause }),
            Err(error @ Error::TimedOut { .. }) => Err(Failure::NotServed(error.to_string())),
            Err(Error::Refused(error @ RequestError::EntryTooLarge { .. })) => {
                Err(Failure::TooLarge(error.to_string()))
            }
            Err(error) => Err(Failure::Refused(error.to_string())),
        }
    }
}

fn other_answer() -> Failure {
    Failure::Refused("the leader's store gave the answer to another kind of request".to_owned())
}

impl Regions for MemberRegions {
    fn range_at(&self, key: Bytes) -> Served<'_, KeyRange> {
        let family = ColumnFamily::Default;
        let range = KeyRange::new(key.clone(), successor(&key));
        let scan = RegionRequest::Scan { family, range, limit: 1, reverse: false, key_only: true };
        Box::pin(async move { Ok(self.ask(key, &|_| scan.clone()).await?.0) })
    }

    fn export(&self, key: Bytes, export: Export) -> Served<'_, (KeyRange, Page)> {
        Box::pin(async move {
            match self.ask(key, &|_| RegionRequest::Export(export.clone())).await? {
                (region, RegionResponse::Page(page)) => Ok((region, page)),
                _ => Err(other_answer()),
            }
        })
    }

    fn scan(&self, family: ColumnFamily, range: KeyRange) -> Served<'_, (Vec<Pair>, Option<KeyRange>)> {
        Box::pin(async move {
            let scan = RegionRequest::Scan {
                family,
                range: range.clone(),
                limit: SCAN_PAIRS,
                reverse: false,
                key_only: false,
            };
            let (region, RegionResponse::Pairs { pairs, exhausted }) =
                self.ask(range.start.clone(), &|_| scan.clone()).await?
            else {
                return Err(other_answer());
            };
            let mut walk = routes::RangeWalk::new(range, false);
            walk.advance(&region, pairs.last().filter(|_| !exhausted).map(|(key, _)| key));
            Ok((pairs, walk.rest().cloned()))
        })
    }

    fn write<'a>(&'a self, batch: Batch<'a>) -> Served<'a, KeyRange> {
        let operation = move |(key, value): &Pair| match batch.is_delete {
            true => apply::build::delete(batch.family, key.clone()),
            false => apply::build::put(batch.family, key.clone(), value.clone()),
        };
        let build = move |region: &KeyRange| {
            let pairs = batch.within(region);
            let write = apply::build::batch(pairs.iter().map(operation).collect());
            RegionRequest::Write(match batch.ends_ms {
                [] => write,
                ends_ms => apply::build::with_ends(write, ends_ms[..pairs.len()].to_vec()),
            })
        };
        Box::pin(async move { Ok(self.ask(batch.pairs[0].0.clone(), &build).await?.0) })
    }

    fn check_ttl(&self, key: Bytes) -> Served<'_, ()> {
        Box::pin(async move { self.ask(key.clone(), &|_| RegionRequest::Ttl { key: key.clone() }).await.map(drop) })
    }

    fn split(&self, border: Bytes) -> Served<'_, ()> {
        Box::pin(async move {
            match self.ask(border.clone(), &|_| RegionRequest::Split { keys: vec![border.clone()] }).await {
                Err(Failure::Unknown { cause, .. }) => Err(Failure::NotServed(cause)),
                outcome => outcome.map(drop),
            }
        })
    }

    fn groups(&self) -> KeyGroups {
        self.1.clone()
    }

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.0.sleep(time)
    }
}
