//! Elections while a sync takes longer than an election timeout (P10).

use region::{RegionConfig, Role};

use crate::support::cluster::Cluster;

/// Two of three members run, and a client writes at the leader. The slow disks write one batch after the other. Returns
/// the leader's term after each tick.
fn terms_of_leaders(slow: &[u64], sync_ticks: u32) -> Vec<Option<u64>> {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.crash(3, 0);
    slow.iter().for_each(|id| cluster.member(*id).holds_persist = true);
    let mut batches = vec![0; slow.len()];
    let step = |tick: u32| {
        for (id, batch) in slow.iter().zip(&mut batches).filter(|_| tick.is_multiple_of(sync_ticks)) {
            (0..*batch).for_each(|_| cluster.persist(*id));
            *batch = cluster.member(*id).writing.len();
        }
        [1, 2].into_iter().for_each(|id| cluster.pass(id, 1));
        let statuses = [1, 2].map(|id| (id, cluster.members[&id].region.as_ref().unwrap().status()));
        let (leader, status) = statuses.into_iter().find(|(_, status)| status.role == Role::Leader)?;
        let write = cluster.proposal(cluster.header(), "k");
        cluster.round(leader, vec![write]);
        Some(status.term.0)
    };
    (0..800).map(step).collect()
}

#[test]
fn a_leader_is_elected_and_stays() {
    for slow in [&[1][..], &[2], &[1, 2]] {
        for sync_ticks in [8, 14, 25] {
            let mut terms = terms_of_leaders(slow, sync_ticks).split_off(600);
            terms.dedup();
            assert!(matches!(terms[..], [Some(_)]), "{slow:?} sync in {sync_ticks} ticks: {terms:?}");
        }
    }
}
