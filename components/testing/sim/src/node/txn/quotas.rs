//! Quotas in a run (J21). The product's code measures, marks and refuses. This file stands in for the servers around
//! it.
//!
//! All stores share one policy, so a full mark reaches them at once. The questions and answers of the measurements pass
//! through the run's state, and not through the network. A store that is down or paused gives no answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use layer::Executor;
use mvcc::{Answer, Request};
use node::quotas::{Marker, Meter};
use proto::cluster::{PrefixSizes, Prefixes};
use rights::{Policy, Rules};
use store::WeakStoreHandle;
use txn::{Client, Tasks};
use types::{ClusterKind, RequestError, StoreId};

use super::shared::TxnRun;
use crate::setup::shape::CLUSTER;

/// How often a store looks for a question.
const POLL_INTERVAL: Duration = Duration::from_millis(40);
/// How long the leader waits for the answers.
const TIMEOUT: Duration = Duration::from_millis(100);

/// The policy, and the measurement that is under way.
#[derive(Default)]
pub(crate) struct Quotas {
    rules: Rules,
    question: Option<Prefixes>,
    answers: BTreeMap<StoreId, PrefixSizes>,
}

impl Quotas {
    pub(crate) fn policy(&self) -> &Policy {
        self.rules.policy()
    }

    pub(crate) fn install(&mut self, policy: Policy) {
        self.rules = Rules::new(policy);
    }

    /// What a server's main port answers in the place of its store, if a full prefix stops a client's request.
    pub(super) fn refusal(&self, request: &Request) -> Option<Result<Answer, RequestError>> {
        node::quotas::refusal(&self.rules, request)
    }
}

fn with_quotas<T>(shared: &TxnRun, work: impl FnOnce(&mut Quotas) -> T) -> T {
    work(shared.state.lock().quotas.as_mut().expect("a run keeps its quotas"))
}

/// The work of the coordinator's leader. Never ends.
pub(crate) async fn mark(shared: Arc<TxnRun>, client: Client) {
    let host = client.host();
    let mut marker = Marker::default();
    loop {
        with_quotas(&shared, |quotas| quotas.question = marker.question(CLUSTER, &quotas.policy().quotas));
        host.sleep(TIMEOUT).await;
        let answers = with_quotas(&shared, |quotas| {
            quotas.question = None;
            Vec::from_iter(std::mem::take(&mut quotas.answers).into_values())
        });
        let turns = marker.judge(ClusterKind::TXN, &answers, host.now());
        if !turns.is_empty()
            && let Ok(now) = client.timestamp().await
        {
            with_quotas(&shared, |quotas| {
                let mut policy = quotas.policy().clone();
                turns.iter().for_each(|turn| turn.apply(&mut policy, now));
                quotas.install(policy);
            });
        }
        host.sleep(marker.pause(Duration::ZERO)).await;
    }
}

/// The work of a store. It ends with the store's process.
pub(super) async fn measure(shared: Arc<TxnRun>, executor: Arc<dyn Executor>, store: WeakStoreHandle, tasks: Tasks) {
    // The engines in memory compress nothing.
    let meter = Meter::new(false);
    loop {
        executor.sleep_until(executor.now() + POLL_INTERVAL).await;
        let Some(store) = store.upgrade() else { return };
        let id = store.ident().store;
        let open = with_quotas(&shared, |quotas| quotas.question.clone().filter(|_| !quotas.answers.contains_key(&id)));
        let Some(Ok(answer)) = open.map(|question| meter.measure(&store, &question)) else { continue };
        with_quotas(&shared, |quotas| quotas.answers.insert(id, answer));
        let _the_next_turn_repeats_it = meter.count(&store, tasks.gc_status().safe_points.gc);
    }
}
