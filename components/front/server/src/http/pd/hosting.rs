//! The hosted coordinator over HTTP: who leads it, and who shall lead it.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use coordinator::discovery::{Hosted, MembershipList};
use metadata::{Request, View};
use overview::hosting::{Address, Clock, Hosting, Mode, Serving};
use placement::AdminRequest;
use services::pd::bridge::Bridge;
use services::pd::member::NAME_PREFIX;
use types::StoreId;

use super::{Answer, HttpError, bad, done, not_served};
use crate::http::error::refuse;

/// This server's own view. It needs no leader.
pub(super) async fn show(State(bridge): State<Bridge>) -> Json<Hosting> {
    let Some(relay) = bridge.relay() else { return Json(Hosting::default()) };
    relay.wait_for_membership_list().await;
    let hosted = &relay.hosted;
    let (ident, membership, status) = (hosted.ident(), hosted.membership_list(), hosted.status());
    let mode = match (ident, &membership) {
        (None, _) => Mode::Empty,
        (Some(_), None) => Mode::Single,
        (Some(_), Some(_)) => Mode::Hosted,
    };
    let clock = |(store, ahead_ms): (StoreId, i64)| Clock { store_id: store.0, ahead_ms };
    let clocks = status.clocks_off_ms.into_iter().map(clock).collect();
    let serving = |view: View<'_>| {
        Ok(Serving {
            wanted_voters: view.wanted_voters(),
            is_ready: view.is_ready(),
            is_single: view.is_single(),
            clocks,
        })
    };
    Json(Hosting {
        mode,
        cluster_id: ident.map(|ident| ident.cluster.0),
        store_id: ident.map(|ident| ident.store.0),
        region_id: membership.as_ref().map(|membership| membership.system.id.0),
        leader: status.leader.map(|leader| leader.store.0),
        voters: status.voters.into_iter().map(StoreId::get).collect(),
        stores: membership.as_deref().map(addresses).unwrap_or_default(),
        serving: bridge.query(serving).await.ok(),
    })
}

fn addresses(membership: &MembershipList) -> Vec<Address> {
    membership
        .live()
        .map(|(store, entry)| Address {
            id: store.0,
            address: entry.address.clone(),
            status_address: entry.status_address.clone(),
        })
        .collect()
}

/// Takes the id of a store, or the name that pd-ctl shows for it.
pub(super) async fn transfer(State(bridge): State<Bridge>, Path(name): Path<String>) -> Answer {
    let hosted = hosted(&bridge)?;
    let to = name.strip_prefix(NAME_PREFIX).unwrap_or(&name).parse().map(StoreId);
    let to = to.map_err(|_| bad(format!("{name:?} is no store: give an id, or a name such as {NAME_PREFIX}1")))?;
    let (Some(membership), status) = (hosted.membership_list(), hosted.status()) else { return Err(alone()) };
    if !status.voters.contains(&to) {
        let voters = status.voters.iter().map(StoreId::to_string).collect::<Vec<_>>().join(", ");
        let sentence = format!("store {to} is no voter of the coordinator: choose one of {voters}");
        return Err(refuse(StatusCode::CONFLICT, sentence));
    }
    if status.leader.is_some_and(|leader| leader.store == to) {
        return Ok(done("The store leads the coordinator already."));
    }
    // A new leader makes no operator for the system region before its own store has reported the region.
    bridge.wait_for(|view| view.system_region().is_some()).await?;
    let region = membership.system.id;
    let admin_request = Box::new(AdminRequest::TransferLeader { to });
    bridge.ask(|reply| Request::Admin { region, admin_request, reply }).await?;
    Ok(done("The transfer has begun."))
}

pub(super) async fn resign(State(bridge): State<Bridge>) -> Answer {
    let hosted = hosted(&bridge)?;
    if hosted.status().voters.len() < 2 {
        return Err(refuse(StatusCode::CONFLICT, "the coordinator has no other voter: add a store first"));
    }
    hosted.hand_over().await;
    if bridge.serves().await {
        return Err(refuse(StatusCode::CONFLICT, "no other voter has taken over: see `raftyard ctl health`"));
    }
    Ok(done("The leader has resigned."))
}

fn hosted(bridge: &Bridge) -> Result<&Hosted, HttpError> {
    bridge.relay().map(|relay| &relay.hosted).ok_or_else(alone)
}

fn alone() -> HttpError {
    not_served("This coordinator has one member: `raftyard ctl coordinator move-in` brings it into the stores.")
}
