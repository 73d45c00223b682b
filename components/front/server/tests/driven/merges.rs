//! Regions that end in their neighbours as they are ordered to.

use proto::pdpb::{self, CheckPolicy, RegionHeartbeatResponse};

use super::cluster::{DrivenCluster, on_news_only};
use super::pd::{epoch, split};
use super::state::range;

#[test]
fn a_region_ends_in_its_neighbour_and_the_neighbour_reports_its_keys() {
    let cluster = DrivenCluster::replicated(on_news_only);
    let target = cluster.first_region();
    cluster.pd.order(target, split(CheckPolicy::Usekey, &["m"]));
    let (source, before) = cluster.pd.wait("two regions", |state| {
        let source = state.regions.iter().find(|(region, _)| **region != target)?;
        (state.regions.len() == 2).then(|| (*source.0, source.1.clone()))
    });
    ['a', 'x'].into_iter().for_each(|letter| cluster.fill(letter, 20));
    let neighbour = cluster.pd.region(target).region;
    let merge = RegionHeartbeatResponse { merge: Some(pdpb::Merge { target: neighbour }), ..Default::default() };
    let frozen = (epoch(&before).0 + 1, epoch(&before).1 + 1);
    let merged = cluster.pd.order_until("the merge", source, &merge, |state| {
        let target = state.regions.get(&target)?;
        // A freeze causes no report. But the source may report for another reason meanwhile: a member has caught up.
        if let Some(reported) = state.regions.get(&source).map(epoch) {
            assert!([epoch(&before), frozen].contains(&reported), "{reported:?} after {:?}", epoch(&before));
        }
        (range(target.region.as_ref().unwrap()).to_string() == "[, )").then(|| target.clone())
    });
    assert!(epoch(&merged).1 > frozen.1, "above the versions of both");
    ['a', 'x'].into_iter().for_each(|letter| cluster.fill(letter, 20));
    cluster.wait_orders("carried_out", 2);
}
