//! A cluster that has grown from one server, and still keeps one replica of each key.

use std::collections::BTreeMap;

use types::Remedy;

use super::{Kind, Problem};
use crate::poll::Poll;

/// The stores that a majority needs to survive the loss of one.
const ENOUGH_STORES: usize = 3;

/// A rule with one replica shows that the operator wants it so.
pub(super) fn find(poll: &Poll) -> Option<Problem> {
    let stores = poll.stores.iter().filter(|store| store.draining.is_none()).count();
    let is_spread = poll.settings.replicas == Some(1)
        && stores > 1
        && poll.regions.iter().any(|region| poll.rule_of(region).is_none());
    is_spread.then(|| {
        let text = format!(
            "The cluster has {stores} stores, but only one replica of each key: the loss of any store loses data. If one \
             replica is enough, set a rule that says so. Three replicas need three stores."
        );
        let step = if stores < ENOUGH_STORES {
            Remedy::add_server(BTreeMap::new(), &poll.settings.isolation_level)
        } else {
            Remedy::run("config set replication.max-replicas 3")
        };
        Problem::new(Kind::OneReplica, text, [step])
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    fn cluster(stores: usize, replicas: usize) -> Poll {
        let mut poll =
            Poll { stores: vec![Default::default(); stores], regions: vec![Default::default()], ..Poll::default() };
        poll.settings.replicas = Some(replicas);
        poll
    }

    #[test]
    fn several_stores_need_several_replicas_or_a_rule() {
        assert_eq!([find(&cluster(1, 1)), find(&cluster(3, 3))], [None, None]);
        assert!(find(&cluster(2, 1)).unwrap().text.ends_with("Add a store."));
        let mut grown = cluster(3, 1);
        assert!(find(&grown).unwrap().text.contains("Run `raftyard ctl config set replication.max-replicas 3`"));
        grown.balance = serde_json::from_value(json!({ "rules": [{ "replicas": 1 }] })).unwrap();
        assert_eq!(find(&grown), None);

        let mut moving = cluster(2, 1);
        moving.stores[0].draining = Some(Default::default());
        assert_eq!(find(&moving), None);
    }
}
