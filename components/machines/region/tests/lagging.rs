//! Members whose entries are not in their leader's cache any more: a worker reads them, and no poller waits for that.
use region::{Completion, Condition, Input, RegionConfig};
use types::{Generation, LogIndex, Term};

use crate::support::cluster::Cluster;

fn last_index(cluster: &Cluster, id: u64) -> LogIndex {
    cluster.members[&id].region.as_ref().unwrap().status().last_index
}

/// The third member has missed four writes, and nothing of them is in the leader's cache.
fn with_laggard() -> Cluster {
    let mut cluster = Cluster::new(RegionConfig { entry_cache_bytes: 0, ..RegionConfig::default() }, &[1, 2, 3], &[]);
    cluster.elect(1);
    cluster.pass(1, 4);
    cluster.cut.insert((1, 3));
    for key in ["b", "c", "d", "e"] {
        let write = cluster.proposal(cluster.header(), key);
        cluster.round(1, vec![write]);
        cluster.deliver_until_quiet();
    }
    assert!(last_index(&cluster, 3) < last_index(&cluster, 1));
    cluster.cut.clear();
    cluster
}

/// Lets time pass until the leader has ordered a piece of its log, which does not come. Returns the piece's first
/// index.
fn ordered(cluster: &mut Cluster) -> (Term, LogIndex) {
    for _ in 0..20 {
        cluster.run_round(1, vec![Input::Tick]);
        while let Some(message) = cluster.network.pop_front() {
            if message.to.id.0 == 1 {
                cluster.run_round(1, vec![Input::Message(Box::new(message))]);
            } else {
                cluster.deliver(message);
            }
            let read = cluster.member(1).inbox.pop();
            if let Some(Input::Completed(_, Completion::LogRead { term, low, .. })) = read {
                return (term, low);
            }
        }
    }
    panic!("nothing was ordered");
}

#[test]
fn a_member_that_lags_gets_what_a_worker_reads() {
    let mut cluster = with_laggard();
    cluster.pass(1, 10);
    assert_eq!(last_index(&cluster, 3), last_index(&cluster, 1));
}

#[test]
fn a_leader_tells_how_far_its_members_are_behind() {
    let mut cluster = with_laggard();
    cluster.cut.insert((1, 3));
    let timeout = u64::from(RegionConfig::default().election_ticks);
    // The first look notes how long the leader's log is, and the second compares.
    cluster.pass(1, 2 * timeout);
    let behind = last_index(&cluster, 1).0 - last_index(&cluster, 3).0;
    let condition = |cluster: &Cluster| cluster.members[&1].region.as_ref().unwrap().condition();
    assert_eq!(condition(&cluster), Condition { lagging_members: 1, missing_entries: behind, ..Condition::default() });
    cluster.cut.clear();
    cluster.pass(1, 2 * timeout);
    assert_eq!(condition(&cluster), Condition::default());
}

#[test]
fn what_was_read_for_another_term_is_dropped() {
    let mut cluster = with_laggard();
    let (term, low) = ordered(&mut cluster);
    let forged = engine::Entry { index: low.0, term: term.0, data: "forged".into(), ..engine::Entry::default() };
    cluster.round(
        1,
        vec![Input::Completed(
            Generation(cluster.members[&1].generation),
            Completion::LogRead { term: Term(term.0 - 1), low, entries: Ok(vec![forged]) },
        )],
    );
    assert!(cluster.network.is_empty(), "{:?}", cluster.network);
    // Raft asks again; that members agree on each entry is checked wherever one is applied.
    cluster.pass(1, 10);
    assert_eq!(last_index(&cluster, 3), last_index(&cluster, 1));
}

#[test]
fn a_piece_that_nobody_had_time_to_read_is_ordered_again() {
    let mut cluster = with_laggard();
    let (term, low) = ordered(&mut cluster);
    let generation = Generation(cluster.members[&1].generation);
    cluster.round(1, vec![Input::Completed(generation, Completion::LogRead { term, low, entries: Ok(Vec::new()) })]);
    cluster.pass(1, 10);
    assert_eq!(last_index(&cluster, 3), last_index(&cluster, 1));
}
