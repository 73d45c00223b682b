//! All requests are for one range of keys, which lies in one region at first.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use serde_json::json;

use super::watch::Watch;
use super::{Form, Mix};
use crate::client_go::program::Program;
use crate::support::bands::Shares;
use crate::support::wait::until;
use crate::support::{Cluster, foreign, http};

/// Cold regions lie before the alphabet. They are so many that even counts of leaders say nothing about the load.
const COLD_REGIONS: u32 = 29;
/// The busiest store must get a smaller share of the requests.
const SHARE: f64 = 0.35;
const WITHIN: Duration = Duration::from_secs(300);

/// The stores cut the range by its load, and the schedulers spread the parts over five stores.
pub async fn spreads(form: Form, program: Program) {
    let mut shape = form.shape((1..=COLD_REGIONS).map(|cut| format!("{cut:02}")).collect());
    if form == Form::Short {
        // The load makes about eight parts, and each of them is well above the rate at which a region becomes hot.
        shape = shape
            .setting("RAFTSTORE__SPLIT_QPS_THRESHOLD", 250)
            .setting("RAFTSTORE__SPLIT_REGION_CHECK_TICK_INTERVAL_MS", 1000)
            .setting("RAFTSTORE__SPLIT_DETECT_TIMES", 1);
    }
    let mut cluster = Cluster::start(shape).await;
    let placement = form.placement(&cluster).await;
    if form == Form::Short {
        placement.configure(json!({ "load-floor": 100 })).await;
    }
    cluster.add_store().await;
    cluster.add_store().await;
    let stores = placement.ids(&cluster.stores).await;
    // The bands take longer: two new stores need more copies than there are regions, and a region rests after each
    // (B3).
    let shares = until("the new stores lead regions", async || {
        let shares = Shares::of(&placement.routes().await?, &stores);
        let is_done = shares.leaders.values().all(|leaders| *leaders > 0) && placement.operators().await? == 0;
        if is_done { Ok(shares) } else { Err(shares.to_string()) }
    });
    println!("before the load: {}", shares.await);

    let load = Mix { writers: form.choose(50, 200), reads: 19, rate: form.choose(1400, 0) }.command(&program, &cluster);
    let mut meter = Meter { window: Duration::from_secs(form.choose(2, 10)), readings: VecDeque::new() };
    let watch = Watch { placement: &placement, within: WITHIN, quiet: Duration::from_secs(form.choose(2, 30)) };
    let is_spread = async || {
        let rates = meter.rates(&cluster).await?;
        let (all, busiest) = (rates.iter().sum::<f64>(), rates.iter().copied().fold(0.0, f64::max));
        let parts = placement.routes().await?.len() - COLD_REGIONS as usize;
        let percent = 100.0 * busiest / all;
        let seen = format!("{parts} parts, requests a second {rates:.0?}, {percent:.0} % at the busiest store");
        if busiest < SHARE * all { Ok(seen) } else { Err(seen) }
    };
    foreign::under_load(load, watch.after("one range is hot", is_spread)).await;
    println!("{}", placement.ctl(&["scheduler"], ""));
    cluster.assert_no_panic();
}

/// Counts the requests that each store has answered in the last seconds.
struct Meter {
    window: Duration,
    /// The oldest first.
    readings: VecDeque<(Instant, Vec<f64>)>,
}

impl Meter {
    /// Requests a second at each store, over the window or a little longer.
    async fn rates(&mut self, cluster: &Cluster) -> Result<Vec<f64>, String> {
        let mut counts = Vec::new();
        for store in &cluster.stores {
            counts.push(http::metric(&store.status_address, "raftyard_grpc_msg_duration_seconds_count").await?);
        }
        let now = Instant::now();
        self.readings.push_back((now, counts.clone()));
        while self.readings.get(1).is_some_and(|(at, _)| now - *at >= self.window) {
            self.readings.pop_front();
        }
        let (at, before) = &self.readings[0];
        if now - *at < self.window {
            return Err("the load has only just begun".to_owned());
        }
        Ok(counts.iter().zip(before).map(|(count, before)| (count - before) / (now - *at).as_secs_f64()).collect())
    }
}
