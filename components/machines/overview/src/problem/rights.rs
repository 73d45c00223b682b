//! Rights that a port does not enforce, and users at the end of their shares.

use std::collections::{BTreeMap, BTreeSet};

use rights::Holding;
use types::frozen_words::held;

use super::{Kind, Problem, agree, name, quotas};
use crate::answers::OpenPorts;
use crate::poll::Poll;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let exposed =
        open_ports(poll, true).map(|(text, stores)| Problem::new(Kind::RightsUnenforced, text, []).of_stores(&stores));
    shares(poll).into_iter().chain(quotas::find(poll)).chain(exposed).collect()
}

pub(super) fn notice(poll: &Poll) -> Option<String> {
    open_ports(poll, false).map(|(text, _)| text)
}

fn open_ports(poll: &Poll, is_problem: bool) -> Option<(String, BTreeSet<u64>)> {
    let fits = |ports: OpenPorts| (ports == OpenPorts::Exposed) == is_problem;
    let open = poll.probes.answers.iter().filter(|(_, now)| now.open_ports.is_some_and(fits));
    let stores = BTreeSet::from_iter(open.map(|(store, _)| store.0));
    let (who, has) = (name("store", &stores), agree(&stores, "has", "have"));
    let text =
        format!("Rights are on, but {who} {has} no TLS: each caller of the main port and the status port is root.");
    (!stores.is_empty()).then_some((text, stores))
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
            held::WATCHES => "raise txn.max-watches",
            held::ETCD_WATCHES => "raise etcd.max-watchers",
            held::ETCD_LEASES => {
                "let keys share a lease; `raftyard ctl etcd revoke USER` ends all its leases, with their keys"
            }
            _ => "spread its clients over more servers",
        };
        let at = name("store", &stores);
        let text = format!(
            "The user {user:?} holds {held} {what} at {at}, and may hold {share}. Look for a leak in its application, or {bound}."
        );
        Problem::new(Kind::ShareUsed, text, []).of_stores(&stores)
    };
    found.into_values().map(problem).collect()
}
