//! Regions that are cut as they are ordered to be.

use proto::pdpb::{CheckPolicy, SplitReason};
use server::config::Config;

use super::cluster::{DrivenCluster, on_news_only};
use super::pd::{epoch, split};
use super::state::range;

#[test]
fn regions_are_cut_at_keys_and_every_part_reports_at_once() {
    let cluster = DrivenCluster::replicated(on_news_only);
    let region = cluster.first_region();
    let before = epoch(&cluster.pd.region(region));
    cluster.pd.order(region, split(CheckPolicy::Usekey, &["m", "d"]));
    let parts = cluster.pd.wait("three regions", |state| {
        let mut parts: Vec<_> = state.regions.values().cloned().collect();
        parts.sort_by_key(|part| part.region.as_ref().unwrap().start_key.clone());
        (parts.len() == 3).then_some(parts)
    });
    let ranges: Vec<String> = parts.iter().map(|part| range(part.region.as_ref().unwrap()).to_string()).collect();
    assert_eq!(ranges, ["[, 64)", "[64, 6D)", "[6D, )"]);
    for part in &parts {
        assert_eq!(epoch(part), (before.0, before.1 + 2), "one version for each new region");
        assert_eq!(part.region.as_ref().unwrap().peers.len(), 3);
        assert_eq!(
            part.leader.map(|leader| leader.store_id),
            Some(cluster.id(0)),
            "they are led where their parent is"
        );
    }
    assert_eq!(parts[2].region.as_ref().unwrap().id, region, "the parent keeps the right part");
    let asked = cluster.pd.with(|state| state.asked_splits.clone());
    assert_eq!(asked.iter().map(|asked| asked.split_count).collect::<Vec<_>>(), [2]);
    ['a', 'f', 'x'].into_iter().for_each(|letter| cluster.fill(letter, 3));
}

fn wait_reason(cluster: &DrivenCluster, reason: SplitReason) {
    cluster.pd.wait(reason.as_str_name(), |state| {
        state.asked_splits.iter().any(|asked| asked.reason() == reason).then_some(())
    });
}

/// Looks for regions to split all the time.
fn watchful(config: &mut Config) {
    on_news_only(config);
    config.raftstore.split_region_check_tick_interval_ms = 50;
}

#[test]
fn the_reason_of_a_split_is_told() {
    let cluster = DrivenCluster::with(1, |config| {
        watchful(config);
        (config.raftstore.region_split_keys, config.raftstore.region_max_keys) = (400, 600);
    });
    cluster.pd.order(cluster.first_region(), split(CheckPolicy::Usekey, &["b"]));
    wait_reason(&cluster, SplitReason::Admin);
    cluster.fill('k', 1000);
    wait_reason(&cluster, SplitReason::Size);
    assert_eq!(cluster.pd.with(|state| state.asked_splits[0].reason()), SplitReason::Admin);

    let busy = DrivenCluster::with(1, |config| {
        watchful(config);
        (config.raftstore.split_qps_threshold, config.raftstore.split_detect_times) = (1, 1);
    });
    busy.first_region();
    // Many at a time: where the load lies is told by the requests between two looks.
    while busy.pd.with(|state| state.asked_splits.is_empty()) {
        busy.burst(256);
    }
    wait_reason(&busy, SplitReason::Load);
}

#[test]
fn regions_are_cut_in_the_middle() {
    let cluster = DrivenCluster::with(1, on_news_only);
    let region = cluster.first_region();
    cluster.fill('k', 2000);
    for (policy, parts) in [(CheckPolicy::Scan, 2), (CheckPolicy::Approximate, 3)] {
        cluster.pd.order(region, split(policy, &[]));
        cluster.pd.wait("another region", |state| (state.regions.len() == parts).then_some(()));
        // A region takes one order at a time.
        cluster.wait_orders("carried_out", parts as u64 - 1);
    }
    let starts = cluster.pd.with(|state| {
        let start = |seen: &proto::pdpb::RegionHeartbeatRequest| seen.region.clone().unwrap().start_key;
        let mut starts: Vec<_> = state.regions.values().map(start).collect();
        starts.sort();
        starts
    });
    assert!(starts[1].starts_with(b"k") && starts[1] > "k00500" && starts[1] < "k01500", "{starts:?}");
    assert!(starts[2] > starts[1] && starts[2] < "k01900", "{starts:?}");
}
