//! TiKV's client for Java, with its default settings, against a cluster of real processes: what the program in
//! `tests/client_java` checks. Where there is no Java or no Maven, or the client cannot be fetched, the test prints
//! that it is skipped. It builds the program before its time begins.

pub mod program;

use program::Program;

use crate::expiry;
use crate::support;
use crate::support::foreign;
use crate::support::{Cluster, ClusterShape};

/// Many threads over the kill of one store, and then of another. Then keys that expire. Then transactions, in a cluster
/// that hosts its coordinator.
#[test]
#[ignore = "make clients runs it"]
fn raw_requests_over_the_kills_of_two_stores_and_transactions() {
    let Some(program) = Program::build() else { return };
    support::run(async {
        // Borders of regions all over the alphabet.
        let split_keys = ('b'..='z').step_by(2).map(String::from).collect();
        let mut cluster = Cluster::start(ClusterShape { split_keys, ..ClusterShape::default() }).await;
        foreign::check(program.command(&cluster.endpoints(), "raw"), &mut cluster).await;
    });
    support::run(async {
        let mut cluster = Cluster::start(ClusterShape::default().setting(expiry::SETTING, true)).await;
        expiry::await_on(&cluster).await;
        foreign::check(program.command(&cluster.endpoints(), "ttl"), &mut cluster).await;
    });
    support::run(async {
        let mut cluster = Cluster::start(ClusterShape::default().transactional().hosted()).await;
        foreign::check(program.command(&cluster.endpoints(), "transactions"), &mut cluster).await;
    });
}
