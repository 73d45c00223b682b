//! The rules by which CI compares counts of instructions with their committed figures.

#[path = "../../../../benches/targets/instructions/figures.rs"]
mod figures;

use std::env::consts::ARCH;

use figures::Committed;

fn build(compiler: &str) -> String {
    format!("{ARCH}, {compiler}")
}

/// The file after a count was recorded.
fn record(text: &str, count: u64, reason: &str) -> String {
    Committed::parse(text).renewed(&build("old"), &[("get", count)], reason).text()
}

fn passes(text: &str, build: &str, count: u64) -> bool {
    Committed::parse(text).faults(build, &[("get", count)]).is_empty()
}

#[test]
fn a_count_stays_within_five_percent_of_its_figure() {
    let text = record("", 1000, "the first figure");
    assert_eq!([949, 951, 1049, 1051].map(|count| passes(&text, &build("old"), count)), [false, true, true, false]);
    assert!(!passes("", &build("old"), 1000));
}

#[test]
fn a_figure_rises_only_with_a_reason() {
    let text = record("", 1000, "the first figure");
    assert_eq!(record(&text, 1040, ""), text);
    assert_eq!(record(&text, 1005, "noise needs no reason"), text);
    let raised = record(&text, 1200, "a checksum for each value");
    assert!(passes(&raised, &build("old"), 1200) && raised.ends_with(" a checksum for each value\n"));
    assert!(passes(&record(&raised, 800, ""), &build("old"), 800));
}

#[test]
fn an_edit_by_hand_gives_no_figure() {
    let text = record("", 1000, "the first figure");
    let edited = text.replace(" 1000 ", " 1200 ");
    assert!(!passes(&edited, &build("old"), 1200));
    assert!(!passes(&record(&edited, 1200, ""), &build("old"), 1200));
    assert!(!passes(&text.replace(&build("old"), &build("new")), &build("old"), 1200));
}

#[test]
fn another_compiler_has_a_wider_bound() {
    let text = record("", 1000, "the first figure");
    assert_eq!([1240, 1260].map(|count| passes(&text, &build("new"), count)), [true, false]);
}
