//! Every planted bug is found, by the checkers that are for it, within a bounded number of seeds; and the finding seed passes
//! without it.

use std::collections::BTreeSet;
use std::path::Path;

use sim::planted::{HUNTS, Hunt, SEEDS};
use sim::scenes::SCENES;

fn hunt(bug: &str) {
    let hunt = Hunt::of(bug).unwrap();
    let seeds = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/hunts.txt")).unwrap();
    let first = hunt.seed_in(&seeds).expect("`make hunts` gives a new bug its seed");
    match hunt.run(first..first + SEEDS) {
        Ok(found) => println!("{bug} was found by seed {}: {}", found.seed, found.what),
        Err(missed) => panic!("{missed}; `make hunts` looks for other seeds"),
    }
}

/// One test for each bug, so that they run beside each other.
macro_rules! bugs {
    ($($test:ident: $bug:literal, $rule:literal, $profile:ident $(about $topic:ident)? $(with $api:ident)? $(by $way:ident)? $(in $scene:ident)?, $what:literal, $finders:expr;)*) => {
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
    let mut listed: BTreeSet<String> = HUNTS.iter().map(|hunt| hunt.bug.to_owned()).collect();
    assert_eq!(listed.len(), HUNTS.len(), "a bug stands twice in the list");
    collect(&components.join("drivers"), "assert_found(\"", &mut listed);
    let unmatched: Vec<_> = hooks.symmetric_difference(&listed).collect();
    assert!(unmatched.is_empty(), "these bugs lack their hook, or their entry in src/planted/bugs.rs: {unmatched:?}");
}

/// The hunt plays its scene without the bug too, so no scene needs a test of its own.
#[test]
fn every_scene_has_a_hunt() {
    let hunted: BTreeSet<&str> = HUNTS.iter().filter_map(|hunt| hunt.scene).collect();
    assert_eq!(hunted, SCENES.iter().map(|scene| scene.name).collect());
}

#[test]
fn names_are_unique_and_read_back() {
    for hunt in HUNTS {
        assert_eq!(Hunt::of(hunt.bug).unwrap().what, hunt.what);
        assert!(hunt.what.ends_with('.') && !hunt.rule.is_empty(), "{}", hunt.bug);
    }
    assert!(Hunt::of("no-such-bug").is_none());
}
