//! A few seeds of every profile.

use sim::{Profile, Settings, run};

fn runs(profile: Profile) {
    for seed in 0..4 {
        let settings = Settings { regions: 6, steps: 10_000, ..Settings::new(seed, profile) };
        if let Err(failure) = run(&settings) {
            let tail: Vec<&str> = failure.trace.lines().rev().take(40).collect();
            let tail: Vec<&str> = tail.into_iter().rev().collect();
            panic!("{}\nseed {seed} {profile}: {}", tail.join("\n"), failure.what);
        }
    }
}

/// Small disks fill up by what clients write, and no store fails for it.
#[test]
fn disks_that_fill_up() {
    let refused = (0..30).find(|seed| {
        let settings = Settings { regions: 6, steps: 20_000, ..Settings::new(*seed, Profile::Calm) };
        run(&settings).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what)).full_disks > 0
    });
    assert!(refused.is_some(), "no disk has become full");
}

#[test]
fn calm_seas() {
    runs(Profile::Calm);
}

#[test]
fn networks_that_fail() {
    runs(Profile::Network);
}

#[test]
fn crashes() {
    runs(Profile::Crash);
}

#[test]
fn disks_that_fail() {
    runs(Profile::Disk);
}

#[test]
fn clocks_that_go_wrong() {
    runs(Profile::Clock);
}

#[test]
fn everything_at_once() {
    runs(Profile::Everything);
}

#[test]
fn many_regions_that_sleep() {
    runs(Profile::Idle);
}

#[test]
fn members_without_a_coordinator() {
    runs(Profile::Static);
}
