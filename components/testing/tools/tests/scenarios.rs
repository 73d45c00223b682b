//! Checks `tests/scenarios.md`: every test, transcript and checker that the page names exists, and no scenario is
//! listed twice.
//!
//! The checks are functions of the page and the files, so the tests at the end can also show that the checks fail.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use tools::{directory_of, root};

/// The text of every source file of the workspace and every transcript, by its path from the root.
type Files = BTreeMap<PathBuf, String>;

fn gather(directory: &Path, files: &mut Files) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            gather(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs" || extension == "txt") {
            let name = path.strip_prefix(root()).unwrap().to_owned();
            files.insert(name, std::fs::read_to_string(&path).unwrap());
        }
    }
}

fn files() -> Files {
    let mut files = Files::new();
    gather(&root().join("components"), &mut files);
    gather(&root().join("tests"), &mut files);
    files
}

/// The parts of a text between backticks.
fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Both cells of each row in the page's tables of scenarios.
fn rows(page: &str) -> impl Iterator<Item = (&str, &str)> {
    // The first table explains the names.
    let tables = page.split_once("| scenario |").map_or("", |(_, tables)| tables);
    let cells = tables.lines().filter_map(|line| line.strip_prefix("| ")?.strip_suffix(" |")?.split_once(" | "));
    cells.filter(|(scenario, _)| *scenario != "scenario")
}

/// `a_{b,c}` is `a_b` and `a_c`.
fn expand(scenario: &str) -> Vec<String> {
    let Some((before, rest)) = scenario.split_once('{') else { return vec![scenario.to_owned()] };
    let (choices, after) = rest.split_once('}').expect("a brace is closed");
    choices.split(',').flat_map(|choice| expand(&format!("{before}{choice}{after}"))).collect()
}

/// Whether a crate's file has this name. The tests of a module also have the module's name.
fn is_called(path: &Path, krate: &str, name: &str) -> bool {
    let stem = path.file_stem().is_some_and(|stem| stem == name);
    let module = path.file_stem().is_some_and(|stem| stem == "tests" || stem == "mod")
        && path.parent().and_then(Path::file_name).is_some_and(|parent| parent == name);
    let home = if krate == "raftyard" { Some(Path::new("tests").to_owned()) } else { directory_of(krate) };
    let Some(home) = home else { return false };
    path.starts_with(home) && (stem || module)
}

/// Whether a file has a test of this name: one of the attributes above the function must say so.
fn has_test(text: &str, name: &str) -> bool {
    // Each line of this macro becomes a test.
    if text.split_once("\nbugs! {").is_some_and(|(_, bugs)| bugs.contains(&format!("\n    {name}: "))) {
        return true;
    }
    let Some((before, _)) = text.split_once(&format!("fn {name}()")) else { return false };
    let above = before.trim_end().trim_end_matches("async").trim_end().lines().rev().map(str::trim);
    let mut attributes = above.take_while(|line| line.starts_with("#[") || line.starts_with("//"));
    attributes.any(|line| line == "#[test]" || line.starts_with("#[tokio::test"))
}

/// Whether a test, transcript or checker exists. A name without a slash is none of these.
fn exists(name: &str, files: &Files) -> bool {
    let Some((krate, rest)) = name.split_once('/') else { return true };
    if let Some((file, test)) = rest.split_once("::") {
        return files.iter().any(|(path, text)| is_called(path, krate, file) && has_test(text, test));
    }
    let path = if rest.ends_with(".txt") { format!("tests/transcripts/{rest}") } else { format!("src/{rest}.rs") };
    directory_of(krate).is_some_and(|directory| files.contains_key(&directory.join(path)))
}

fn faults(page: &str, files: &Files) -> Vec<String> {
    let missing = rows(page).flat_map(|(_, cover)| quoted(cover)).filter(|name| !exists(name, files));
    let mut faults: Vec<String> = missing.map(|name| format!("{name} does not exist")).collect();
    let mut seen = BTreeSet::new();
    for (scenarios, cover) in rows(page) {
        let mut names: Vec<String> = quoted(scenarios).flat_map(expand).collect();
        if names.is_empty() && scenarios.ends_with('.') {
            // A scenario without a test in TiKV is a sentence.
            names.push(scenarios.to_owned());
        }
        if names.is_empty() || cover.trim().is_empty() {
            faults.push(format!("a line says nothing: {names:?} {cover}"));
        }
        for name in names {
            let is_new = seen.insert(name.clone());
            if !is_new {
                faults.push(format!("{name} is listed twice"));
            }
        }
    }
    faults
}

#[test]
fn every_scenario_is_covered_by_what_exists() {
    let page = std::fs::read_to_string(root().join("tests/scenarios.md")).unwrap();
    let faults = faults(&page, &files());
    assert!(faults.is_empty(), "tests/scenarios.md:\n{}", faults.join("\n"));
    let scenarios = rows(&page).flat_map(|(scenarios, _)| quoted(scenarios)).flat_map(expand).count();
    assert!(scenarios > 150, "{scenarios} scenarios: is the page read as it is written?");
}

#[test]
fn scenarios_with_braces_are_several() {
    assert_eq!(expand("split_{left,right}_{a,b}"), ["split_left_a", "split_left_b", "split_right_a", "split_right_b"]);
}

#[test]
fn what_is_missing_or_said_twice_is_noticed() {
    let text = "/// Why.\n#[test]\nfn a_test() {}\n\n#[test]\n#[should_panic]\nfn another() {}\n\n\
                #[tokio::test]\nasync fn a_third() {}\n\nfn no_test() {}\n";
    let files: Files = [
        ("components/machines/region/tests/live.rs", text),
        ("components/machines/apply/src/admin/tests.rs", text),
        ("components/machines/region/tests/transcripts/split.txt", ""),
        ("components/testing/sim/src/check/scans.rs", ""),
        ("tests/restarts.rs", text),
    ]
    .map(|(path, text)| (PathBuf::from(path), text.to_owned()))
    .into();
    let check = |rows: &str| faults(&format!("| scenario | covered by |\n|---|---|\n{rows}"), &files);
    let sound = "| `a`, `b_{c,d}` | `region/live::a_test`, `region/live::a_third`, `apply/admin::another`, `region/split.txt`, `D6` |\n\
                 | `e` | `sim/check/scans`, `raftyard/restarts::a_test` |\n\
                 | A store dies. | `region/live::a_test` |\n";
    assert_eq!(check(sound), [""; 0]);
    for wrong in [
        "| `a` | `region/live::no_test` |",
        "| `a` | `region/live::a_tes` |",
        "| `a` | `region/gone::a_test` |",
        "| `a` | `types/live::a_test` |",
        "| `a` | `region/split2.txt` |",
        "| `a` | `sim/check/split` |",
        "| `a` | `raftyard/live::a_test` |",
        "| `a_{b,b}` | Reason. |",
        "| nothing | Reason. |",
    ] {
        assert_eq!(check(wrong).len(), 1, "{wrong}");
    }
}
