//! Plays many drills, some at a time and each in a process of its own, and sums them up.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use futures::stream::{self, StreamExt};
use overview::problem::Kind;
use tokio::sync::Semaphore;

use super::advice::Act;
use super::drill::Outcome;
use super::plan::Plan;
use super::words::Fault;

/// The test that plays the plan in `DRILL_PLAN`.
const ONE_DRILL: &str = "drills::on_request";

/// That test prints its outcome as JSON behind these words.
pub const OUTCOME: &str = "outcome: ";

/// A heavy drill counts as this many jobs. With less than one core, even its small requests miss their deadlines.
const JOBS_OF_HEAVY_DRILL: usize = 3;

/// Whether a drill takes more than one core: for compactions and scrubs of full disks, or for two large sites.
fn is_heavy(plan: &Plan) -> bool {
    plan.has_fault(Fault::FilledByClients) || plan.east.len() > 1 && plan.west.len() > 1
}

/// Returns whether all drills have passed. Each drill's story goes to a file in `stories`.
pub async fn play(plans: impl Iterator<Item = Plan>, jobs: usize, stories: &Path) -> bool {
    fs::create_dir_all(stories).unwrap();
    let free_jobs = Semaphore::new(jobs);
    let start = async |plan: Plan| {
        let needed = if is_heavy(&plan) { JOBS_OF_HEAVY_DRILL.min(jobs) } else { 1 };
        let _jobs = free_jobs.acquire_many(needed as u32).await.unwrap();
        let story = stories.join(format!("{}.txt", plan.name()));
        tokio::task::spawn_blocking(move || (play_in_child(&plan, &story), plan)).await.unwrap()
    };
    let outcomes: Vec<(Outcome, Plan)> = stream::iter(plans).map(&start).buffer_unordered(jobs).collect().await;
    print_summary(&outcomes);
    println!("the story of each drill is in {}", stories.display());
    outcomes.iter().all(|(outcome, _)| outcome.failure.is_none())
}

fn play_in_child(plan: &Plan, story: &Path) -> Outcome {
    let began = Instant::now();
    let file = fs::File::create(story).unwrap();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args([ONE_DRILL, "--exact", "--ignored", "--nocapture"]).env("DRILL_PLAN", plan.to_string());
    command.stdout(file.try_clone().unwrap()).stderr(file).status().unwrap();
    let told = fs::read_to_string(story)
        .unwrap()
        .lines()
        .find_map(|line| serde_json::from_str(line.strip_prefix(OUTCOME)?).ok());
    let outcome =
        told.unwrap_or(Outcome { failure: Some("the drill has no verdict".to_owned()), ..Outcome::default() });
    println!("{:3} s  {plan}: {}", began.elapsed().as_secs(), verdict(&outcome).as_deref().unwrap_or("ok"));
    outcome
}

fn verdict(outcome: &Outcome) -> Option<String> {
    outcome.failure.as_ref().map(|failure| format!("FAILED {failure}"))
}

fn print_summary(outcomes: &[(Outcome, Plan)]) {
    let mut families: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (outcome, plan) in outcomes {
        if let Some(verdict) = verdict(outcome) {
            families.entry(verdict).or_default().push(plan.name());
        }
    }
    let passed = outcomes.iter().filter(|(outcome, _)| outcome.failure.is_none()).count();
    println!("{passed} of {} drills have passed", outcomes.len());
    families.iter().for_each(|(family, names)| println!("{family}: the plans {}", names.join(", ")));

    let kinds = BTreeSet::from_iter(outcomes.iter().flat_map(|(outcome, _)| &outcome.kinds).map(String::as_str));
    let unreached = Kind::ALL.iter().map(|kind| kind.name()).filter(|kind| !kinds.contains(kind));
    println!("kinds of problems that no drill has reached: {}", Vec::from_iter(unreached).join(", "));
    let acts = BTreeSet::from_iter(outcomes.iter().flat_map(|(outcome, _)| &outcome.acts).map(String::as_str));
    let unused = Act::NAMES.into_iter().filter(|act| !acts.contains(act));
    println!("remedies that no operator has followed: {}", Vec::from_iter(unused).join(", "));
}
