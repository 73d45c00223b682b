//! The rounds of a recovery. Each one takes a survey, and then the next step.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use layer::BoxFuture;
use proto::recovery::request::Kind;
use proto::recovery::{Ban, Member, RecoveryFence};
use types::{ClusterKind, KeyRange, KeySet, StoreId, planted};

use super::clean_up::clean_up;
use super::error::RecoverError;
use super::outcome::{Loss, LostRange, Recovery};
use super::plan::Part;
use super::stores::{RecoveryEnv, Stores};
use super::successors::{give_up_stores, rehearse, start_successors};
use super::survey::Survey;

/// The driver gives up after so many failed rounds without a step between them, and after so many rounds in all.
const MAX_IDLE_ROUNDS: u32 = 3;
const MAX_ROUNDS: u32 = 64;

/// Recovers a cluster without the `failed` stores, unless a key would lose more than `accept`. Without `accept` it is a
/// dry run.
pub fn recover(
    env: RecoveryEnv,
    failed: BTreeSet<StoreId>,
    accept: Option<Loss>,
) -> BoxFuture<'static, Result<Recovery, RecoverError>> {
    let stores = Stores::new(env, failed.clone());
    let driver = Driver {
        stores,
        named: failed,
        accept,
        greeted: BTreeSet::new(),
        is_checked: false,
        has_banned: false,
        given_up: KeySet::default(),
        recovery_fence: None,
        newcomers: Vec::new(),
        parts: Vec::new(),
        voters: 0,
    };
    Box::pin(driver.run())
}

struct Driver {
    stores: Stores,
    /// The stores that people have named as failed.
    named: BTreeSet<StoreId>,
    accept: Option<Loss>,
    /// The failed stores that have been asked whether they run.
    greeted: BTreeSet<StoreId>,
    /// Whether these stores were found to be silent.
    is_checked: bool,
    /// Whether this driver has waited for the end of their leases.
    has_banned: bool,
    /// The lost keys of the last survey, until their successors are ordered.
    given_up: KeySet,
    /// This driver's recovery fence, while all survivors have accepted it and it has no plan.
    recovery_fence: Option<(u64, KeySet)>,
    /// The uninitialized peers in the last survey.
    newcomers: Vec<Member>,
    /// The parts of all plans that this driver has begun.
    parts: Vec<Part>,
    /// The most voters that a region had in any survey.
    voters: usize,
}

impl Driver {
    async fn run(mut self) -> Result<Recovery, RecoverError> {
        if self.named.is_empty() || self.named.contains(&StoreId(0)) {
            return Err(RecoverError::Usage("name the failed stores by their ids".to_owned()));
        }
        self.stores.tell("asking the stores");
        let mut idle = 0;
        let mut last = RecoverError::Unfinished("each survey finds more work".to_owned());
        for _ in 0..MAX_ROUNDS {
            match self.round().await {
                Ok(Some(recovery)) => return Ok(recovery),
                Ok(None) => idle = 0,
                Err(error @ (RecoverError::Survivor { .. } | RecoverError::Unfinished(_)))
                    if idle + 1 < MAX_IDLE_ROUNDS =>
                {
                    (idle, last) = (idle + 1, error);
                    // By chance, so that two drivers do not outbid each other in step.
                    let pauses = 1 + (self.stores.env.executor.seed() % 8) as u32;
                    self.stores.sleep(self.stores.env.timing.pause * pauses).await;
                }
                Err(error) => return Err(error),
            }
        }
        Err(last)
    }

    /// Gives the result, if the recovery has come to its end.
    async fn round(&mut self) -> Result<Option<Recovery>, RecoverError> {
        if !self.is_checked {
            // Before the survey, which would wait long for the regions that a running store leads.
            self.stores.find().await?;
            self.refuse_running(self.named.iter().copied().collect()).await?;
        }
        let survey = Survey::take(&mut self.stores, &self.given_up).await?;
        // A member that has just joined knows no other member. Its recovery would be a second, empty cluster.
        if self.stores.directory().is_none() && survey.descriptors().next().is_none() {
            let advice = if survey.recovery_fences.newest() == 0 {
                "this member has no region yet: recover at an older member"
            } else {
                "an earlier recovery has removed the last replicas of this member: recover at a member with data, or restore \
                 a backup into a new cluster"
            };
            return Err(RecoverError::Usage(advice.to_owned()));
        }
        self.stores.is_surveyed = true;
        self.given_up = survey.lost.clone();
        self.voters = self.voters.max(survey.voters().unwrap_or(0));
        let newcomers = survey.reports.values().flat_map(|report| report.newcomers.iter().copied()).collect();
        let newcomers = std::mem::replace(&mut self.newcomers, newcomers);
        if !self.are_silent(&survey).await? {
            return Ok(None);
        }
        let parts = survey.plan();
        let planned = self.describe(&survey, &parts);
        if self.recovery_fence.is_none() {
            rehearse(&self.stores, &survey, &parts).await?;
        }
        if self.accept.is_none() || !planned.is_needed {
            return Ok(Some(planned));
        }
        if planned.loss() > self.accept {
            return Err(RecoverError::NotAccepted(Box::new(planned)));
        }

        if !self.has_banned || self.stores.failed.iter().any(|store| survey.bans_of(*store) < survey.reports.len()) {
            self.ban(&survey).await?;
        } else if parts.is_empty() {
            give_up_stores(&self.stores).await?;
            if !clean_up(&self.stores, &survey, &newcomers).await? {
                return Ok(Some(self.describe(&survey, &self.parts)));
            }
        } else {
            // Taken out before the first order: a recovery fence has one plan.
            let (version, parts) = match self.recovery_fence.take() {
                Some((version, keys)) if is_cut_off(&survey, version, &keys) => (version, parts),
                _ => {
                    self.recovery_fence = Some((self.recovery_fence(&survey).await?, survey.lost));
                    return Ok(None);
                }
            };
            self.given_up = KeySet::default();
            self.parts.extend(parts.iter().cloned());
            start_successors(&self.stores, &survey, version, parts).await?;
        }
        Ok(None)
    }

    /// Whether the failed stores are silent (U1). False after a wait, which needs a new survey.
    async fn are_silent(&mut self, survey: &Survey) -> Result<bool, RecoverError> {
        let stores = &self.stores;
        let (named, hearsay): (Vec<StoreId>, Vec<_>) =
            stores.failed.iter().partition(|store| self.named.contains(store));
        let mut new: Vec<StoreId> = named.into_iter().filter(|store| survey.bans_of(*store) == 0).collect();
        for unknown in new.iter().filter(|store| !stores.knows(**store) && survey.views_of(**store).next().is_none()) {
            // Only a lost coordinator takes the knowledge of a store along. Any other one might give the id to a new
            // store.
            if !survey.lost.overlaps(&KeyRange::system()) {
                return Err(RecoverError::Usage(format!(
                    "the cluster knows no store {unknown}: name the failed stores by their ids, and give the addresses of all others"
                )));
            }
            if !self.is_checked {
                stores.tell(&format!("the survivors know no store {unknown}: it counts as failed all the same"));
            }
        }
        // These bans may be those of a banned disk that was recovered alone.
        new.extend(hearsay.into_iter().filter(|store| survey.bans_of(*store) < survey.reports.len()));
        let silence = stores.env.timing.silence;
        let heard = new.iter().filter_map(|store| Some((survey.silence_of(*store)?, *store))).min();
        if self.is_checked {
            // A store counts time in ticks, which fall behind on a busy machine.
            return heard
                .filter(|(ago, _)| *ago < silence / 2)
                .map_or(Ok(true), |(_, store)| Err(RecoverError::Alive(store)));
        }
        self.refuse_running(new).await?;
        self.is_checked = true;
        let Some((ago, store)) = heard.filter(|(ago, _)| *ago < silence) else { return Ok(true) };
        self.stores.tell(&format!("store {store} was heard a moment ago: waiting whether it stays silent"));
        self.stores.sleep(silence - ago).await;
        Ok(false)
    }

    /// Fails if one of these stores answers. Asks each known store once, because a machine that is off takes the whole
    /// timeout.
    async fn refuse_running(&mut self, mut failed: Vec<StoreId>) -> Result<(), RecoverError> {
        failed.retain(|store| !self.greeted.contains(store));
        self.greeted.extend(failed.iter().filter(|store| self.stores.knows(**store)));
        let destinations: Vec<_> = failed.iter().map(|store| self.stores.destination(*store)).collect();
        let answers = join_all(destinations.iter().map(|to| self.stores.greet(to))).await;
        // Only the store itself says that it is busy, for example while it starts.
        let runs = |answer: &Result<_, _>| matches!(answer, Ok(_) | Err(RecoverError::Unfinished(_)));
        let running = failed.into_iter().zip(answers).find(|(_, answer)| runs(answer));
        running.map_or(Ok(()), |(store, _)| Err(RecoverError::Alive(store)))
    }

    /// U3.
    async fn ban(&mut self, survey: &Survey) -> Result<(), RecoverError> {
        self.has_banned = false;
        self.stores.tell("banning the failed stores");
        self.stores
            .ask_all(Kind::Ban(Ban { stores: self.stores.failed.iter().map(|store| store.0).collect() }))
            .await?;
        // After the last ban: until then a survivor may renew the promise on which a failed store's lease rests.
        if !planted!("no-wait-for-promise") {
            self.stores.sleep(Duration::from_millis(survey.largest(|report| report.promise_ms))).await;
        }
        self.has_banned = true;
        Ok(())
    }

    /// Fences off the lost keys at all survivors, and gives the version (U4).
    async fn recovery_fence(&self, survey: &Survey) -> Result<u64, RecoverError> {
        self.stores.tell("stopping the replicas of the lost keys");
        let version = survey.next_version();
        self.stores
            .ask_all(Kind::RecoveryFence(RecoveryFence {
                version,
                keys: survey.lost.ranges().map(Into::into).collect(),
            }))
            .await?;
        Ok(version)
    }

    fn describe(&self, survey: &Survey, parts: &[Part]) -> Recovery {
        let kind = survey.kind();
        let survivors = survey.reports.len();
        let mut lost = worst_losses(parts);
        let coordinator = lost.extract_if(.., |lost| lost.range.is_system()).last().map(|lost| lost.source);
        lost.dedup_by(|next, last| {
            let goes_on = (&last.range.end, last.source) == (&next.range.start, next.source);
            if goes_on {
                last.range.end = next.range.end.clone();
            }
            goes_on
        });
        let recovery_fenced: KeySet = survey
            .recovery_fences
            .iter()
            .flat_map(|(_, keys)| keys.ranges())
            .filter(|range| !range.is_system())
            .collect();
        let has_begun =
            survey.recovery_fenced().next().is_some() || self.named.iter().all(|store| survey.bans_of(*store) > 0);
        // After an interruption, no region may show how many voters it had.
        let voters = self.voters.max((survivors + self.named.len()).min(3));
        // A new member of a static cluster waits for all members but the one that it replaces, and the banned ones
        // (D14).
        let blocks_replacement = self.stores.directory().is_none() && self.named.len() > 1;
        Recovery {
            is_needed: !parts.is_empty() || blocks_replacement || has_begun,
            survivors: survey.reports.keys().copied().collect(),
            silence: self.named.iter().filter_map(|store| survey.silence_of(*store)).min(),
            coordinator,
            lost: lost.into_iter().map(|lost| LostRange { range: plain(kind, lost.range), ..lost }).collect(),
            recovered: recovery_fenced.ranges().map(|range| plain(kind, range)).collect(),
            stores_to_add: voters.saturating_sub(survivors),
        }
    }
}

/// Whether a recovery fence is the newest one at each survivor, and has cut off all replicas of the lost keys.
fn is_cut_off(survey: &Survey, version: u64, keys: &KeySet) -> bool {
    keys.encloses(&survey.lost)
        && survey
            .reports
            .values()
            .all(|report| report.recovery_fences.last().is_some_and(|recovery_fence| recovery_fence.version == version))
}

/// The ranges of the parts in the order of their keys. A key in several parts has its worst loss, and then its last
/// store.
fn worst_losses(parts: &[Part]) -> Vec<LostRange> {
    let mut parts: Vec<&Part> = parts.iter().collect();
    parts.sort_by_key(|part| part.loss);
    let mut left = KeySet::from_iter([KeyRange::all(), KeyRange::system()]);
    let mut lost = Vec::new();
    for part in parts.into_iter().rev() {
        for range in &part.ranges {
            lost.extend(left.within(range).map(|range| LostRange { range, source: part.source() }));
            left.remove(range);
        }
    }
    lost.sort_by(|left, right| left.range.start.cmp(&right.range.start));
    lost
}

/// A range of regions, in the keys of clients.
fn plain(kind: ClusterKind, range: KeyRange) -> KeyRange {
    let decode =
        |border: bytes::Bytes| mvcc::key::decode(&border).filter(|_| kind == ClusterKind::TXN).unwrap_or(border);
    KeyRange::new(decode(range.start), decode(range.end))
}
