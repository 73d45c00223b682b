//! Stores with little memory get more writes than they can take: they say "busy", stay within their budget, and live.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use proto::kvrpcpb::{Context, RawPutRequest};
use proto::tikvpb::tikv_client::TikvClient;

use crate::support::noise::noise;
use crate::support::settings::short_or_long;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

const CONTAINER_BYTES: u64 = 512 << 20;
const BUDGET_BYTES: u64 = CONTAINER_BYTES / 4 * 3;
/// A key of each region.
const REGIONS: [&str; 6] = ["a", "e", "i", "n", "s", "x"];
const VALUE_BYTES: usize = 256 << 10;
/// The writers of all six regions have the whole budget on its way.
const WRITERS_PER_REGION: usize = 256;

#[test]
fn a_store_under_overload_says_busy_and_lives() {
    run(async {
        let shape = ClusterShape { stores: short_or_long(1, 3), ..ClusterShape::default() };
        let shape = shape.setting("SERVER__MEMORY_USAGE_LIMIT", BUDGET_BYTES).setting("RAFTSTORE__APPLY_POLLERS", 2);
        let mut cluster = Cluster::start(shape).await;
        let value = Bytes::from(noise(1, VALUE_BYTES));
        let [sent, busy, exhausted] = [0; 3].map(AtomicU64::new);
        // Before the flood, which keeps this thread from reading the coordinator's answers in time.
        let routes = join_all(REGIONS.map(|region| cluster.route(region.as_bytes()))).await;
        let flood = async |at: usize| {
            let (region, (route, store)) = (REGIONS[at], routes[at].clone());
            let client = TikvClient::connect(format!("http://{}", cluster.stores[store].address)).await.unwrap();
            let (region_id, region_epoch) = (route.descriptor.id.0, Some(route.descriptor.epoch.into()));
            let context =
                Some(Context { region_id, region_epoch, peer: route.leader.map(Into::into), ..Context::default() });
            let put = async || {
                let key = Bytes::from(format!("{region}{:x}", sent.fetch_add(1, Ordering::Relaxed).reverse_bits()));
                let request = RawPutRequest {
                    context: context.clone(),
                    key: key.clone(),
                    value: value.clone(),
                    ..Default::default()
                };
                let (refusals, counts) = match client.clone().raw_put(request).await.map(|answer| answer.into_inner()) {
                    Ok(answer) if answer.region_error.is_none() && answer.error.is_empty() => return Some(key),
                    Ok(answer) => (&busy, answer.region_error.is_some_and(|error| error.server_is_busy.is_some())),
                    Err(status) => (&exhausted, status.code() == tonic::Code::ResourceExhausted),
                };
                refusals.fetch_add(counts.into(), Ordering::Relaxed);
                None
            };
            join_all((0..WRITERS_PER_REGION).map(|_| put())).await
        };
        let (client, mut taken) = (cluster.raw_client().await, 0);
        for _ in 0..short_or_long(1, 10) {
            // The reads also fill the cache.
            for key in join_all((0..REGIONS.len()).map(&flood)).await.into_iter().flatten().flatten() {
                let read =
                    until("a read", async || client.get(key.clone()).await.map_err(|error| error.to_string())).await;
                assert!(read.as_ref() == Some(&value), "{key:?} was acknowledged");
                taken += 1;
            }
        }
        let peaks: Vec<u64> = cluster.stores.iter().map(|store| store.peak_memory() >> 20).collect();
        println!("{sent:?} writes: {taken} taken, {busy:?} busy, {exhausted:?} exhausted; most memory: {peaks:?} MiB");
        assert!(taken > 0 && busy.into_inner() + exhausted.into_inner() > 0);
        // Beside other tests, the thread that returns freed memory may come late.
        let most = short_or_long(CONTAINER_BYTES, BUDGET_BYTES);
        assert!(peaks.iter().all(|peak| peak << 20 <= most), "{peaks:?} MiB");
        until("a write", async || client.put("a", "after").await.map_err(|error| error.to_string())).await;
        for store in &mut cluster.stores {
            assert!(store.ended().is_none(), "{} has ended", store.name);
        }
        cluster.assert_no_panic();
    });
}
