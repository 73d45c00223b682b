//! A process is killed at each step of a recovery, and the same command is given again.

use super::disaster::{Failed, ONE_OF_EACH_REGION, heal, is_refused, traces, write};
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape};

/// What the command says before each step that changes a store.
const STEPS: [&str; 4] = [
    "banning the failed stores",
    "stopping the replicas of the lost keys",
    "starting a new coordinator",
    "starting regions from the best replicas",
];

/// The process that is killed.
#[derive(Clone, Copy, PartialEq)]
pub enum Victim {
    Command,
    Survivor,
}

pub async fn at_each_step(victim: Victim) {
    let mut cluster = Cluster::start(ClusterShape::default().hosted()).await;
    let failed = Failed::at(&cluster, &[1, 2]).await;
    cluster.stores[2].kill();
    write(&cluster, "before").await;
    cluster.stores[1].kill();

    for step in STEPS {
        let mut command = failed.start(&cluster, &["--accept", "newest"]);
        // The kill races with the step, so an earlier command may have done this step too.
        let is_reached = command.says(step);
        println!("{step}: {}", if is_reached { "killed" } else { "done before" });
        assert!(is_reached || step != STEPS[0] && step != STEPS[1], "{}", command.end().1);
        if victim == Victim::Survivor {
            cluster.stores[0].kill();
            println!("{}\n", command.end().1);
            cluster.stores[0].start();
            let is_open = async || {
                cluster.stores[0]
                    .get("/status?vitals")
                    .await
                    .and_then(|(_, body)| if body.contains("cordoned") { Ok(()) } else { Err(body) })
            };
            until("the survivor is open", is_open).await;
        } else {
            drop(command);
        }
        if traces(&cluster.stores[0]).await.1 != 0 {
            let said = cluster.ctl(&["health"]).unwrap_err();
            println!("{said}\n");
            assert!(
                said.contains(&format!("run `raftyard ctl recover --failed {} --accept newest`", failed.0)),
                "{said}"
            );
        }
    }

    failed.recover(&cluster, "newest").await;
    let client = cluster.raw_client().await;
    for key in ONE_OF_EACH_REGION {
        assert_eq!(client.get(key).await.unwrap().unwrap(), "before", "{key}");
    }
    is_refused(&mut cluster, 1).await;
    heal(&mut cluster, 2).await;
}
