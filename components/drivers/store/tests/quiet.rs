//! Which regions of a static cluster count as quiet, and merge.

use store::{Stepper, StoreConfig};

use crate::support::moves::lead;
use crate::support::{Cluster, SECOND};

const LEFT: &str = "key0000";
const RIGHT: &str = "key9999";

/// Two empty regions that the first store leads. They merge after three quiet seconds.
fn cluster() -> Cluster {
    let mut config = StoreConfig::default();
    config.split.merge_quiet_after = 3 * SECOND;
    let mut cluster = Cluster::with_config(3, 2, config);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    cluster.regions.clone().iter().for_each(|region| lead(&mut cluster, region.id, 0));
    cluster
}

/// Lets seconds pass, with a look for quiet regions in each. Returns the number of regions.
fn pass(cluster: &mut Cluster, seconds: u32, read: Option<&str>) -> usize {
    for _ in 0..seconds {
        read.into_iter().for_each(|key| _ = cluster.get(key).unwrap());
        cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::run_split_check);
        (0..20).for_each(|_| cluster.tick());
    }
    cluster.handle(0).regions().len()
}

#[test]
fn regions_that_serve_reads_do_not_merge() {
    for key in [LEFT, RIGHT] {
        let mut cluster = cluster();
        assert_eq!(pass(&mut cluster, 6, Some(key)), 2, "{key}");
        assert_eq!(pass(&mut cluster, 6, None), 1, "{key}");
    }
}

#[test]
fn a_new_leader_does_not_take_a_busy_region_for_quiet() {
    let mut cluster = cluster();
    pass(&mut cluster, 6, Some(RIGHT));
    let right = cluster.region_of(RIGHT).id;
    lead(&mut cluster, right, 1);
    assert_eq!(pass(&mut cluster, 2, None), 2);
    assert_eq!(pass(&mut cluster, 4, None), 1);
}
