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

use crate::http::{Method, request};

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
    /// Without those of other clusters. Those that have not answered come last.
    pub(crate) addresses: Vec<String>,
}

/// What each seed has answered.
type Heard<'a> = BTreeMap<&'a str, Option<u64>>;

/// Asks all seeds for their cluster.
pub(crate) async fn choose(seeds: &[String], security: &Security) -> Result<Chosen, MixedSeeds> {
    let mut distinct = BTreeSet::new();
    let asked = seeds.iter().filter(|seed| distinct.insert(host_and_port(seed)));
    let ask = async |seed| (seed, cluster_at(seed, security).await);
    let mut asked: FuturesUnordered<_> = asked.map(|seed| ask(seed.as_str())).collect();
    let count = asked.len();
    let mut heard = Heard::new();
    let mut deadline = Instant::now() + FIRST_WAIT;
    while count > 1
        && majority(&heard, count).is_none()
        && let Ok(Some((seed, cluster))) = timeout_at(deadline, asked.next()).await
    {
        if cluster.is_some() && heard.values().all(Option::is_none) {
            deadline = Instant::now() + LATER_WAIT;
        }
        heard.insert(seed, cluster);
    }
    decide(seeds, &heard, count)
}

fn decide(seeds: &[String], heard: &Heard<'_>, count: usize) -> Result<Chosen, MixedSeeds> {
    let named: BTreeSet<u64> = heard.values().flatten().copied().collect();
    let cluster = majority(heard, count).or(named.first().copied().filter(|_| named.len() == 1));
    if cluster.is_none() && !named.is_empty() {
        let told = heard.iter().filter_map(|(seed, cluster)| Some(format!("{seed} is of cluster {}", (*cluster)?)));
        return Err(MixedSeeds(told.collect::<Vec<_>>().join(", ")));
    }
    let is_foreign = |seed: &str| matches!(heard.get(seed), Some(named @ Some(_)) if *named != cluster);
    let mut addresses: Vec<String> = seeds.iter().filter(|seed| !is_foreign(seed)).cloned().collect();
    addresses.sort_by_key(|seed| cluster.is_some() && !heard.contains_key(seed.as_str()));
    Ok(Chosen { cluster, addresses })
}

fn majority(heard: &Heard<'_>, count: usize) -> Option<u64> {
    let named = || heard.values().flatten();
    named().find(|cluster| named().filter(|other| other == cluster).count() > count / 2).copied()
}

/// Over HTTP, because a server tells its cluster there also while the coordinator has no leader.
async fn cluster_at(seed: &str, security: &Security) -> Option<u64> {
    let get = async |path| {
        let answer = request(seed, Method::Get, path, None, FIRST_WAIT + LATER_WAIT, security).await.ok()?;
        Some(serde_json::from_slice::<Value>(&answer.body).unwrap_or_default())
    };
    let view = get("/raftyard/coordinator").await?;
    match view["mode"].as_str() {
        Some("hosted") => view["cluster_id"].as_u64(),
        Some("empty") => None,
        _ => get("/pd/api/v1/cluster").await?["id"].as_u64(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A digit is a seed's cluster, `-` a seed without one, and `?` a silent seed. Gives the cluster and the seeds.
    fn chosen(answers: &str) -> Result<(Option<u64>, String), MixedSeeds> {
        let seeds: Vec<String> = ('a'..).take(answers.len()).map(String::from).collect();
        let answered = seeds.iter().zip(answers.chars()).filter(|(_, answer)| *answer != '?');
        let heard = answered.map(|(seed, answer)| (seed.as_str(), answer.to_digit(10).map(u64::from))).collect();
        decide(&seeds, &heard, seeds.len()).map(|chosen| (chosen.cluster, chosen.addresses.concat()))
    }

    #[test]
    fn only_a_majority_of_all_seeds_outvotes_another_cluster() {
        for (answers, cluster, addresses) in [
            ("877", Some(7), "bc"),
            ("778", Some(7), "ab"),
            ("?77", Some(7), "bca"),
            ("-7?", Some(7), "abc"),
            ("?-", None, "ab"),
        ] {
            assert_eq!(chosen(answers).unwrap(), (cluster, addresses.to_owned()), "{answers}");
        }
        for answers in ["87", "87-", "8?7", "789", "8877", "877--"] {
            assert!(chosen(answers).unwrap_err().to_string().contains("is of cluster 8"), "{answers}");
        }
    }
}
