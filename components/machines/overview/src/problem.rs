//! The problems of a cluster, in plain sentences and with their remedies.

#![allow(missing_docs, reason = "fields are named as in the JSON that is made of them")]

mod balance;
mod clients;
mod collection;
mod coordinator;
mod copies;
mod damage;
mod expiry;
mod growth;
mod isolation;
mod kind;
mod outage;
mod quotas;
mod regions;
mod repairs;
mod rights;
mod silence;
mod standby;
mod steps;
mod stores;
#[cfg(test)]
mod tests;
mod timestamps;
mod watches;

use std::collections::BTreeSet;

use serde::Serialize;
use types::remedy::Advice;
use types::{Remedy, StoreId};

pub use kind::Kind;
pub use outage::Outage;

use crate::poll::Poll;
use crate::summary::RegionSummary;
use crate::upgrade::Upgrade;

/// Most ids that a sentence names.
const NAMED: usize = 10;

/// Most ids that a problem lists.
const LISTED: usize = 100;

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Problem {
    pub kind: Kind,
    /// See [`Kind::is_critical`]. Other problems are warnings.
    #[serde(rename = "grave")]
    pub is_critical: bool,
    /// The finding, followed by the remedies in words.
    pub text: String,
    /// Sentences that name the stores and regions.
    #[serde(skip)]
    pub finding: String,
    /// The best one first. Never empty.
    pub remedies: Vec<Remedy>,
    pub store_ids: Vec<u64>,
    /// At most 100 of its regions.
    pub region_ids: Vec<u64>,
}

impl Problem {
    /// A problem without a step gets the page of its kind as its remedy.
    fn new(kind: Kind, finding: String, steps: impl IntoIterator<Item = Remedy>) -> Self {
        let finding = kind.hint().iter().fold(finding, |finding, hint| format!("{finding} {hint}"));
        let mut remedies = Vec::from_iter(steps);
        if remedies.is_empty() {
            remedies.push(Remedy::inspect(kind.page()));
        }
        let text = format!("{finding} {}", Advice(&remedies));
        let is_critical = kind.is_critical();
        Self { kind, is_critical, text, finding, remedies, store_ids: Vec::new(), region_ids: Vec::new() }
    }

    fn of_store(kind: Kind, store: StoreId, finding: String, steps: impl IntoIterator<Item = Remedy>) -> Self {
        Self { store_ids: vec![store.0], ..Self::new(kind, finding, steps) }
    }

    fn of_stores(self, stores: &BTreeSet<u64>) -> Self {
        Self { store_ids: stores.iter().copied().collect(), ..self }
    }

    fn of_regions(self, regions: &BTreeSet<u64>) -> Self {
        Self { region_ids: regions.iter().copied().take(LISTED).collect(), ..self }
    }
}

/// Everything that is wrong at a time of day, the most severe first.
pub(crate) fn find(poll: &Poll, summary: &RegionSummary, unix_ms: u64) -> Vec<Problem> {
    let mut problems = regions::find(poll, summary);
    problems.extend(stores::find(poll, unix_ms));
    problems.extend(silence::find(poll, summary));
    problems.extend(damage::find(poll));
    problems.extend(repairs::find(poll));
    problems.extend(balance::find(poll));
    problems.extend(collection::find(poll, summary, unix_ms));
    problems.extend(coordinator::find(poll));
    problems.extend(clients::find(poll));
    problems.extend(isolation::find(poll, summary));
    problems.extend(growth::find(poll));
    problems.extend(timestamps::find(poll));
    problems.extend(watches::find(poll));
    problems.extend(standby::find(poll));
    problems.extend(expiry::find(poll));
    problems.extend(rights::find(poll));
    for (what, cause) in &poll.unanswered {
        let text = format!("The coordinator did not report {what}: {cause}. Ask again, and then read its log.");
        problems.push(Problem::new(Kind::NotChecked, text, []));
    }
    let checked = poll.regions.len();
    let all = poll.region_count;
    if checked < all {
        let text = format!(
            "Only the first {checked} of {all} regions were examined. Let regions be larger: raftstore.region-split-size."
        );
        problems.push(Problem::new(Kind::NotChecked, text, []));
    }
    problems.sort();
    // A wait often ends only when another problem of its kind is mended.
    problems.sort_by_key(|problem| (problem.kind, problem.remedies[0].is_passive()));
    problems
}

/// Sentences about states that are healthy, and must not be forgotten.
pub(crate) fn notices(poll: &Poll) -> Vec<String> {
    standby::notices(poll)
        .into_iter()
        .chain(balance::notices(&poll.balance))
        .chain(damage::notices(poll))
        .chain(collection::notice(poll))
        .chain(timestamps::notice(poll))
        .chain(watches::notice(poll))
        .chain(watches::lag(poll))
        .chain(expiry::notice(poll))
        .chain(rights::notice(poll))
        .chain(poll.upgrade.as_ref().and_then(Upgrade::reminder))
        .collect()
}

/// Such as "1 region" and "2 regions".
fn count(number: u64, word: &str) -> String {
    format!("{number} {word}{}", if number == 1 { "" } else { "s" })
}

/// Such as "90 seconds" and "3 hours".
fn time(seconds: u64) -> String {
    match seconds {
        0..120 => count(seconds, "second"),
        120..7200 => count(seconds / 60, "minute"),
        _ => count(seconds / 3600, "hour"),
    }
}

/// The word that agrees with so many ids.
fn agree(ids: &BTreeSet<u64>, one: &'static str, many: &'static str) -> &'static str {
    if ids.len() == 1 { one } else { many }
}

/// Such as "regions 7, 9 and 12".
fn name(word: &str, ids: &BTreeSet<u64>) -> String {
    let mut parts: Vec<String> = ids.iter().take(NAMED).map(u64::to_string).collect();
    if ids.len() > NAMED {
        parts.push(format!("{} more", ids.len() - NAMED));
    }
    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() { format!("{word} {last}") } else { format!("{word}s {} and {last}", parts.join(", ")) }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}
