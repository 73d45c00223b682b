//! What a recovery needs of the cluster's coordinator (U1, U6, U7).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::{BoxFuture, Executor, strict_timeout};
use proto::cluster::{Answer, Question, answer, question};
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use proto::{metapb, remote};
use types::{RegionDescriptor, StoreId};

use crate::discovery::{Destination, Wire};

const TIMEOUT: Duration = Duration::from_secs(5);

/// A store, as a coordinator lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// Its id.
    pub store: StoreId,
    /// Its address.
    pub address: String,
    /// Whether it has left the cluster for good.
    pub is_removed: bool,
}

/// A coordinator, or pd-server. Each call ends by itself, and may be repeated. An error is its cause in words.
pub trait Directory: Send + Sync {
    /// All stores, the removed ones too.
    fn stores(&self) -> BoxFuture<'_, Result<Vec<Listed>, String>>;
    /// Some regions in the order of their keys, from the one with this key on.
    fn routes_from(&self, key: Bytes) -> BoxFuture<'_, Result<Vec<RegionDescriptor>, String>>;
    /// So many new ids, at most a few thousand.
    fn allocate_ids(&self, count: u32) -> BoxFuture<'_, Result<Vec<u64>, String>>;
    /// Removes a store at once, however few stores stay. A store that is unknown or removed is no error.
    fn ban(&self, store: StoreId) -> BoxFuture<'_, Result<(), String>>;
    /// Moves the txn safe point to a new timestamp, if the coordinator may not have done so with the bans (U12). False
    /// if the point stays behind.
    fn end_history(&self) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(std::future::ready(Ok(true)))
    }
}

/// The hosted coordinator, at whichever survivor leads.
pub(super) struct HostedDirectory {
    pub(super) executor: Arc<dyn Executor>,
    pub(super) wire: Arc<dyn Wire>,
    pub(super) cluster_id: u64,
    pub(super) survivors: Vec<Destination>,
}

impl HostedDirectory {
    fn call<T: 'static>(
        &self,
        request: Request,
        read: impl Fn(Response) -> Option<T> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, String>> {
        let question = Question {
            cluster_id: self.cluster_id,
            kind: Some(question::Kind::Request(remote::Request { kind: Some(request) })),
        };
        Box::pin(async move {
            for store in &self.survivors {
                let answer = strict_timeout(&*self.executor, TIMEOUT, self.wire.ask(store, question.clone())).await;
                let Some(Ok(Answer { kind: Some(answer::Kind::Response(response)) })) = answer else { continue };
                return match response.kind {
                    Some(Response::Failure(failure)) => Err(failure.reason),
                    response => response.and_then(read).ok_or_else(|| "its answer makes no sense".to_owned()),
                };
            }
            Err("it has no leader that serves".to_owned())
        })
    }
}

impl Directory for HostedDirectory {
    fn stores(&self) -> BoxFuture<'_, Result<Vec<Listed>, String>> {
        self.call(Request::Stores(remote::Nothing {}), |response| {
            let Response::Stores(remote::Stores { stores }) = response else { return None };
            let list = |store: remote::Store| Listed {
                store: store.id.into(),
                is_removed: store.state() == metapb::StoreState::Tombstone,
                address: store.address,
            };
            Some(stores.into_iter().map(list).collect())
        })
    }

    fn routes_from(&self, key: Bytes) -> BoxFuture<'_, Result<Vec<RegionDescriptor>, String>> {
        self.call(Request::RoutesFrom(key), |response| {
            let Response::Regions(remote::Regions { regions }) = response else { return None };
            regions.into_iter().map(|route| route.region?.try_into().ok()).collect()
        })
    }

    fn allocate_ids(&self, count: u32) -> BoxFuture<'_, Result<Vec<u64>, String>> {
        self.call(Request::AllocateIds(count), move |response| {
            let Response::LastId(last) = response else { return None };
            Some((last.checked_sub(count.into())? + 1..=last).collect())
        })
    }

    fn ban(&self, store: StoreId) -> BoxFuture<'_, Result<(), String>> {
        self.call(Request::BanStore(store.0), |_| Some(()))
    }
}
