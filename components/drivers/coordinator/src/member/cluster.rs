//! What a program sees and changes of a cluster with replicas.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use layer::{Pauses, Retry, timeout_at};
use node::Error;
use node::agent::{CallError, CallErrorKind};
use node::route::Operation;
use proto::pdpb::ErrorType;
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use proto::{metapb, remote};
use types::{RegionDescriptor, RequestError, StoreId};

use super::link::{Link, regions, unexpected_response};
use super::oracle::MemberOracle;
use crate::discovery::Hosted;

/// The pause between two tries, and between two looks at a member that leaves.
const PAUSE: Duration = Duration::from_millis(100);

/// The cluster of a member that was opened with `replicas`, as its coordinator knows it. Cheap to clone, and does not
/// keep the store open.
///
/// Each operation needs the coordinator, and may be repeated. In a static cluster it ends with [`Error::Config`].
#[derive(Clone, Default)]
pub struct ClusterHandle {
    /// `None` in a static cluster.
    pub(super) link: Option<Weak<Link>>,
    pub(super) timeout: Duration,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberInfo {
    /// Its id.
    pub id: StoreId,
    /// Where the others reach it; `None` in a network without addresses, and after its removal.
    pub address: Option<String>,
    /// Where it is in its life.
    pub state: MemberState,
    /// How many regions have a replica there, by the last reports of their leaders.
    pub regions: u64,
    /// How many regions it leads.
    pub leaders: u64,
}

/// Where a member is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberState {
    /// It reports to the coordinator.
    Up,
    /// It has been silent for 20 seconds.
    Disconnected,
    /// Its regions are being moved away.
    Leaving,
    /// It has left. Its id is never used again.
    Removed,
}

/// A region, by the last report of its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteInfo {
    /// Its range and members.
    pub region: RegionDescriptor,
    /// The member that leads it.
    pub leader: Option<StoreId>,
}

impl ClusterHandle {
    /// All members by id, the removed ones too.
    pub fn stores(&self) -> Operation<Vec<MemberInfo>> {
        let cluster = self.clone();
        Operation::new(async move {
            match cluster.retry(Request::Stores(remote::Nothing {})).await? {
                Response::Stores(remote::Stores { stores }) => Ok(stores.into_iter().map(member).collect()),
                _ => Err(refused(unexpected_response())),
            }
        })
    }

    /// All regions in the order of their keys. Long lists come in pages, and a merge between two pages may show keys
    /// twice.
    pub fn routes(&self) -> Operation<Vec<RouteInfo>> {
        let cluster = self.clone();
        Operation::new(async move {
            let mut routes = Vec::<RouteInfo>::new();
            let mut next = Bytes::new();
            loop {
                let page = regions(cluster.retry(Request::RoutesFrom(next)).await?).map_err(refused)?;
                next = page.last().ok_or_else(unexpected_response).map_err(refused)?.0.range.end.clone();
                let route = |(region, leader): (_, Option<types::Peer>)| RouteInfo {
                    region,
                    leader: leader.map(|peer| peer.store_id),
                };
                routes.extend(page.into_iter().map(route));
                if next.is_empty() {
                    return Ok(routes);
                }
            }
        })
    }

    /// Changes a setting of `docs/placement.md` for the whole cluster, durably: `set("replication.max-replicas", 5)`.
    ///
    /// # Errors
    /// `Refused` for an unknown name or a wrong value, with the valid ones.
    pub fn set(&self, name: impl Into<String>, value: impl std::fmt::Display) -> Operation<()> {
        let cluster = self.clone();
        let setting = remote::Setting { name: name.into(), value: value.to_string() };
        Operation::new(async move { cluster.retry(Request::Set(setting)).await.map(drop) })
    }

    /// Moves all regions away from a member, and removes the member for good. It may be this member, or one whose disk
    /// is lost. Close it afterwards, and delete its data directory.
    ///
    /// The operation goes on for as long as a region leaves within each timeout.
    ///
    /// # Errors
    /// `Refused` for an unknown id, and when fewer members than replicas would remain. After `Undetermined` the member
    /// may still be leaving: call again to wait longer.
    pub fn remove(&self, store: StoreId) -> Operation<()> {
        let cluster = self.clone();
        Operation::new(async move {
            let mut held = None;
            let mut deadline = None;
            loop {
                // Each time, because this request also removes a leaving member that has become empty.
                cluster.retry(Request::RemoveStore(store.0)).await?;
                let leaving = cluster.stores().await.map_err(in_doubt)?.into_iter().find(|member| member.id == store);
                let Some(MemberInfo { regions, .. }) = leaving.filter(|member| member.state != MemberState::Removed)
                else {
                    return Ok(());
                };
                let link = cluster.link().map_err(in_doubt)?;
                let now = link.executor.now();
                if held != Some(regions) {
                    held = Some(regions);
                    deadline = Some(now + cluster.timeout);
                }
                if deadline.is_some_and(|deadline| now >= deadline) {
                    let reason = format!(
                        "store {store} is still leaving, and holds {regions} regions: call again to wait longer"
                    );
                    return Err(Error::Undetermined(reason));
                }
                link.sleep(PAUSE).await;
            }
        })
    }

    /// The member that runs the coordinator, as far as this member knows.
    pub fn coordinator(&self) -> Option<StoreId> {
        Some(self.hosted()?.leader()?.store)
    }

    /// The source of timestamps. Until the coordinator serves, its errors are retryable.
    #[doc(hidden)]
    pub fn oracle(&self) -> Arc<dyn txn::Oracle> {
        Arc::new(MemberOracle::new(self.link.clone().unwrap_or_default()))
    }

    /// The member's part of the coordinator, while a member with replicas is open.
    #[doc(hidden)]
    pub fn hosted(&self) -> Option<Hosted> {
        Some(self.link().ok()?.hosted.clone())
    }

    fn link(&self) -> Result<Arc<Link>, Error> {
        let is_static =
            || Error::Config("a static cluster has no coordinator: open all members with Config::replicas".to_owned());
        let closed = || Error::Refused(RequestError::closed("open it again"));
        self.link.as_ref().ok_or_else(is_static)?.upgrade().ok_or_else(closed)
    }

    /// Asks until the coordinator answers, or the timeout is over.
    async fn retry(&self, request: Request) -> Result<Response, Error> {
        let is_removal = matches!(request, Request::RemoveStore(_));
        let is_change = is_removal || matches!(request, Request::Set(_));
        // The link is not held during a wait, so that the operation ends with its store.
        let executor = Arc::clone(&self.link()?.executor);
        let deadline = executor.now() + self.timeout;
        let mut retry = Retry::until(&*executor, Pauses::Fixed(PAUSE), deadline);
        loop {
            let call = self.link()?.call(request.clone());
            let error = match timeout_at(&*executor, deadline, call).await {
                Some(Ok(response)) if has_gap(&request, &response) => {
                    CallError::new(CallErrorKind::Unreachable, "some regions have not reported to the coordinator")
                }
                Some(Ok(response)) => return Ok(response),
                Some(Err(error)) => error,
                None => CallError::new(CallErrorKind::Unreachable, "the coordinator has not answered"),
            };
            match error.kind {
                CallErrorKind::Refused(ErrorType::StoreTombstone) if is_removal => {
                    return Ok(Response::Done(remote::Nothing {}));
                }
                CallErrorKind::Unreachable => {}
                _ => return Err(refused(error)),
            }
            // A closed store gets no pause.
            self.link()?;
            if let Err(error) = retry.pause_or(error).await {
                let link = self.link()?;
                let last = link.wait.lock().as_ref().map_or_else(|| error.to_string(), |(reason, _)| reason.clone());
                let may_have_arrived = is_change && link.hosted.membership_list().is_some();
                return Err(if may_have_arrived { Error::Undetermined(last) } else { Error::TimedOut { last } });
            }
        }
    }
}

/// Whether a page of routes lacks a region.
fn has_gap(request: &Request, response: &Response) -> bool {
    let (Request::RoutesFrom(start), Response::Regions(remote::Regions { regions })) = (request, response) else {
        return false;
    };
    let regions = || regions.iter().filter_map(|route| route.region.as_ref());
    let ends = std::iter::once(start).chain(regions().map(|region| &region.end_key));
    regions().next().is_none() || regions().zip(ends).any(|(region, end_before)| region.start_key > *end_before)
}

fn member(store: remote::Store) -> MemberInfo {
    let state = match store.state() {
        metapb::StoreState::Up if store.is_connected => MemberState::Up,
        metapb::StoreState::Up => MemberState::Disconnected,
        metapb::StoreState::Offline => MemberState::Leaving,
        metapb::StoreState::Tombstone => MemberState::Removed,
    };
    let address = Some(store.address).filter(|address| !address.is_empty());
    MemberInfo { id: store.id.into(), address, state, regions: store.regions, leaders: store.leaders }
}

fn refused(error: CallError) -> Error {
    Error::Refused(RequestError::Invalid { reason: error.to_string() })
}

/// An error after a change has taken effect.
fn in_doubt(error: Error) -> Error {
    Error::Undetermined(format!("the member was told to leave, but {error}"))
}
