//! What the product tells the operator: the problems of `ctl --json health`, and the last lines of failed servers.
//!
//! The types here are the drills' own. So a change of the JSON fails a drill, as it would fail an operator's script.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use serde_json::Value;

use super::site::Site;

/// With fast clocks each disk seems slow.
const IGNORED: [&str; 2] = ["store-slow", "stores-overloaded"];

/// In a server's last line, the remedies follow these words.
const REMEDIES: &str = " remedies=";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Act {
    Run { args: Vec<String> },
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
    pub const NAMES: [&str; 11] = [
        "run",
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    LostForGood,
    PrimaryLost,
    NotWanted,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Remedy {
    #[serde(flatten)]
    pub act: Act,
    #[serde(rename = "if")]
    pub condition: Option<Condition>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Problem {
    pub kind: String,
    pub text: String,
    pub store_ids: Vec<u64>,
    /// The program of an earlier release names none.
    #[serde(default)]
    pub remedies: Vec<Remedy>,
    /// For the last line of a server: the place of its machine.
    #[serde(skip)]
    pub place: Option<usize>,
}

impl Problem {
    /// The kind of a server's last line.
    pub const EXIT: &str = "exit";

    pub fn is_about_quota(&self) -> bool {
        self.kind.starts_with("quota-")
    }

    /// What stays the same while the problem lasts.
    pub fn identity(&self) -> String {
        let machine = self.place.map(|place| format!(" of machine-{}", place + 1)).unwrap_or_default();
        format!("{}{machine} {:?}", self.kind, self.store_ids)
    }
}

/// The remedies in a server's last line.
pub fn remedies_in(line: &str) -> Option<Vec<Remedy>> {
    let (_, json) = line.rsplit_once(REMEDIES)?;
    Some(serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {line}")))
}

/// All problems, the most severe first. A server's last line comes first, because it names the cause.
pub async fn read(site: &Site) -> Vec<Problem> {
    let exit = |(place, line): (usize, Option<&String>)| {
        let store_ids = Vec::from_iter(site.machines[place].store);
        let (text, remedies) = (line?.clone(), remedies_in(line?)?);
        Some(Problem { kind: Problem::EXIT.to_owned(), text, store_ids, remedies, place: Some(place) })
    };
    let in_use = site.machines.iter().enumerate().filter(|(_, machine)| machine.is_in_use());
    let mut problems =
        Vec::from_iter(in_use.map(|(place, machine)| (place, machine.last_line.as_ref())).filter_map(exit));
    problems.extend(health(site).await.into_iter().filter(|problem| !IGNORED.contains(&problem.kind.as_str())));
    problems
}

async fn health(site: &Site) -> Vec<Problem> {
    let said = site.ctl(&["--json", "health"]).await.unwrap_or_else(|said| said);
    // Standard error may have a line too, before the JSON or within it.
    let json = Vec::from_iter(said.lines().filter(|line| line.starts_with(['{', '}', ' ']))).join("\n");
    let mut answers = serde_json::Deserializer::from_str(&json).into_iter::<Value>().map_while(Result::ok);
    let problems = answers.find_map(|mut answer| answer.get_mut("problems").map(Value::take));
    let problems = problems.unwrap_or_else(|| panic!("health has named no problems: {said}"));
    serde_json::from_value(problems).unwrap_or_else(|error| panic!("{error}: {said}"))
}
