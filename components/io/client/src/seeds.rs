//! Which cluster a list of seeds means. An address is no identity: a server of another cluster may have taken one.
//!
//! For example, two of three seeds name cluster 7, and one names cluster 8. The list then means cluster 7. If one of
//! those two is down, nobody can tell, and the list is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use net::{Security, host_and_port};
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::http::{Answer, HttpError, Method, request};

/// Longest wait for the first seed that names a cluster.
const FIRST_WAIT: Duration = Duration::from_secs(2);

/// Longest wait for the other seeds after that, unless a majority ends it.
const LATER_WAIT: Duration = Duration::from_secs(1);

/// The seeds belong to several clusters, and none has a majority of them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the addresses belong to several clusters ({0}): give only those of one cluster")]
pub struct MixedSeeds(String);

/// The seeds to ask.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Chosen {
    /// `None` if there is only one seed, or if none has named a cluster.
    pub(crate) cluster: Option<u64>,
    /// Without those of other clusters. Those that have named the cluster come first.
    pub(crate) addresses: Vec<String>,
}

/// What a seed tells of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Vote {
    Cluster(u64),
    /// It refuses the caller's certificate, or the lack of one. So it is not of a cluster that accepts the caller.
    Refusal,
}

/// What each seed has answered.
type Heard<'a> = BTreeMap<&'a str, Option<Vote>>;

/// Asks all seeds for their cluster.
pub(crate) async fn choose(seeds: &[String], security: &Security) -> Result<Chosen, MixedSeeds> {
    let mut distinct = BTreeSet::new();
    let ask = async |seed| (seed, vote_of(seed, security).await);
    let mut asked = FuturesUnordered::new();
    for seed in seeds {
        if distinct.insert(host_and_port(seed)) {
            asked.push(ask(seed.as_str()));
        }
    }
    let count = asked.len();
    let mut heard = Heard::new();
    let mut voters = BTreeSet::new();
    let mut deadline = Instant::now() + FIRST_WAIT;
    while count > 1
        && majority(&heard, count).is_none()
        && let Ok(Some((seed, answer))) = timeout_at(deadline, asked.next()).await
    {
        // A store under two names has one vote.
        let has_voted = match answer {
            Some((vote, Some(store))) => !voters.insert((vote, store)),
            _ => false,
        };
        let vote = if has_voted { None } else { answer };
        if vote.is_some() && heard.values().all(Option::is_none) {
            deadline = Instant::now() + LATER_WAIT;
        }
        heard.insert(seed, vote.map(|(vote, _)| vote));
    }
    decide(seeds, &heard, count)
}

fn decide(seeds: &[String], heard: &Heard<'_>, count: usize) -> Result<Chosen, MixedSeeds> {
    let votes: BTreeSet<Vote> = heard.values().flatten().copied().collect();
    let winner = majority(heard, count).or(votes.first().copied().filter(|_| votes.len() == 1));
    if winner.is_none() && !votes.is_empty() {
        let told = heard.iter().filter_map(|(seed, vote)| match (*vote)? {
            Vote::Cluster(id) => Some(format!("{seed} is of cluster {id}")),
            Vote::Refusal => Some(format!("{seed} refuses this client's certificates or their lack")),
        });
        return Err(MixedSeeds(told.collect::<Vec<_>>().join(", ")));
    }
    let vote = |seed: &String| heard.get(seed.as_str()).copied().flatten();
    let mut addresses = seeds.to_vec();
    let cluster = match winner {
        Some(Vote::Cluster(id)) => Some(id),
        _ => None,
    };
    // After a refusal no id protects the caller from a late seed of another cluster.
    addresses.retain(|seed| vote(seed) == winner || vote(seed).is_none() && cluster.is_some());
    addresses.sort_by_key(|seed| vote(seed) != winner);
    Ok(Chosen { cluster, addresses })
}

fn majority(heard: &Heard<'_>, count: usize) -> Option<Vote> {
    let votes = || heard.values().flatten();
    votes().find(|vote| votes().filter(|other| other == vote).count() > count / 2).copied()
}

/// With the id of the seed's store. Over HTTP, because a server tells its cluster there also while the coordinator has
/// no leader, and while its store is shut.
async fn vote_of(seed: &str, security: &Security) -> Option<(Vote, Option<u64>)> {
    let get = async |path| request(seed, Method::Get, path, None, FIRST_WAIT + LATER_WAIT, security).await;
    let json = |answer: &Answer| serde_json::from_slice::<Value>(&answer.body).unwrap_or_default();
    let view = match get("/raftyard/coordinator").await {
        Ok(Answer { status: 403, .. }) | Err(HttpError::NeedsTls(_) | HttpError::Distrusted { .. }) => {
            return Some((Vote::Refusal, None));
        }
        answer => json(&answer.ok()?),
    };
    let cluster = match (view["mode"].as_str(), view["cluster_id"].as_u64()) {
        (Some("empty"), _) => None,
        (_, None) => json(&get("/pd/api/v1/cluster").await.ok()?)["id"].as_u64(),
        (_, named) => named,
    };
    Some((Vote::Cluster(cluster?), view["store_id"].as_u64()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A digit is a seed's cluster, `-` a seed without one, `!` a refusal, and `?` a silent seed. Gives the cluster and
    /// the seeds.
    fn chosen(answers: &str) -> Result<(Option<u64>, String), MixedSeeds> {
        let seeds: Vec<String> = ('a'..).take(answers.len()).map(String::from).collect();
        let answered = seeds.iter().zip(answers.chars()).filter(|(_, answer)| *answer != '?');
        let vote = |answer: char| match answer {
            '!' => Some(Vote::Refusal),
            _ => answer.to_digit(10).map(|id| Vote::Cluster(id.into())),
        };
        let heard = answered.map(|(seed, answer)| (seed.as_str(), vote(answer))).collect();
        decide(&seeds, &heard, seeds.len()).map(|chosen| (chosen.cluster, chosen.addresses.concat()))
    }

    #[test]
    fn only_a_majority_of_all_seeds_outvotes_another_cluster() {
        for (answers, cluster, addresses) in [
            ("877", Some(7), "bc"),
            ("778", Some(7), "ab"),
            ("!77", Some(7), "bc"),
            ("?77", Some(7), "bca"),
            ("-7?", Some(7), "bac"),
            ("8!!", None, "bc"),
            ("?!!", None, "bc"),
            ("?-", None, "ab"),
        ] {
            assert_eq!(chosen(answers).unwrap(), (cluster, addresses.to_owned()), "{answers}");
        }
        for answers in ["87", "8!", "87-", "8?7", "789", "8877", "877--"] {
            assert!(chosen(answers).unwrap_err().to_string().contains("is of cluster 8"), "{answers}");
        }
    }
}
