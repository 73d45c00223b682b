//! Remedies in words.

use std::fmt;

use super::{Condition, Remedy};
use crate::units::Size;
use crate::{ClusterRole, StoreId};

/// The sentences of a list of remedies, such as "Start stores 2 and 3, or add a store."
#[derive(Clone, Copy, Debug)]
pub struct Advice<'a>(pub &'a [Remedy]);

impl<'a> Advice<'a> {
    /// The sentences, each with its remedies. A step with a condition has a sentence of its own, and so has a page.
    pub fn sentences(self) -> impl Iterator<Item = (String, &'a [Remedy])> {
        let is_plain = |remedy: &Remedy| remedy.condition().is_none() && !matches!(remedy, Remedy::Inspect { .. });
        self.0.chunk_by(move |one, next| is_plain(one) && is_plain(next)).map(|remedies| {
            let clauses = Vec::from_iter(remedies.chunk_by(are_alike).map(clause)).join(", or ");
            let mut letters = clauses.chars();
            (format!("{}{}.", letters.next().unwrap_or_default().to_ascii_uppercase(), letters.as_str()), remedies)
        })
    }

    /// Words about a problem, followed by the advice. Neither the words nor the result end with a full stop.
    pub fn after(self, finding: &str) -> String {
        let advice = self.to_string();
        advice.strip_suffix('.').map_or_else(|| finding.to_owned(), |advice| format!("{finding}. {advice}"))
    }
}

impl fmt::Display for Advice<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.sentences().map(|(sentence, _)| sentence)).join(" "))
    }
}

/// A clause in small letters, such as "start store 3".
impl fmt::Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(condition) = self.condition() {
            write!(f, "if {}, ", premise(self, condition))?;
        }
        match self {
            Self::Run { .. } | Self::RunIrreversible { .. } => write!(f, "run `{}`", command(self)),
            Self::RunAt { cluster, .. } => write!(f, "run `{}` at cluster {}", command(self), cluster.0),
            Self::StartReplicator => f.write_str("start `raftyard ctl standby replicate` for the standby"),
            Self::RepairSiteLink => f.write_str("repair the network between the replicator and the primary"),
            Self::Start { store } => write!(f, "start {}", one(*store)),
            Self::Stop { store } => write!(f, "stop {} and keep its data", one(*store)),
            Self::ReplaceDisk { store, .. } => {
                let server = store.map_or_else(|| one(None), |store| format!("the server of store {store}"));
                write!(f, "start {server} with an empty data directory, and keep the old one aside")
            }
            Self::RestoreFiles { path } => write!(f, "bring back {path}"),
            Self::FreeSpace { store, bytes } => write!(f, "free {} on the disk of {}", Size(*bytes), one(*store)),
            Self::RepairLink { stores } => {
                write!(f, "repair the network {} {}", if stores.len() == 1 { "of" } else { "between" }, many(stores))
            }
            Self::AddServer { labels, new_label } => {
                let pairs = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",");
                let given = (!labels.is_empty()).then(|| format!("`--labels {}`", quoted(&pairs)));
                let new = new_label.as_ref().map(|key| format!("a new value of the label {key:?}"));
                let needs = Vec::from_iter(given.into_iter().chain(new)).join(" and ");
                if needs.is_empty() { f.write_str("add a store") } else { write!(f, "add a store with {needs}") }
            }
            Self::DeleteKeys { prefix, is_etcd } => {
                let port = if *is_etcd { " at the etcd port" } else { "" };
                if prefix.is_empty() {
                    write!(f, "delete them{port}")
                } else {
                    write!(f, "delete those with the prefix {prefix:?}{port}")
                }
            }
            Self::Wait { what, left: ..=1, .. } => write!(f, "wait for {what}"),
            Self::Wait { what, left, .. } => write!(f, "wait for {what} ({left} are left)"),
            Self::Inspect { page } => write!(f, "see {page}"),
        }?;
        f.write_str(if self.is_irreversible() { " (this cannot be undone)" } else { "" })
    }
}

/// Whether one clause can name the stores of two remedies.
fn are_alike(one: &Remedy, other: &Remedy) -> bool {
    std::mem::discriminant(one) == std::mem::discriminant(other) && only_store(one).and(only_store(other)).is_some()
}

fn only_store(remedy: &Remedy) -> Option<StoreId> {
    match remedy {
        Remedy::Start { store } => *store,
        Remedy::RepairLink { stores } if stores.len() == 1 => Some(stores[0]),
        _ => None,
    }
}

/// One clause for remedies that are alike.
fn clause(remedies: &[Remedy]) -> String {
    let stores = many(&Vec::from_iter(remedies.iter().filter_map(only_store)));
    match remedies {
        [remedy] => remedy.to_string(),
        [Remedy::Start { .. }, ..] => format!("start {stores}"),
        _ => format!("repair the network of {stores}"),
    }
}

/// The arguments of `raftyard ctl`, or none for a step that is no command.
fn arguments(remedy: &Remedy) -> &[String] {
    match remedy {
        Remedy::Run { args, .. } | Remedy::RunIrreversible { args, .. } => args,
        Remedy::RunAt { step, .. } => arguments(step),
        _ => &[],
    }
}

fn command(remedy: &Remedy) -> String {
    format!("raftyard ctl {}", Vec::from_iter(arguments(remedy).iter().map(|arg| quoted(arg))).join(" "))
}

/// A condition as a statement about the thing that the step gives up.
fn premise(remedy: &Remedy, condition: Condition) -> String {
    let thing = match Vec::from_iter(arguments(remedy).iter().map(String::as_str))[..] {
        ["store", "rebuild", store] => format!("the data of store {store} are"),
        ["store", _, store, ..] => format!("store {store} is"),
        ["recover", "--failed", stores, ..] if stores.contains(',') => "the failed stores are".to_owned(),
        ["recover", "--failed", store, ..] => format!("store {store} is"),
        ["hold", _, ClusterRole::FALLBACK_HOLD] => "the way back to the last consistent state is".to_owned(),
        ["hold", ..] => "the hold's owner is".to_owned(),
        ["upgrade", ..] => "a way back to the earlier release is".to_owned(),
        ["standby", "create", ..] => "the standby's present data are".to_owned(),
        ["standby", "fence"] => "the primary's present data are".to_owned(),
        ["standby", "failover", ..] => "the other site is".to_owned(),
        ["auth", "disable"] => "the standby's access control is".to_owned(),
        [] if matches!(remedy, Remedy::DeleteKeys { .. }) => "some keys are".to_owned(),
        [] => "its data are".to_owned(),
        _ => "it is".to_owned(),
    };
    match condition {
        Condition::LostForGood => format!("{thing} lost for good"),
        Condition::NotWanted => format!("{thing} no longer needed"),
        Condition::NoTakeover => "no other standby has taken over".to_owned(),
        Condition::PrimaryLost => "no other cluster is the primary".to_owned(),
    }
}

fn one(store: Option<StoreId>) -> String {
    store.map_or_else(|| "the server".to_owned(), |store| format!("store {store}"))
}

/// Such as "stores 1, 2 and 3".
fn many(stores: &[StoreId]) -> String {
    match stores {
        [] => "the stores".to_owned(),
        [store] => one(Some(*store)),
        [first @ .., last] => {
            format!("stores {} and {last}", Vec::from_iter(first.iter().map(StoreId::to_string)).join(", "))
        }
    }
}

/// An argument as a shell takes it. Users choose the names of holds, and people paste these commands.
fn quoted(arg: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./,:=".contains(letter);
    if !arg.is_empty() && arg.chars().all(is_plain) {
        arg.to_owned()
    } else {
        format!("'{}'", arg.replace('\'', r"'\''"))
    }
}
