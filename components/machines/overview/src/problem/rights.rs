//! Users at the end of their shares.

use std::collections::{BTreeMap, BTreeSet};

use rights::Holding;

use super::{Kind, Problem, name};
use crate::poll::Poll;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    shares(poll)
}

fn shares(poll: &Poll) -> Vec<Problem> {
    let mut found = BTreeMap::<_, (&Holding, BTreeSet<u64>)>::new();
    for (store, now) in &poll.probes.answers {
        for holding in &now.holdings {
            let (most, stores) = found.entry((&holding.user, &holding.what)).or_insert((holding, BTreeSet::new()));
            *most = if holding.held > most.held { holding } else { most };
            stores.insert(store.0);
        }
    }
    let problem = |(Holding { user, what, held, share }, stores): (&Holding, BTreeSet<u64>)| {
        let bound = match what.as_str() {
            "watches" => "raise txn.max-watches",
            "etcd watches" => "raise etcd.max-watchers",
            "etcd leases" => {
                "let keys share a lease; `raftyard ctl etcd revoke USER` ends all its leases, with their keys"
            }
            _ => "spread its clients over more servers",
        };
        let at = name("store", &stores);
        let text = format!(
            "The user {user:?} holds {held} {what} at {at}, and may hold {share}. Look for a leak in its application, or {bound}."
        );
        Problem::new(Kind::ShareUsed, text).of_stores(&stores)
    };
    found.into_values().map(problem).collect()
}
