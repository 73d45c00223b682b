//! A failure as one line, and as a file to read.

use std::path::{Path, PathBuf};
use std::process::Command;

use sim::{Failure, Settings};

use crate::coverage::workload;

/// What a failure means for the exit status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    Failed,
    /// A new checker has ended the run, and may itself be wrong.
    Reported,
}

/// Writes the trace, and gives the line that says what failed and how to see it again.
pub(crate) fn report(failure: &Failure, severity: Severity, traces: Option<&Path>) -> String {
    let Settings { seed, profile, steps, stores, regions, .. } = failure.settings;
    let api = workload(&failure.settings);
    let directory = traces.map_or_else(std::env::temp_dir, PathBuf::from);
    let path = directory.join(format!("raftyard-sim-{profile}-{api}-{seed}.trace"));
    let written = std::fs::create_dir_all(&directory).and_then(|()| std::fs::write(&path, &failure.trace));
    let trace = match written {
        Ok(()) => path.display().to_string(),
        Err(error) => format!("not written to {}: {error}", path.display()),
    };
    let what = failure.what.replace('\n', " ");
    let commit = commit();
    let command = replay_command(&failure.settings);
    let label = match severity {
        Severity::Failed => "FAILED",
        Severity::Reported => "REPORTED",
    };
    format!(
        "{label} seed {seed}, profile {profile}, api {api}, {steps} steps, {stores} stores, {regions} regions, commit {commit}, \
         at {}: {what}; replay: {command}; trace: {trace}",
        failure.at
    )
}

/// The command that repeats a run.
pub(crate) fn replay_command(settings: &Settings) -> String {
    let Settings { seed, profile, api, feature, coordinator, steps, stores, regions, planted, topic, scene, .. } =
        *settings;
    let clients = feature.map_or_else(|| format!("--api {api}"), |feature| format!("--feature {feature}"));
    let shape = format!("{clients} --coordinator {coordinator} --steps {steps} --stores {stores} --regions {regions}");
    let about = topic.map(|topic| format!(" --about {topic}"));
    let about = about.or(scene.map(|scene| format!(" --scene {scene}"))).unwrap_or_default();
    let planted: String = planted.iter().map(|bug| format!(" --planted {bug}")).collect();
    format!("make sim SEED={seed} PROFILE={profile} ARGS='{shape}{about}{planted}'")
}

/// The commit of the working directory, with a mark when there are changes beside it.
fn commit() -> String {
    let described =
        Command::new("git").args(["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"]).output();
    let described = described.ok().filter(|output| output.status.success());
    described.map_or_else(|| "unknown".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
pub(crate) mod tests {
    use sim::Profile;
    use types::Instant;

    use super::*;

    pub(crate) fn failure(seed: u64, what: &str) -> Failure {
        Failure {
            settings: Settings { verbose: true, ..Settings::new(seed, Profile::Disk) },
            what: what.to_owned(),
            at: Instant(1_500_000_000),
            trace: "story".to_owned(),
        }
    }

    #[test]
    fn a_failure_is_one_line_that_replays() {
        let directory = tempfile::tempdir().expect("there is room for temporary files");
        let line = report(&failure(7, "two\nlines"), Severity::Failed, Some(directory.path()));
        assert!(line.starts_with("FAILED seed 7"));
        assert!(!line.contains('\n'));
        assert!(line.contains("SEED=7 PROFILE=disk") && line.contains("two lines") && line.contains("1.500000s"));
        let path = line.rsplit_once("trace: ").expect("it ends with the path").1;
        assert_eq!(std::fs::read_to_string(path).expect("it was written"), "story");
    }
}
