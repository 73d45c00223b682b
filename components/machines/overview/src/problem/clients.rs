//! Calls of a new client that fail, and membership lists that would let them fail.

use std::collections::BTreeSet;

use super::{Kind, Problem, agree, name, steps};
use crate::poll::{PendingFinding, Poll};

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let trial = &poll.trial;
    let mut problems = Vec::new();
    let refusals =
        || trial.refusals.iter().filter(|(store, _)| poll.lasting.contains(&PendingFinding::Members(**store)));
    if let Some((first, cause)) = refusals().next() {
        let stores: BTreeSet<u64> = refusals().map(|(store, _)| store.0).collect();
        let text =
            format!("A new client cannot connect at {}. GetMembers at store {first}: {cause}.", name("store", &stores));
        problems.push(Problem::new(Kind::ClientsRefused, text, steps::reach_all(poll)).of_stores(&stores));
    }
    if let Some(cause) = trial.failure.as_ref().filter(|_| poll.lasting.contains(&PendingFinding::Client)) {
        let text = format!("The coordinator does not serve a new client: {cause}.");
        problems.push(Problem::new(Kind::ClientsRefused, text, steps::reach_all(poll)));
    }
    problems.extend(membership_lists(poll));
    problems
}

fn membership_lists(poll: &Poll) -> Option<Problem> {
    let pair = |finding: &PendingFinding| match finding {
        PendingFinding::Membership(server, store) => Some((server.0, store.0)),
        _ => None,
    };
    let (servers, stores): (BTreeSet<u64>, BTreeSet<u64>) = poll.lasting.iter().filter_map(pair).unzip();
    let text = format!(
        "The {} of {} {} the address that the coordinator has for {}. Clients and stores may not find the coordinator there.",
        agree(&servers, "membership list", "membership lists"),
        name("store", &servers),
        agree(&servers, "lacks", "lack"),
        name("store", &stores)
    );
    (!servers.is_empty()).then(|| Problem::new(Kind::MembershipDiffers, text, []).of_stores(&servers))
}
