//! A thousand busy regions on three equally slow disks, without log writers (P12).

use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;

use crate::etcd::Fronts;
use crate::etcd::calls::{Endpoint, Wire, base64};
use crate::support::disks::SlowDisks;
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

const REGIONS: usize = 1000;
const SYNC: Duration = Duration::from_millis(600);
/// The stores learn the speed of their disks in this time, and the coordinator learns that all are slow.
const WARM_UP: Duration = Duration::from_secs(20);
const MEASURED: Duration = Duration::from_secs(20);

#[test]
#[ignore = "make test-long runs it"]
fn a_put_waits_for_a_few_syncs_however_many_regions_are_busy() {
    run(async {
        let disks = SlowDisks::new();
        let shape = ClusterShape::default().setting("SERVER__CORES", 2);
        let fronts = Fronts::start_placed(shape, &[], |process, at| disks.fit(at, process)).await;
        let borders = Vec::from_iter((1..REGIONS).map(|region| format!("etcd/k/{region:04}")));
        let words = Vec::from_iter(["split"].into_iter().chain(borders.iter().map(String::as_str)));
        until("the regions split", async || fronts.cluster.ctl(&words)).await;
        fronts.cluster.healthy().await;

        (0..3).for_each(|store| disks.delay(store, SYNC));
        let clients = Vec::from_iter(fronts.addresses.iter().map(|address| Endpoint::new(address, Wire::Grpc)));
        let begin = Instant::now();
        let write = async |region: usize| {
            let put = json!({ "key": base64(format!("{region:04}")), "value": base64("value") });
            let mut outcomes = Vec::new();
            while begin.elapsed() < WARM_UP + MEASURED {
                let sent = Instant::now();
                let answer = clients[region % clients.len()].call("kv/put", put.clone()).await;
                outcomes.extend((sent >= begin + WARM_UP).then(|| (sent.elapsed(), answer["error"].is_null())));
            }
            outcomes
        };
        let mut outcomes = join_all((0..REGIONS).map(write)).await.concat();
        outcomes.sort();
        let (median, _) = outcomes[outcomes.len() / 2];
        let failed = outcomes.iter().filter(|(_, has_passed)| !has_passed).count();
        println!("{} puts, {failed} failed; the median is {median:?}", outcomes.len());
        assert!(median < 5 * SYNC && failed <= outcomes.len() / 100);
        fronts.cluster.assert_no_panic();
    });
}
