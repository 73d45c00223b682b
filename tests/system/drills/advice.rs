//! What the product tells the operator: the problems of `ctl --json health`, and the last lines of failed processes.
//!
//! The types here are the drills' own. So a change of the JSON fails a drill, as it would fail an operator's script.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::join_all;
use overview::problem::Kind;
use serde::Deserialize;
use serde_json::Value;

use super::site::Site;
use super::words::Side;
use super::world::World;

/// With fast clocks each disk seems slow.
const IGNORED: [&str; 2] = ["store-slow", "stores-overloaded"];

/// In the last line of a process, the remedies follow these words.
const REMEDIES: &str = " remedies=";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Act {
    Run { args: Vec<String> },
    RunAt { cluster: u64, args: Vec<String> },
    StartReplicator,
    RepairSiteLink,
    Start { store: Option<u64> },
    Stop { store: Option<u64> },
    ReplaceDisk { store: Option<u64> },
    RestoreFiles { path: PathBuf },
    FreeSpace { store: Option<u64> },
    RepairLink { stores: Vec<u64> },
    AddServer { labels: BTreeMap<String, String> },
    DeleteKeys { prefix: String, etcd: Option<bool> },
    Wait { r#for: String, left: u64, within_seconds: u64 },
    Inspect { page: String },
}

impl Act {
    pub const NAMES: [&str; 14] = [
        "run",
        "run-at",
        "start-replicator",
        "repair-site-link",
        "start",
        "stop",
        "replace-disk",
        "restore-files",
        "free-space",
        "repair-link",
        "add-server",
        "delete-keys",
        "wait",
        "inspect",
    ];

    pub fn name(&self) -> &'static str {
        match self {
            Self::Run { .. } => "run",
            Self::RunAt { .. } => "run-at",
            Self::StartReplicator => "start-replicator",
            Self::RepairSiteLink => "repair-site-link",
            Self::Start { .. } => "start",
            Self::Stop { .. } => "stop",
            Self::ReplaceDisk { .. } => "replace-disk",
            Self::RestoreFiles { .. } => "restore-files",
            Self::FreeSpace { .. } => "free-space",
            Self::RepairLink { .. } => "repair-link",
            Self::AddServer { .. } => "add-server",
            Self::DeleteKeys { .. } => "delete-keys",
            Self::Wait { .. } => "wait",
            Self::Inspect { .. } => "inspect",
        }
    }

    /// The arguments of `ctl`. An act that is no command has none.
    pub fn words(&self) -> Vec<&str> {
        let (Self::Run { args } | Self::RunAt { args, .. }) = self else { return Vec::new() };
        args.iter().map(String::as_str).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    LostForGood,
    PrimaryLost,
    NotWanted,
    NoTakeover,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Remedy {
    #[serde(flatten)]
    pub act: Act,
    #[serde(rename = "if")]
    pub condition: Option<Condition>,
}

/// Who tells of a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Health,
    /// The last line of the server at this place.
    Server(usize),
    /// The last line of the service with this name.
    Service(String),
}

#[derive(Clone, Debug)]
pub struct Problem {
    pub side: Side,
    pub source: Source,
    pub kind: String,
    pub text: String,
    pub store_ids: Vec<u64>,
    pub remedies: Vec<Remedy>,
}

/// A problem in the JSON of health.
#[derive(Deserialize)]
struct Entry {
    kind: String,
    text: String,
    store_ids: Vec<u64>,
    /// The program of an earlier release names none.
    #[serde(default)]
    remedies: Vec<Remedy>,
}

impl Problem {
    /// The problem in the last line of a process, if that line has remedies.
    fn of_exit(side: Side, source: Source, store: Option<u64>, line: &str) -> Option<Self> {
        let (kind, text, store_ids) = ("exit".to_owned(), line.to_owned(), Vec::from_iter(store));
        Some(Self { side, source, kind, text, store_ids, remedies: remedies_in(line)? })
    }

    pub fn is_about_quota(&self) -> bool {
        self.kind.starts_with("quota-")
    }

    /// For the last line of a server: the place of its machine.
    pub fn place(&self) -> Option<usize> {
        if let Source::Server(place) = self.source { Some(place) } else { None }
    }

    /// What stays the same while the problem lasts.
    pub fn identity(&self) -> String {
        let source = match &self.source {
            Source::Health => format!("in the {}", self.side.word()),
            Source::Server(place) => format!("of {}-{}", self.side.word(), place + 1),
            Source::Service(name) => format!("of {name}"),
        };
        format!("{} {source} {:?}", self.kind, self.store_ids)
    }
}

/// The remedies in the last line of a process.
pub fn remedies_in(line: &str) -> Option<Vec<Remedy>> {
    let (_, json) = line.rsplit_once(REMEDIES)?;
    Some(serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {line}")))
}

/// The JSON in the output of a command.
pub fn answer_in(said: &str) -> Value {
    // Standard error may have lines too, before the JSON or within it.
    let json = Vec::from_iter(said.lines().filter(|line| line.starts_with(['{', '}', ' ']))).join("\n");
    serde_json::Deserializer::from_str(&json).into_iter().map_while(Result::ok).next().unwrap_or_default()
}

/// The problems of all sites, the most severe first. Last lines come first, because they name the cause.
pub async fn read(world: &World) -> Vec<Problem> {
    let mut problems = Vec::from_iter(world.present().flat_map(exits));
    let healths = join_all(world.present().map(async |site| (site.side, health(site).await))).await;
    let mut entries =
        Vec::from_iter(healths.into_iter().flat_map(|(side, all)| all.into_iter().map(move |it| (side, it))));
    entries.retain(|(_, entry)| !IGNORED.contains(&entry.kind.as_str()));
    entries.sort_by_key(|(side, entry)| (rank(&entry.kind), *side != world.primary));
    for (side, Entry { kind, text, store_ids, remedies }) in entries {
        problems.push(Problem { side, source: Source::Health, kind, text, store_ids, remedies });
    }
    problems
}

/// Health lists the problems of one site in the order of their kinds. The same order merges those of two sites.
fn rank(kind: &str) -> usize {
    Kind::ALL.iter().position(|known| known.name() == kind).unwrap_or(usize::MAX)
}

fn exits(site: &Site) -> impl Iterator<Item = Problem> {
    let in_use = site.machines.iter().enumerate().filter(|(_, machine)| machine.is_in_use());
    let of_servers = in_use.filter_map(|(place, machine)| {
        Problem::of_exit(site.side, Source::Server(place), machine.store, machine.last_line.as_ref()?)
    });
    let of_services = site.services.iter().filter_map(|service| {
        Problem::of_exit(site.side, Source::Service(service.name.clone()), None, service.last_line.as_ref()?)
    });
    of_servers.chain(of_services)
}

async fn health(site: &Site) -> Vec<Entry> {
    let said = site.ctl(&["--json", "health"]).await.unwrap_or_else(|said| said);
    serde_json::from_value(answer_in(&said)["problems"].take()).unwrap_or_else(|error| panic!("{error}: {said}"))
}
