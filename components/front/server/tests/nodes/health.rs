//! "Healthy" and "ready" are true.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use client::admin::{self, Watch};
use client::{PdClient, PdConfig};
use observe::Registry;
use overview::RegionCondition;
use overview::problem::Kind;
use proto::pdpb::StoreStats;
use server::StoreNode;
use testkit::ports::free_address;
use testkit::wait::{eventually_within, until};

use super::cluster::{NodeCluster, http_get, http_post, logger};

const TIMEOUT: Duration = Duration::from_secs(120);

fn watch(cluster: &NodeCluster) -> Watch {
    Watch::new(&admin::AdminClient::new(vec![cluster.coordinator_address.clone()], TIMEOUT), Vec::new)
}

#[test]
fn a_store_that_only_clients_cannot_reach_is_a_problem() {
    let cluster = NodeCluster::start();
    let paused = http_post(&cluster.coordinator_address, "/pd/api/v1/balance/pauses/all", "{}");
    assert!(paused.starts_with("HTTP/1.1 200"), "{paused}");
    let mut config = cluster.config(3);
    config.server.advertise_addr = free_address();
    let store = StoreNode::start(&config, &Registry::new(), &logger()).unwrap();
    let watch = watch(&cluster);
    cluster.runtime.block_on(eventually_within(TIMEOUT, "health names the store", async || {
        let overview = watch.overview().await;
        let mut refused = overview.problems.iter().filter(|problem| problem.kind == Kind::ClientsRefused);
        refused.next().is_some_and(|problem| problem.store_ids == [store.store_id().0]) && refused.next().is_none()
    }));
}

/// Health would miss the leaders at such a store, and report their regions as without a quorum.
#[test]
fn a_store_that_has_joined_since_the_last_poll_is_asked_without_the_coordinator() {
    let mut cluster = NodeCluster::start();
    let admin = admin::AdminClient::new(vec![cluster.coordinator_address.clone()], TIMEOUT);
    let address_cache = Arc::new(OnceLock::new());
    let cached = Arc::clone(&address_cache);
    let watch = Watch::new(&admin, move || cached.get().cloned().unwrap_or_default());
    let lists = async |stores: usize| watch.overview().await.stores.len() == stores;
    cluster.runtime.block_on(eventually_within(TIMEOUT, "health lists the first stores", async || lists(3).await));
    cluster.add_store();
    address_cache.get_or_init(|| cluster.runtime.block_on(admin.stores()).unwrap());
    cluster.coordinator.take().unwrap().kill();
    cluster.runtime.block_on(eventually_within(TIMEOUT, "health lists the new store", async || lists(4).await));
}

#[test]
fn stores_of_one_zone_break_the_isolation_level() {
    let cluster = NodeCluster::with(|config| _ = config.server.labels.insert("zone".to_owned(), "east".to_owned()));
    let settings = r#"{"location-labels": "zone,host", "isolation-level": "zone"}"#;
    let answer = http_post(&cluster.coordinator_address, "/pd/api/v1/config", settings);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let watch = watch(&cluster);
    let counts = async || watch.overview().await.unhealthy_regions.of(RegionCondition::NotIsolated) == 3;
    cluster.runtime.block_on(eventually_within(TIMEOUT, "health counts all regions", counts));
    let gauge = r#"raftyard_health_unwell_regions{ailment="not-isolated"} 3"#;
    until("the metric agrees", || http_get(&cluster.coordinator_address, "/metrics").contains(gauge));
}

#[test]
fn a_coordinator_that_has_failed_is_not_ready() {
    let cluster = NodeCluster::start();
    let (address, status) = (&cluster.coordinator_address, cluster.coordinator.as_ref().unwrap().status_address());
    until("readiness", || http_get(status, "/readyz").starts_with("HTTP/1.1 200"));
    // The store knows of ids that this coordinator has never given, as after a start from an old copy.
    let known_bounds = Some(proto::coordinator::Bounds { ids: 1 << 40, timestamps_ms: 0 });
    let stats = StoreStats { store_id: cluster.store(0).store_id().0, known_bounds, ..StoreStats::default() };
    cluster.runtime.block_on(async {
        let config = PdConfig { request_timeout: Duration::from_secs(1), ..PdConfig::new([address]) };
        let pd = PdClient::of_cluster(config, cluster.store(0).handle().ident().cluster, logger());
        eventually_within(TIMEOUT, "the coordinator fails", async || {
            let _refused_once_it_has_failed = pd.store_heartbeat(&stats).await;
            http_get(status, "/readyz").contains("the coordinator has failed")
        })
        .await;
    });
    assert!(http_get(status, "/readyz").starts_with("HTTP/1.1 503"));
    assert!(http_get(status, "/status").contains(r#""leader":false"#));
    assert!(http_get(address, "/health").starts_with("HTTP/1.1 503"));
}
