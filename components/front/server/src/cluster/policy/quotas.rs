//! Measures the prefixes that have quotas, and marks the full ones in the policy (J21).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use proto::cluster::{PrefixSizes, Prefixes};
use rights::{Key, NamedPrefix, Policy, Quota};
use services::usage::quotas::{Reclaimer, is_covered, led_sizes};
use slog::{info, warn};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::changes::Changes;
use super::{INTERVAL, PolicyKeeper, TIMEOUT};

/// The pause after a measurement is so many times as long as the quickest store's answer, within these limits.
const PAUSE_FACTOR: u32 = 100;
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The sum of the stores' answers for one prefix.
#[derive(Clone, Copy)]
struct Sum {
    bytes: u64,
    /// Whether each key is counted once.
    is_exact: bool,
}

impl Sum {
    /// A sum with a gap must not open a prefix. One with an overlap passes soon, so only the second one closes it.
    fn makes_full(self, quota: Quota, was_above: bool) -> bool {
        let is_above = quota.is_full_at(self.bytes);
        if self.is_exact { is_above } else { quota.is_full || is_above && was_above }
    }
}

impl PolicyKeeper {
    /// This store's answer.
    pub(super) async fn sizes(&self, Prefixes { cluster_id, prefixes }: Prefixes) -> Result<PrefixSizes, Status> {
        let store = self.store.get().filter(|store| store.ident().cluster.0 == cluster_id).cloned();
        let store = store.ok_or_else(|| Status::unavailable("the server has no open store of this cluster"))?;
        if prefixes.len() > rights::MAX_QUOTAS {
            return Err(Status::invalid_argument(format!("a cluster has at most {} quotas", rights::MAX_QUOTAS)));
        }
        let sizes = spawn_blocking(move || led_sizes(&store, &prefixes).map_err(|error| error.to_string())).await;
        Ok(PrefixSizes { sizes: sizes.unwrap_or_else(|ended| Err(ended.to_string())).map_err(Status::unavailable)? })
    }

    /// Asks all stores. Also gives the time of the quickest answer: a silent store must not slow the measurements.
    async fn sums(&self, prefixes: Vec<Bytes>) -> Option<(Vec<Sum>, Duration)> {
        let store = self.store.get()?;
        let question = &Prefixes { cluster_id: store.ident().cluster.0, prefixes };
        let began = Instant::now();
        let mut questions = Vec::new();
        for address in self.partners().into_iter().map(|(_, address)| Some(address)).chain([None]) {
            questions.push(async move {
                let answer = match address {
                    Some(address) => timeout(TIMEOUT, self.wire.measure(&address, question.clone())).await.ok()?,
                    None => self.sizes(question.clone()).await,
                };
                Some((answer.ok()?.sizes, began.elapsed()))
            });
        }
        let answers = Vec::from_iter(join_all(questions).await.into_iter().flatten());
        let sum = |(at, prefix): (usize, &Bytes)| {
            let sizes = || answers.iter().filter_map(|(sizes, _)| sizes.get(at).copied());
            let bytes = sizes().fold(0, |sum: u64, size| sum.saturating_add(size.bytes));
            Sum { bytes, is_exact: is_covered(store.kind(), prefix, sizes()) }
        };
        let quickest = answers.iter().map(|(_, time)| *time).min()?;
        Some((question.prefixes.iter().enumerate().map(sum).collect(), quickest))
    }

    /// Lets deletes free the quotas of full prefixes. Never ends.
    pub(crate) async fn reclaim(self) {
        let mut reclaimer = Reclaimer::default();
        loop {
            sleep(INTERVAL).await;
            let full = self.authorizer.quotas().into_iter().filter(|usage| usage.quota.is_full);
            let full = Vec::from_iter(full.map(|usage| usage.prefix.0));
            let Some(store) = self.store.get().filter(|_| !full.is_empty()).cloned() else { continue };
            let step = spawn_blocking(move || (reclaimer.step(&store, &full), reclaimer));
            let Ok((outcome, next)) = step.await else { return };
            reclaimer = next;
            if let Err(cause) = outcome {
                warn!(self.logger, "the deleted keys of a full prefix still count for its quota"; "cause" => cause);
            }
        }
    }
}

impl Changes {
    /// Works while this store leads the coordinator. Never ends.
    pub(crate) async fn follow_quotas(self) {
        let keeper = &self.keeper;
        let mut above = BTreeSet::new();
        let mut used = BTreeMap::<Key, u64>::new();
        let mut pause = INTERVAL;
        loop {
            sleep(std::mem::replace(&mut pause, INTERVAL)).await;
            let quotas = if self.leads() { keeper.authorizer.rules().policy().quotas.clone() } else { BTreeMap::new() };
            used.retain(|prefix, _| quotas.contains_key(prefix));
            let prefixes = Vec::from_iter(quotas.keys().map(|prefix| prefix.0.clone()));
            let measured = if prefixes.is_empty() { None } else { keeper.sums(prefixes).await };
            let (sums, time) = measured.unwrap_or_default();
            pause = (PAUSE_FACTOR * time).clamp(INTERVAL, MAX_PAUSE);
            let were_above = std::mem::take(&mut above);
            let mut turned = Vec::new();
            for ((prefix, quota), sum) in quotas.into_iter().zip(sums) {
                let known = used.entry(prefix.clone()).or_default();
                *known = if sum.is_exact { sum.bytes } else { sum.bytes.max(*known) };
                if sum.makes_full(quota, were_above.contains(&prefix)) != quota.is_full {
                    turned.push((prefix.clone(), quota));
                }
                above.extend(quota.is_full_at(sum.bytes).then_some(prefix));
            }
            keeper.authorizer.set_used_bytes(used.clone());
            if !turned.is_empty() {
                self.turn_marks(&turned).await;
            }
        }
    }

    async fn turn_marks(&self, turned: &[(Key, Quota)]) {
        let marked = async {
            let since = self.bridge.timestamp().await.map_err(|error| error.to_string())?.get();
            let turn = |policy: &mut Policy| {
                // An operator may have changed a quota since the measurement.
                for (prefix, measured) in turned {
                    let same = policy.quotas.get_mut(prefix).filter(|quota| *quota == measured);
                    same.into_iter().for_each(|quota| *quota = Quota { is_full: !quota.is_full, since, ..*quota });
                }
            };
            self.amend(turn).await
        };
        let logger = &self.keeper.logger;
        if let Err(cause) = marked.await {
            return warn!(logger, "the full prefixes cannot be marked: see `raftyard ctl health`"; "cause" => cause);
        }
        for (prefix, before) in turned {
            let keys = NamedPrefix(&prefix.0).to_string();
            if before.is_full {
                info!(logger, "a prefix is below its quota, and takes puts again"; "keys" => keys);
            } else {
                warn!(logger, "a prefix has used its quota, and takes no puts"; "keys" => keys, "bytes" => before.bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_with_a_gap_or_an_overlap_changes_no_mark_at_once() {
        let full = |is_full, bytes, is_exact, was_above| {
            Sum { bytes, is_exact }.makes_full(Quota { bytes: 100, is_full, since: 0 }, was_above)
        };
        assert!(!full(false, 99, true, true) && full(false, 100, true, false));
        assert!(full(true, 95, true, false) && !full(true, 94, true, true));
        assert!(full(true, 0, false, false), "a silent store has the keys");
        assert!(!full(false, 150, false, false) && full(false, 150, false, true));
    }
}
