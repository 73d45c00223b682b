//! No request takes more round trips or messages than `costs.txt` says. `RECORD_COSTS=1` writes that file anew.

use std::collections::BTreeMap;
use std::fs;

use sim::scenes::costs::{Cost, FIGURES, measure};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/costs.txt");
const SIZES: [usize; 2] = [3, 12];
/// A recorded figure is the highest of so many seeds. The test fails when as many seeds all exceed it.
const SEEDS: u64 = 3;

/// The order of events seldom moves a figure by more than this. The stores often do their idle work at the same moment,
/// so the error of its subtraction grows with their number.
fn margin(figure: &str, stores: usize, recorded: f64) -> f64 {
    match figure {
        "trips" => 0.3 + recorded * 0.03,
        "appends" => 0.5 + recorded * 0.05,
        _ => 0.3 + stores as f64 * 0.1 + recorded * 0.1,
    }
}

#[expect(clippy::disallowed_methods, reason = "the variables choose the seed, and no run reads them")]
fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}

fn costs(stores: usize, seed: u64) -> Vec<Cost> {
    measure(stores, seed).unwrap_or_else(|failure| panic!("{}\n{stores} stores: {}", failure.trace, failure.what))
}

fn line(request: &str, stores: impl ToString, cells: [String; 5]) -> String {
    let cells = cells.map(|cell| format!("{cell:>10}")).concat();
    format!("{request:18}{:>7}{cells}\n", stores.to_string())
}

fn record() {
    let mut text = "# What one request takes. See docs/internals/simulator.md#the-costs-of-requests.\n".to_owned();
    text += &line("# request", "stores", FIGURES.map(String::from));
    for stores in SIZES {
        let runs = Vec::from_iter((0..SEEDS).map(|seed| costs(stores, seed)));
        for (row, Cost { request, .. }) in runs[0].iter().enumerate() {
            let highest = |at: usize| runs.iter().map(|run| run[row].figures[at]).fold(0.0, f64::max);
            text += &line(request, stores, std::array::from_fn(|at| format!("{:.1}", highest(at))));
        }
    }
    fs::write(FILE, text).unwrap();
}

/// A sentence for each figure of one run that is too high.
fn rises(stores: usize, seed: u64) -> BTreeMap<(String, &'static str), String> {
    let file = fs::read_to_string(FILE).unwrap();
    let rows = Vec::from_iter(file.lines().map(|line| Vec::from_iter(line.split_whitespace())));
    let mut rises = BTreeMap::new();
    for Cost { request, figures } in costs(stores, seed) {
        print!("{}", line(&request, stores, figures.map(|figure| format!("{figure:.1}"))));
        // The least that it can take. So a count that sees nothing cannot pass.
        assert!(request != "RawPut" || figures.map(f64::round) == [2.0, 1.0, 0.0, 0.0, 2.0], "{figures:?}");
        let row = rows.iter().find(|row| row.starts_with(&[&request, &stores.to_string()]));
        let row = row.unwrap_or_else(|| panic!("{request} has no figures: set RECORD_COSTS=1"));
        for (at, (name, found)) in FIGURES.into_iter().zip(figures).enumerate() {
            let recorded: f64 = row[2 + at].parse().unwrap();
            if found > recorded + margin(name, stores, recorded) {
                let sentence = format!("{request} at {stores} stores: {found:.1} {name} in place of {recorded}\n");
                rises.insert((request.clone(), name), sentence);
            }
        }
    }
    rises
}

#[test]
fn no_request_costs_more_than_its_figures() {
    if variable("RECORD_COSTS").is_some() {
        return record();
    }
    let first = variable("COSTS_SEED").unwrap_or(0);
    let mut lasting = String::new();
    for stores in SIZES {
        let mut found = rises(stores, first);
        // A higher cost shows with each seed, and an unlucky order of events does not.
        for seed in first + 1..first + SEEDS {
            if !found.is_empty() {
                let again = rises(stores, seed);
                found.retain(|figure, _| again.contains_key(figure));
            }
        }
        lasting.extend(found.into_values());
    }
    assert!(lasting.is_empty(), "{lasting}Take the cost back. If it is meant, set RECORD_COSTS=1.");
}
