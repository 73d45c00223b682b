//! A client takes job after job.

use std::sync::Arc;
use std::time::Duration;

use layer::Target;
use mvcc::key;
use parking_lot::Mutex;
use proto::kvrpcpb::GetRequest;
use txn::{Error, Isolation, Protocol, Transaction, TxnOptions};
use types::{RegionDescriptor, Timestamp};

use super::attempt::{Attempt, NO_LIMIT, tell_end};
use super::bodies::{TOTAL, plain_key, span};
use super::user::User;
use crate::check::txn::{Level, Purpose, TxnEvent};
use crate::node::txn::mix::Job;

/// The longest pause before a required job is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The body of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Body {
    FoundBank,
    Transfer,
    Audit,
    Append(Job),
    Insert,
    Increment,
    Skew,
    Blind,
    Peek(Job),
    Doomed,
    ReadBack,
}

impl Body {
    fn purpose(self) -> Purpose {
        match self {
            Self::Transfer => Purpose::Transfer,
            Self::Audit => Purpose::Audit { total: TOTAL },
            Self::Append(_) => Purpose::Append,
            Self::Insert => Purpose::Insert,
            Self::Increment => Purpose::Increment,
            _ => Purpose::Other,
        }
    }

    /// The guarantee holds only if all writers of the keys are serializable (T24).
    fn must_be_serializable(self) -> bool {
        matches!(self, Self::Append(Job::SerialAppend) | Self::Skew)
    }

    async fn run(self, attempt: &mut Attempt) -> Result<(), Error> {
        match self {
            Self::FoundBank => attempt.found_bank().await?,
            Self::Transfer => attempt.transfer().await?,
            Self::Audit => attempt.audit().await?,
            Self::Append(job) => attempt.append(job).await?,
            Self::Insert => attempt.insert_keys(),
            Self::Increment => attempt.increment().await?,
            Self::Skew => attempt.skew().await?,
            Self::Blind => attempt.write_blind(),
            Self::Peek(job) => attempt.peek(job).await?,
            Self::Doomed => attempt.write_doomed(),
            Self::ReadBack => attempt.read_back().await?,
        }
        if attempt.user.one_in(30) {
            Err(Error::Aborted { reason: "the application gives up".to_owned() })
        } else {
            Ok(())
        }
    }
}

impl User {
    /// Works until no job is left.
    pub(super) async fn work(self: Arc<Self>) {
        let state = &self.port.shared.state;
        loop {
            let (required, is_working) = {
                let mut state = state.lock();
                (state.required.pop_front(), state.is_working)
            };
            if let Some(job) = required {
                while self.call(&format!("{job:?}"), self.require(job)).await.is_err() {
                    self.rest(RETRY_PAUSE).await;
                }
            } else if is_working {
                self.rest(self.mix().rest).await;
                let job = self.pick(&self.mix().jobs);
                _ = self.or_give_up(Box::pin(self.call(&format!("{job:?}"), self.run(job)))).await;
                if self.one_in(4) {
                    _ = self.or_give_up(Box::pin(self.call("count", self.count()))).await;
                }
            } else {
                return;
            }
        }
    }

    /// The job of a writer succeeds only with a commit of writes.
    async fn require(self: &Arc<Self>, job: Job) -> Result<(), Error> {
        while !self.run(job).await? && Job::WRITERS.contains(&job) {}
        Ok(())
    }

    /// Tells whether the job has committed writes.
    async fn run(self: &Arc<Self>, job: Job) -> Result<bool, Error> {
        let body = match job {
            Job::Transfer => {
                if !self.port.shared.state.lock().has_bank {
                    self.transaction(Body::FoundBank).await?;
                    self.port.shared.state.lock().has_bank = true;
                }
                Body::Transfer
            }
            Job::Audit => Body::Audit,
            Job::Append | Job::SerialAppend => Body::Append(job),
            Job::Insert => Body::Insert,
            Job::Increment => Body::Increment,
            Job::Skew => Body::Skew,
            Job::Blind => Body::Blind,
            Job::Peek if self.one_in(2) => return self.read_newest().await.map(|()| false),
            Job::Peek => Body::Peek(Job::Blind),
            Job::Doom if self.one_in(4) => return self.client.destroy_range(span(job)).await.map(|()| false),
            Job::Doom if self.one_in(4) => Body::Peek(job),
            Job::Doom => Body::Doomed,
            Job::ReadFuture => return self.read_future().await.map(|()| false),
            Job::ReadStale => return self.read_stale().await.map(|()| false),
            Job::ReadBack => Body::ReadBack,
            Job::EndHistory => {
                return self.client.advance_history(self.client.timestamp().await?).await.map(|()| false);
            }
        };
        self.transaction(body).await
    }

    async fn transaction(self: &Arc<Self>, body: Body) -> Result<bool, Error> {
        let style = match self.mix().foreign {
            Some(style) if !body.must_be_serializable() && self.one_in(2) => Some(style),
            _ => None,
        };
        let (level, isolation) = match style {
            Some(_) => (Level::Foreign, Isolation::Snapshot),
            None if body.must_be_serializable() => (Level::Serializable, Isolation::Serializable),
            None => (Level::Snapshot, Isolation::Snapshot),
        };
        let commit = self.pick(&[Protocol::OnePhase, Protocol::OnePhase, Protocol::Async, Protocol::TwoPhase]);
        let replica_reads = self.reads_at_replica();
        let range_locks = self.one_in(4);
        let options = TxnOptions { range_locks, isolation, commit, lock_ttl: Some(self.mix().lock_ttl), replica_reads };
        if style.is_none() && self.one_in(3) {
            return self.transact(body, level, options).await;
        }
        let number = Attempt::announce(self, body.purpose(), level);
        let begun = Attempt::begin(self, number, style, options).await;
        let mut attempt = begun.inspect_err(|error| tell_end(self, number, Err(error), false))?;
        let outcome = body.run(&mut attempt).await;
        let has_writes = attempt.has_writes;
        attempt.end(outcome).await.map(|()| has_writes)
    }

    /// Lets the crate `txn` repeat the body. Each repeat says that the try before it has certainly failed (T23).
    async fn transact(self: &Arc<Self>, body: Body, level: Level, options: TxnOptions) -> Result<bool, Error> {
        let last: Mutex<Option<(u64, Transaction)>> = Mutex::default();
        let once = |transaction: Transaction| {
            let user = Arc::clone(self);
            let number = Attempt::announce(self, body.purpose(), level);
            let earlier = last.lock().replace((number, transaction.clone()));
            if let Some((earlier, _)) = earlier {
                tell_end(self, earlier, Err(&Error::Aborted { reason: "it runs again".to_owned() }), false);
            }
            async move {
                let mut attempt = Attempt::of(&user, number, transaction);
                body.run(&mut attempt).await?;
                user.port.observe(TxnEvent::Commits { txn: number });
                Ok::<bool, Error>(attempt.has_writes)
            }
        };
        let outcome = self.client.transact_with(options, once).await;
        if let Some((number, transaction)) = last.into_inner() {
            tell_end(self, number, outcome.as_ref().map(|_| transaction.commit_ts()), outcome == Ok(true));
        }
        outcome
    }

    async fn read_newest(&self) -> Result<(), Error> {
        self.client.snapshot(Timestamp::MAX).get(plain_key(Job::Blind, self.within(0, 3))).await.map(drop)
    }

    /// The checker `versions` judges the stores' answers. An old snapshot may be refused, and must not miss a version.
    async fn read_stale(&self) -> Result<(), Error> {
        let max_age = self.mix().gc.life_time * self.pick(&[0, 1, 2, 40]) / 4;
        let snapshot = self.client.stale_snapshot(max_age).await?;
        let job = self.pick(&self.mix().jobs);
        let job = if Job::WRITERS.contains(&job) { job } else { Job::Blind };
        match self.within(0, 3) {
            0 => snapshot.get(plain_key(job, self.within(0, 3))).await.map(drop),
            1 => snapshot.batch_get([0, 1, 2].map(|index| plain_key(job, index))).await.map(drop),
            2 => snapshot.scan_back(span(job), NO_LIMIT).await.map(drop),
            _ => snapshot.scan(span(job), NO_LIMIT).await.map(drop),
        }
    }

    /// Counts the keys of one workload or of several, now or a little earlier. The checkers judge each store's answer,
    /// and now and then a scan judges their sum.
    async fn count(&self) -> Result<(), Error> {
        let job = self.pick(&self.mix().jobs);
        let mut range = span(if Job::WRITERS.contains(&job) { job } else { Job::Blind });
        if self.one_in(3) {
            range.start = span(Job::Transfer).start;
        }
        let snapshot = self.client.snapshot(self.client.timestamp().await?).at_replica(self.reads_at_replica());
        if self.one_in(4) {
            self.rest(Duration::from_millis(200)).await;
        }
        let count = snapshot.count(range.clone()).await?;
        // A range delete changes the past too.
        if job != Job::Doom && self.one_in(4) {
            let pairs = snapshot.scan(range, NO_LIMIT).await?;
            assert_eq!(count, pairs.len() as u64, "a count equals a scan at {}", snapshot.timestamp());
        }
        Ok(())
    }

    /// Reads so far ahead of the oracle that the gate waits, or so far that the gate refuses (T11).
    async fn read_future(&self) -> Result<(), Error> {
        let ahead = self.mix().invented_lead;
        let version = self.client.timestamp().await?.plus(ahead).0;
        let key = plain_key(self.pick(&[Job::Blind, Job::Increment]), self.within(0, 3));
        let target = Target::at(key::encode(&key), self.deadline() + ahead);
        let build = |_: &RegionDescriptor| Some(GetRequest { key: key.clone(), version, ..Default::default() }.into());
        self.client.host().call(target, &build).await.map(drop).map_err(Error::Request)
    }
}
