//! Every planted bug is found, by the checkers that are for it, within a bounded number of seeds. `make hunts`
//! also checks that the finding seed passes without the bug.

use std::collections::BTreeSet;
use std::path::Path;

use sim::check::{self, Config};
use sim::planted::{HUNTS, Hunt, SEEDS};
use store::StoreConfig;

fn hunt(bug: &str) {
    let hunt = Hunt::of(bug).unwrap();
    let seeds = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hunts.txt")).unwrap();
    let first = hunt.seed_in(&seeds).expect("`make hunts` gives a new bug its seed");
    match hunt.run(first..first + SEEDS) {
        Ok(found) if found.seed != first => {
            println!("stale: seed {first} has lost its bug, and seed {} finds it: run `make hunts`", found.seed);
        }
        Ok(found) => println!("{bug} was found by seed {}: {}", found.seed, found.what),
        Err(missed) => panic!("{missed}; `make hunts` looks for other seeds"),
    }
}

/// One test for each bug, so that they run beside each other.
macro_rules! bugs {
    ($($test:ident: $bug:literal, $rule:literal, $profile:ident $(about $topic:ident)? $(with $api:ident)? $(using $feature:ident)? $(by $way:ident)? $(in $scene:ident)?, $what:literal, $finders:expr;)*) => {
        $(#[test]
        fn $test() {
            hunt($bug);
        })*
    };
}

include!("../src/planted/bugs.rs");

/// Adds the texts behind each `call` in the Rust files below a directory.
fn collect(directory: &Path, call: &str, hooks: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            collect(&path, call, hooks);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("planted.rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            hooks.extend(text.split(call).skip(1).map(|rest| rest.split('"').next().unwrap().to_owned()));
        }
    }
}

/// A hook's name is a string, so the compiler does not notice a wrong one.
#[test]
fn every_bug_is_hunted_once() {
    let (components, mut hooks) = (Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")), BTreeSet::new());
    collect(components, "planted!(\"", &mut hooks);
    let listed: BTreeSet<String> = HUNTS.iter().map(|hunt| hunt.bug.to_owned()).collect();
    assert_eq!(listed.len(), HUNTS.len(), "a bug stands twice in the list");
    let unmatched: Vec<_> = hooks.symmetric_difference(&listed).collect();
    assert!(unmatched.is_empty(), "these bugs lack their hook, or their entry in src/planted/bugs.rs: {unmatched:?}");
}

/// The checkers that have no constant `NAME`. `scene` is a scene's own expectation.
const UNNAMED: &[&str] = &[
    "absence",
    "counters",
    "directives",
    "garbage",
    "health",
    "linearizability",
    "liveness",
    "members",
    "recovery",
    "reports",
    "rest",
    "scans",
    "scene",
    "seeds",
    "service",
    "settling",
    "sleep",
    "swings",
    "timestamps",
    "upgrade",
];

/// Each bug of these checkers harms in several ways, and as a rule another checker sees it first.
const IN_A_RACE: &[&str] = &["regions", "scans", "timestamps"];

/// No hunt proves these checkers. All but `recovery` have a hand-made test.
const WITHOUT_A_BUG: &[&str] =
    &["applied", "directives", "election", "health", "leftovers", "proposals", "recovery", "resources"];

/// A hunt that several checkers may end proves none of them for certain. So a checker needs a hunt that no other
/// checker may end.
#[test]
fn every_checker_finds_a_bug() {
    let watching = check::all(&Config { store: StoreConfig::default() });
    let mut checkers: BTreeSet<String> = watching.iter().map(|checker| checker.name().to_owned()).collect();
    checkers.extend(UNNAMED.iter().map(|name| (*name).to_owned()));
    collect(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src")), "const NAME: &str = \"", &mut checkers);

    let finders: Vec<BTreeSet<&str>> =
        HUNTS.iter().map(|hunt| hunt.finders.iter().map(|(checker, _)| *checker).collect()).collect();
    for finder in finders.iter().flatten() {
        assert!(checkers.contains(*finder), "a hunt names the unknown checker {finder}");
    }
    let mut in_a_race = Vec::new();
    let mut without_a_bug = Vec::new();
    for checker in checkers.iter().map(String::as_str) {
        match finders.iter().filter(|finders| finders.contains(checker)).map(BTreeSet::len).min() {
            Some(1) => {}
            Some(_) => in_a_race.push(checker),
            None => without_a_bug.push(checker),
        }
    }
    assert_eq!(in_a_race, IN_A_RACE, "these checkers share all their hunts with others");
    assert_eq!(without_a_bug, WITHOUT_A_BUG, "no hunt names these checkers");
}

#[test]
fn names_are_unique_and_read_back() {
    for hunt in HUNTS {
        assert_eq!(Hunt::of(hunt.bug).unwrap().what, hunt.what);
        assert!(hunt.what.ends_with('.') && !hunt.rule.is_empty(), "{}", hunt.bug);
    }
    assert!(Hunt::of("no-such-bug").is_none());
}
