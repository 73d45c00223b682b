//! Changes of voters that are ordered right after stores have died.

use std::collections::BTreeMap;
use std::sync::Arc;

use types::{MemberChange, PeerId, RequestError, Responder, StoreId};

use crate::support::moves::{MembersAnswer, change, lead, taken};
use crate::support::{Cluster, pairs};

/// The region sleeps, so its leader knows of its members only by their stores' promises.
#[test]
fn a_change_of_voters_needs_answers_from_after_the_order() {
    // The voters, the stores that die, and the changes by store: `+` votes, `~` learns, `-` leaves. The next store has
    // a learner.
    let cases: [(u64, &[usize], &[&str]); 5] = [
        (5, &[4, 5], &["~2"]),
        (5, &[4, 5], &["-2"]),
        (5, &[4, 5], &["~2", "~3"]),
        (3, &[3, 4], &["+4"]),
        (3, &[3, 4], &["+4", "-2"]),
    ];
    for (voters, dying, wanted) in cases {
        let mut config = store::StoreConfig::default();
        config.region.newcomer_ticks = 60;
        let mut cluster = Cluster::with_spare(voters, 1, 1, config);
        cluster.network.carry_liveness(None);
        cluster.elect_all();
        let id = cluster.regions[0].id;
        lead(&mut cluster, id, 0);
        cluster.put_all(&pairs(1, "before"));
        let region = change(&mut cluster, id, &[MemberChange::learn(PeerId(900), StoreId(voters + 1))]);
        (0..80).for_each(|_| cluster.tick());
        assert_eq!(cluster.nodes[0].metrics.as_ref().unwrap().awake_regions.get(), 0);

        dying.iter().for_each(|store| cluster.kill(store - 1));
        let parse = |word: &&str| {
            let peer = region.peer_on(StoreId(word[1..].parse().unwrap())).unwrap();
            match &word[..1] {
                "+" => MemberChange::vote(peer.id, peer.store_id),
                "~" => MemberChange::learn(peer.id, peer.store_id),
                _ => MemberChange::remove(peer.id, peer.store_id),
            }
        };
        let answer = MembersAnswer::default();
        let slot = Arc::clone(&answer);
        let responder = Responder::new(move |result| *slot.lock().unwrap() = Some(result));
        cluster.handle(0).change_members(id, region.epoch, wanted.iter().map(parse).collect(), responder);
        cluster.settle();
        cluster.tick_until("an answer", |_| answer.lock().unwrap().is_some());
        let answer = taken(&answer);
        assert!(matches!(answer, Err(RequestError::ChangeRefused { .. })), "{wanted:?}: {answer:?}");
        cluster.put_all(&BTreeMap::from([("key".to_owned(), "after".to_owned())]));
    }
}
