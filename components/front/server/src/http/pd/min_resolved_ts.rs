//! The timestamp that the coordinator proposes for stale reads, in the shape of PD's `min-resolved-ts` (V13).

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use metadata::View;
use serde_json::{Value, json};
use services::pd::bridge::Bridge;
use types::{ClusterKind, StoreId, Timestamp};

use super::{Answer, HttpError, bad};

/// How far the timestamp lies behind the present. Most transactions have no locks left after this time.
const LAG: Duration = Duration::from_secs(1);

/// The stores that an answer lists.
enum Scope {
    Cluster,
    Stores(Vec<StoreId>),
}

pub(super) async fn show(
    State(bridge): State<Bridge>,
    words: Result<Query<BTreeMap<String, String>>, QueryRejection>,
) -> Answer {
    let scope = words?.0.get("scope").filter(|scope| !scope.is_empty()).map(|scope| parse(scope)).transpose()?;
    let query = move |view: View<'_>| {
        let stores = scope.map(|scope| match scope {
            Scope::Cluster => view.stores(true).map(|store| store.record.description.id).collect(),
            Scope::Stores(stores) => stores,
        });
        let listed = |stores: Vec<StoreId>| -> BTreeMap<u64, u64> {
            stores.into_iter().map(|store| (store.0, at_store(&view, store).get())).collect()
        };
        Ok(shown(proposed(&view), stores.map(listed)))
    };
    Ok(Json(bridge.query(query).await?))
}

pub(super) async fn of_store(State(bridge): State<Bridge>, id: Result<Path<u64>, PathRejection>) -> Answer {
    let store = StoreId(id?.0);
    Ok(Json(bridge.query(move |view| Ok(shown(at_store(&view, store), None))).await?))
}

fn parse(scope: &str) -> Result<Scope, HttpError> {
    if scope == "cluster" {
        return Ok(Scope::Cluster);
    }
    let stores: Result<_, _> = scope.split(',').map(|id| id.parse().map(StoreId)).collect();
    stores.map(Scope::Stores).map_err(|_| bad("the scope is not valid: give cluster, or ids of stores such as 1,4,5"))
}

/// Zero in a raw cluster, which has no stale reads.
fn proposed(view: &View<'_>) -> Timestamp {
    if view.kind() == ClusterKind::Raw { Timestamp::ZERO } else { view.present().minus(LAG) }
}

/// `MAX` for a store that the cluster does not have, as in PD. client-go then asks that store itself.
fn at_store(view: &View<'_>, store: StoreId) -> Timestamp {
    if view.store(store).is_ok_and(|store| store.record.is_live()) { proposed(view) } else { Timestamp::MAX }
}

/// PD's client refuses an answer without `is_real_time`.
fn shown(timestamp: Timestamp, stores: Option<BTreeMap<u64, u64>>) -> Value {
    json!({ "is_real_time": true, "min_resolved_ts": timestamp.get(), "stores_min_resolved_ts": stores })
}
