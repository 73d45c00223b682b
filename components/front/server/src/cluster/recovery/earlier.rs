//! The survey of a store by its status port. A store of an earlier release has no other way to answer.

use std::time::Duration;

use client::http::{Method, request};
use client::store_report;
use metadata::StoreDescription;
use metadata::rebuild::StoreSurvey;
use net::Security;
use serde_json::Value;

use super::{NoAnswer, survey};
use crate::cluster::PROTOCOL_VERSION;
use crate::cluster::survey::HAS_COORDINATOR;
use crate::config::ServerConfig;
use crate::http::region::read_descriptor;

/// Asks the store whose status is told at `address`. `None` when no status is told there.
pub(super) async fn ask(
    address: &str,
    timeout: Duration,
    security: &Security,
) -> Option<Result<StoreSurvey, NoAnswer>> {
    let get = async |path| {
        let answer = request(address, Method::Get, path, None, timeout, security).await.ok()?;
        serde_json::from_slice::<Value>(&answer.body).ok().filter(|_| answer.status == 200)
    };
    let because = |cause: &str| NoAnswer::Because(cause.to_owned());
    let status = get("/status").await?;
    let Some(id) = status["store_id"].as_u64() else { return Some(Err(because("it is no store"))) };
    let config = get("/config").await?;
    let regions = get("/regions").await?;
    let Ok(server) = serde_json::from_value::<ServerConfig>(config["server"].clone()) else {
        return Some(Err(because("its configuration does not say where it listens")));
    };
    // This release's stores know more than their status says.
    match store_report(server.advertised(), timeout, security).await {
        Ok(answer) => return Some(survey(answer).map_err(NoAnswer::Because)),
        Err(refused) if refused.code() == HAS_COORDINATOR => return Some(Err(NoAnswer::Hosted)),
        Err(_) => {}
    }
    let read = read(id, address, &server, &status, &regions);
    Some(read.ok_or_else(|| because("this release does not understand its status")))
}

fn read(id: u64, address: &str, server: &ServerConfig, status: &Value, regions: &Value) -> Option<StoreSurvey> {
    let regions =
        regions.as_array()?.iter().map(|view| read_descriptor(&view["region"])).collect::<Option<Vec<_>>>()?;
    let ids = regions.iter().flat_map(|region| {
        let peers = region.peers.iter().flat_map(|peer| [peer.id.0, peer.store_id.0]);
        peers.chain([region.id.0])
    });
    Some(StoreSurvey {
        cluster: status["cluster_id"].as_u64()?.into(),
        largest_id: ids.fold(id, u64::max),
        description: StoreDescription {
            id: id.into(),
            address: server.advertised().to_owned(),
            status_address: address.to_owned(),
            version: PROTOCOL_VERSION.to_owned(),
            labels: server.labels.clone(),
            ..StoreDescription::default()
        },
        regions,
        ..StoreSurvey::default()
    })
}
