//! Leaders that go where they are sent.

use super::cluster::{DrivenCluster, on_news_only};
use super::pd::{transfer, voter};

#[test]
fn leaders_go_to_a_peer_or_to_one_of_several() {
    let cluster = DrivenCluster::replicated(on_news_only);
    let region = cluster.first_region();
    let [a, b, c] = [0, 1, 2].map(|at| cluster.peer(region, cluster.id(at)));
    let before = cluster.pd.region(region);
    assert_eq!(before.leader, Some(a));

    let one = proto::pdpb::TransferLeader { peer: Some(b), peers: Vec::new() };
    let order = proto::pdpb::RegionHeartbeatResponse { transfer_leader: Some(one), ..Default::default() };
    let led = cluster.pd.order_until_seen("the second leader", region, &order, |seen| seen.leader == Some(b));
    assert!(led.term > before.term);

    // Nobody lives on store 999: the other candidate takes it.
    let order = transfer(vec![voter(998, 999), c]);
    cluster.pd.order_until_seen("the third leader", region, &order, |seen| seen.leader == Some(c));

    let failed = cluster.orders("failed");
    cluster.pd.order(region, transfer(vec![voter(998, 999)]));
    cluster.wait_orders("failed", failed + 1);
    assert_eq!(cluster.pd.region(region).leader, Some(c));
    cluster.fill('k', 5);
}

#[test]
fn under_our_coordinator_a_dead_target_costs_no_election() {
    let mut cluster = DrivenCluster::replicated(on_news_only);
    let region = cluster.first_region();
    let [b, c] = [1, 2].map(|at| cluster.peer(region, cluster.id(at)));
    let leader = cluster.id(0);
    cluster.pd.with(|state| {
        state.bounds = Some(Default::default());
        state.stats.clear();
    });
    // A store sends its second heartbeat after it has read the answer to the first one.
    cluster
        .pd
        .wait("two heartbeats", |state| state.stats.iter().filter(|stats| stats.store_id == leader).nth(1).map(drop));
    cluster.stores[2].take().unwrap().kill();
    let (term, failed) = (cluster.pd.region(region).term, cluster.orders("failed"));
    cluster.pd.order(region, transfer(vec![c]));
    cluster.wait_orders("failed", failed + 1);
    cluster.fill('k', 5);
    let led = cluster.pd.order_until_seen("the next leader", region, &transfer(vec![b]), |seen| seen.leader == Some(b));
    assert_eq!(led.term, term + 1);
}
