//! Changes of the policy that meet at the etcd ports of several servers.

use futures::future::join_all;
use serde_json::json;
use tokio::time::timeout;

use super::etcd_port::{PASSWORD, passes, set_up};
use crate::etcd::Fronts;
use crate::etcd::calls::Endpoint;
use crate::support::wait::TIMEOUT;
use crate::support::{ClusterShape, run};

/// So many waits for a dead store, one after the other, would take longer than [`TIMEOUT`].
const CHANGES: usize = 48;

#[test]
#[ignore = "each change waits 3 s for the dead store"]
fn parallel_changes_all_succeed_while_a_store_is_down() {
    run(async {
        let shape = ClusterShape { stores: 3, ..Default::default() };
        let mut fronts = Fronts::start_placed(shape, &[], |process, _| process).await;
        fronts.cluster.healthy().await;
        fronts.cluster.lead_coordinator(0).await;
        set_up(&fronts.at(0)).await;
        let at_leader = Endpoint::logged_in(&fronts.addresses[0], "root", PASSWORD).await;
        let at_follower = Endpoint::logged_in(&fronts.addresses[1], "root", PASSWORD).await;
        fronts.cluster.stores[2].kill();

        // The follower's one change loses many races with the leader's changes.
        let roles = Vec::from_iter((0..CHANGES).map(|number| format!("role-{number:02}")));
        let additions = roles.iter().enumerate().map(|(number, role)| {
            let client = if number == CHANGES - 1 { &at_follower } else { &at_leader };
            passes(client, "auth/role/add", json!({ "name": role }))
        });
        timeout(TIMEOUT, join_all(additions)).await.unwrap();
        let listed = passes(&at_follower, "auth/role/list", json!({})).await.to_string();
        assert!(roles.iter().all(|role| listed.contains(role.as_str())), "{listed}");

        // The user has this role already, so no new policy ends the turn of such a change.
        let repeats =
            (0..CHANGES).map(|_| passes(&at_follower, "auth/user/grant", json!({ "user": "app", "role": "app" })));
        timeout(TIMEOUT, join_all(repeats)).await.unwrap();
        fronts.cluster.assert_no_panic();
    });
}
