//! The end of an upgrade, when a store dies in the middle of it.

use std::fs;

use overview::upgrade::HAS_BEGUN;

use super::archive::unpack_whole;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

#[test]
fn a_refused_finish_says_that_the_way_back_is_closed() {
    run(async {
        let files = unpack_whole("format-3/etcd");
        let data = tempfile::tempdir().unwrap();
        for id in 1..=3 {
            fs::rename(files.path().join(format!("etcd/{id}")), data.path().join(format!("store-{id}"))).unwrap();
        }
        let shape = ClusterShape { split_keys: Vec::new(), ..ClusterShape::default() }.hosted();
        let mut cluster = Cluster::resume(shape.setting("STATE_ENGINE__FORMAT_VERSION", 2), data).await;
        cluster.lead_coordinator(0).await;
        let status = async |cluster: &Cluster| {
            let all_report = async || {
                let said = cluster.ctl(&["upgrade", "status"])?;
                if said.contains('?') { Err(said) } else { Ok(said) }
            };
            until("all stores report", all_report).await
        };
        assert!(status(&cluster).await.contains("no longer need the way back"));

        cluster.stores[2].kill();
        let refusal = cluster.ctl(&["upgrade", "finish", "--yes", "--timeout", "3"]).unwrap_err();
        assert_eq!(refusal.matches(HAS_BEGUN).count(), 1, "{refusal}");
        cluster.restart(2).await;
        let health = cluster.ctl(&["health"]).unwrap_or_else(|said| said);
        for said in [status(&cluster).await, health] {
            assert!(said.contains(HAS_BEGUN) && !said.contains("no longer need the way back"), "{said}");
        }
        let finished = until("the finish ends", async || cluster.ctl(&["upgrade", "finish", "--yes"])).await;
        assert!(finished.contains("The upgrade is finished."), "{finished}");
    });
}
