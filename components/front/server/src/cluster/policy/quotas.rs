//! Carries the measurements of quotas between the stores, and writes the full marks into the policy (J21).
//! `node::quotas` decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use mvcc::Mvcc;
use node::quotas::{Marker, Meter, Turn};
use proto::cluster::{PrefixSizes, Prefixes};
use rights::{Key, NamedPrefix};
use slog::{info, warn};
use store::StoreHandle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::changes::Changes;
use super::{INTERVAL, PolicyKeeper, TIMEOUT};

/// An open store, with what its measurements need.
pub(super) struct Measured {
    pub(super) store: StoreHandle,
    /// It knows the GC safe point. A raw store has none.
    pub(super) layer: Option<Mvcc>,
    pub(super) meter: Meter,
}

impl PolicyKeeper {
    /// This store's answer. The counts go on afterwards, for a later answer.
    pub(super) async fn sizes(&self, mut question: Prefixes) -> Result<PrefixSizes, Status> {
        let measured = self.measured.get().filter(|measured| measured.store.ident().cluster.0 == question.cluster_id);
        let measured = measured.ok_or_else(|| Status::unavailable("the server has no open store of this cluster"))?;
        if question.prefixes.len() > rights::MAX_QUOTAS {
            return Err(Status::invalid_argument(format!("a cluster has at most {} quotas", rights::MAX_QUOTAS)));
        }
        // A leader of release 0.5 does not say which prefixes are near. The full ones are.
        if question.are_near.is_empty() {
            let rules = self.authorizer.rules();
            let is_full = |prefix| rules.policy().quotas.get(&Key(prefix)).is_some_and(|quota| quota.is_full);
            question.are_near = question.prefixes.iter().cloned().map(is_full).collect();
        }
        let measuring = Arc::clone(measured);
        let sizes = spawn_blocking(move || measuring.meter.measure(&measuring.store, &question)).await;
        let (counting, logger) = (Arc::clone(measured), self.logger.clone());
        spawn_blocking(move || {
            let safe_point = counting.layer.as_ref().map(|layer| layer.safe_points().gc).unwrap_or_default();
            if let Err(error) = counting.meter.count(&counting.store, safe_point) {
                warn!(logger, "a prefix cannot be counted, so its garbage counts for its quota"; "cause" => %error);
            }
        });
        let sizes = sizes.map_err(|ended| Status::unavailable(ended.to_string()))?;
        sizes.map_err(|error| Status::unavailable(error.to_string()))
    }

    /// Asks all stores. Gives each answer with its duration.
    async fn ask_for_sizes(&self, question: &Prefixes) -> Vec<(PrefixSizes, Duration)> {
        let began = Instant::now();
        let mut questions = Vec::new();
        for address in self.partners().into_iter().map(|(_, address)| Some(address)).chain([None]) {
            questions.push(async move {
                let answer = match address {
                    Some(address) => timeout(TIMEOUT, self.wire.measure(&address, question.clone())).await.ok()?,
                    None => self.sizes(question.clone()).await,
                };
                Some((answer.ok()?, began.elapsed()))
            });
        }
        join_all(questions).await.into_iter().flatten().collect()
    }
}

impl Changes {
    /// Works while this store leads the coordinator. Never ends.
    pub(crate) async fn follow_quotas(self) {
        let mut marker = Marker::default();
        let mut pause = INTERVAL;
        loop {
            sleep(pause).await;
            let quickest = self.measure_quotas(&mut marker).await;
            pause = marker.pause(quickest.unwrap_or_default());
        }
    }

    /// One measurement. Gives the time of the quickest answer, if there was one.
    async fn measure_quotas(&self, marker: &mut Marker) -> Option<Duration> {
        let keeper = &self.keeper;
        let store = &keeper.measured.get()?.store;
        let quotas = if self.leads() { keeper.authorizer.rules().policy().quotas.clone() } else { BTreeMap::new() };
        let timed = match marker.question(store.ident().cluster, &quotas) {
            Some(question) => keeper.ask_for_sizes(&question).await,
            None => Vec::new(),
        };
        let (answers, times): (Vec<_>, Vec<_>) = timed.into_iter().unzip();
        let turns = marker.judge(store.kind(), &answers, store.now());
        keeper.authorizer.set_used(marker.used());
        if !turns.is_empty() {
            self.turn_marks(&turns).await;
        }
        times.into_iter().min()
    }

    async fn turn_marks(&self, turns: &[Turn]) {
        let marked = async {
            let now = self.bridge.timestamp().await.map_err(|error| error.to_string())?;
            self.amend(|policy| turns.iter().for_each(|turn| turn.apply(policy, now))).await
        };
        let logger = &self.keeper.logger;
        if let Err(cause) = marked.await {
            return warn!(logger, "the full prefixes cannot be marked: see `raftyard ctl health`"; "cause" => cause);
        }
        for Turn { prefix, before } in turns {
            let keys = NamedPrefix(&prefix.0).to_string();
            if before.is_full {
                info!(logger, "a prefix is below its quota, and takes puts again"; "keys" => keys);
            } else {
                warn!(logger, "a prefix has used its quota, and takes no puts"; "keys" => keys, "bytes" => before.bytes);
            }
        }
    }
}
