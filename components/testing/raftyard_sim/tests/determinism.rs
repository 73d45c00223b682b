//! The same seed does the same: twice in one process, in two processes, and in two builds of the same code, this test's
//! own and the binary's.

use std::process::Command;

use sim::{Api, Feature, Profile, Settings, WayIn, run};

const STEPS: u64 = 30_000;

fn settings(seed: u64, profile: Profile) -> Settings {
    let coordinator = WayIn::ALL[(seed as usize + profile as usize) % WayIn::ALL.len()];
    Settings { steps: STEPS, regions: 8, coordinator, ..Settings::new(seed, profile) }
}

/// The trace of a run by the binary.
fn trace_of_binary(settings: &Settings) -> u64 {
    let Settings { seed, profile, api, feature, coordinator, .. } = settings;
    let clients = feature.map_or_else(|| format!("--api={api}"), |feature| format!("--feature={feature}"));
    // Cargo builds examples before tests, in the directory beside theirs.
    let program = std::env::current_exe().unwrap().parent().unwrap().with_file_name("examples").join("raftyard-sim");
    assert!(program.exists(), "{} is missing: `make test` builds it", program.display());
    let output = Command::new(program)
        .args(["--seed", &seed.to_string(), "--profile", profile.name(), "--steps", &settings.steps.to_string()])
        .args(["--stores", &settings.stores.to_string(), "--regions", &settings.regions.to_string()])
        .args([&clients, "--coordinator", &coordinator.to_string()])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    u64::from_str_radix(text.trim().rsplit_once("trace ").unwrap().1, 16).unwrap()
}

fn the_same_thrice(profile: Profile) {
    let runs = [1, 2].map(|seed| {
        let first = run(&settings(seed, profile)).unwrap();
        assert_eq!(run(&settings(seed, profile)).unwrap(), first, "{profile} {seed} in one process");
        assert_eq!(
            trace_of_binary(&settings(seed, profile)),
            first.hash,
            "{profile} {seed} in another build's process"
        );
        first
    });
    assert_ne!(runs[0].hash, runs[1].hash, "{profile}: two seeds, one trace");
    assert!(runs[0].operations + runs[1].operations > 100, "{profile}: almost nothing was done: {runs:?}");
}

#[test]
fn calm() {
    the_same_thrice(Profile::Calm);
}

#[test]
fn network() {
    the_same_thrice(Profile::Network);
}

#[test]
fn crash() {
    the_same_thrice(Profile::Crash);
}

#[test]
fn disk() {
    the_same_thrice(Profile::Disk);
}

#[test]
fn clock() {
    the_same_thrice(Profile::Clock);
}

#[test]
fn everything() {
    the_same_thrice(Profile::Everything);
}

#[test]
fn static_mode() {
    the_same_thrice(Profile::Static);
}

#[test]
fn balance() {
    the_same_thrice(Profile::Balance);
}

#[test]
fn disaster() {
    the_same_thrice(Profile::Disaster);
}

#[test]
fn transactions() {
    for (profile, api) in [(Profile::Everything, Api::Txn), (Profile::Network, Api::Open), (Profile::Static, Api::Txn)]
    {
        let settings = Settings { api, ..settings(1, profile) };
        assert_eq!(trace_of_binary(&settings), run(&settings).unwrap().hash, "{profile} {api}");
    }
}

#[test]
fn watches() {
    let feature = Some(Feature::Watches);
    let settings = Settings { api: Api::Txn, feature, ..settings(1, Profile::Everything) };
    assert_eq!(trace_of_binary(&settings), run(&settings).unwrap().hash);
}
