//! A store joins, a store restarts, and a store is lost for good.

use std::time::Duration;

use serde_json::json;

use super::watch::Watch;
use super::{Form, Mix, even_cuts};
use crate::client_go::program::Program;
use crate::support::bands::{self, Shares};
use crate::support::{Cluster, foreign};

const REGIONS: u32 = 30;
const WITHIN: Duration = Duration::from_secs(180);

/// After each event, replicas and leaders come within the bands, and then no operator begins.
pub async fn come_and_go(form: Form, program: Program) {
    // A store counts as lost after this time. The defaults are 10 minutes for a peer, and 30 for a store.
    let down_time = Duration::from_secs(form.choose(2, 30));
    let shape = form.shape(even_cuts(REGIONS)).setting("RAFTSTORE__MAX_PEER_DOWN_MS", down_time.as_millis() / 2);
    let mut cluster = Cluster::start(shape).await;
    let placement = form.placement(&cluster).await;
    let watch = Watch { placement: &placement, within: WITHIN, quiet: Duration::from_secs(form.choose(2, 300)) };
    let load = Mix { writers: 10, reads: 1, rate: form.choose(200, 500) }.command(&program, &cluster);

    let events = async {
        cluster.add_store().await;
        let mut stores = placement.ids(&cluster.stores).await;
        watch.after("a fourth store joins", async || bands::check(&placement, &stores).await).await;

        let restarted = placement.id(&cluster.stores[0]).await;
        let ended = cluster.stores[0].stop().await;
        assert!(ended.status.success(), "the store ended with {}:\n{}", ended.status, ended.log);
        cluster.leaders_known().await;
        let shares = Shares::of(&placement.routes().await.unwrap(), &stores);
        assert_eq!(shares.leaders[&restarted], 0, "{shares}");
        cluster.stores[0].start();
        watch.after("a store restarts", async || bands::check(&placement, &stores).await).await;

        // Set only now: the store that restarted must not count as lost on a slow machine.
        placement.configure(json!({ "max-store-down-time": format!("{}s", down_time.as_secs()) })).await;
        stores.remove(&placement.id(&cluster.stores[1]).await);
        cluster.stores[1].kill();
        let watch = Watch { within: down_time + WITHIN, ..watch };
        let event = format!("a store is lost, and is given up {down_time:?} later");
        watch.after(&event, async || bands::check(&placement, &stores).await).await;
    };
    foreign::under_load(load, events).await;
    println!("{}", placement.ctl(&["scheduler"], ""));
    cluster.assert_no_panic();
}
