//! Tables of stores and regions.

use std::collections::BTreeMap;

use overview::answers::Operator;
use store::StoreState;
use types::StoreId;

use super::status::{RegionRow, RunningStoreRow, StoreRow};
use crate::ctl::keys::Notation;
use crate::ctl::output::{bytes, left, list, right, table};

/// Lines of a table of regions that are not regions, with the line that says how many more there are, and one for the
/// cursor.
pub const LINES_AROUND_REGIONS: usize = 3;

/// The length of the bar of the store with the most replicas.
const BAR_WIDTH: usize = 24;

/// A table of stores.
pub fn stores(rows: &[StoreRow]) -> String {
    let row = |row: &StoreRow| {
        let [regions, leaders, used] = row.running.as_ref().map_or_else(Default::default, |running| {
            [running.regions.to_string(), running.leaders.to_string(), bytes(running.disk_bytes)]
        });
        [
            right("store", row.id),
            left("state", state(row.running.as_ref())),
            left("address", &row.address),
            left("status", &row.status_address),
            right("regions", regions),
            right("leaders", leaders),
            right("used", used),
        ]
    };
    table(rows.iter().map(row), "there is no store")
}

/// A line for each store, with its replicas and leaders as numbers and as a bar. The solid part of the bar is the
/// leaders.
pub fn shares(rows: &[StoreRow]) -> String {
    let most = rows.iter().filter_map(|row| Some(row.running.as_ref()?.regions)).max().unwrap_or(0).max(1);
    let length = |count: usize| (count * BAR_WIDTH).div_ceil(most);
    let line = |row: &StoreRow| match &row.running {
        Some(running @ RunningStoreRow { state: StoreState::Serving, failure: None, .. }) => {
            let (replicas, leaders) = (running.regions, running.leaders);
            let bar = "█".repeat(length(leaders)) + &"░".repeat(length(replicas).saturating_sub(length(leaders)));
            format!("store {:<5} replicas {replicas:<5} leaders {leaders:<5} {bar}", row.id.0).trim_end().to_owned()
        }
        other => format!("store {:<5} {}", row.id.0, state(other.as_ref())),
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// One line that counts the operators of each kind.
pub fn moves(operators: &[Operator]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for operator in operators {
        *counts.entry(&operator.desc).or_default() += 1;
    }
    let counts: Vec<String> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    format!("moves under way: {}", if counts.is_empty() { "none".to_owned() } else { counts.join(", ") })
}

fn state(running: Option<&RunningStoreRow>) -> String {
    let Some(running) = running else {
        return "killed".to_owned();
    };
    match (&running.failure, running.state) {
        (Some(reason), _) => format!("failed: {reason}"),
        (None, StoreState::Starting) => "starting".to_owned(),
        (None, StoreState::Serving) => "serving".to_owned(),
        (None, StoreState::Stopping) => "stopping".to_owned(),
        (None, StoreState::Failed) => "failed".to_owned(),
        (None, StoreState::Stopped) => "stopped".to_owned(),
    }
}

/// A table of the first `limit` regions, with a line about those that were left out.
pub fn regions(rows: &[RegionRow], limit: usize) -> String {
    let row = |row: &RegionRow| {
        let [from, to] = Notation::Literal.borders(&row.range.start, &row.range.end);
        [
            right("region", row.id),
            left("from", from),
            left("to", to),
            right("leader", row.leader.map_or_else(|| "none".to_owned(), |store| store.to_string())),
            left("peers", list(row.peers.iter().map(peer))),
            right("term", row.term),
            right("applied", row.applied),
            right("size", bytes(row.bytes)),
        ]
    };
    let table = table(rows.iter().take(limit).map(row), "no region is shown");
    match rows.len().saturating_sub(limit) {
        0 => table,
        more => format!("{table}\n… and {more} more: `regions` shows them all"),
    }
}

fn peer((store, is_up): &(StoreId, bool)) -> String {
    if *is_up { store.to_string() } else { format!("{store} (down)") }
}

#[cfg(test)]
mod tests {
    use types::{KeyRange, LogIndex, RegionId, Term};

    use super::*;

    fn region(id: u64, range: KeyRange, leader: Option<u64>) -> RegionRow {
        let peers = vec![(StoreId(1), true), (StoreId(2), false)];
        let term = Term(6);
        let applied = LogIndex(42);
        RegionRow { id: RegionId(id), range, leader: leader.map(StoreId), peers, term, applied, bytes: 3 << 20 }
    }

    #[test]
    fn regions_are_shown_in_a_row_each() {
        let rows = [region(9, KeyRange::new("", "g"), Some(1)), region(10, KeyRange::new("g", ""), None)];
        let shown = regions(&rows, 10);
        let lines: Vec<&str> = shown.lines().filter(|line| line.contains("3.00 MiB")).collect();
        assert_eq!(lines.len(), 2, "{shown}");
        for part in ["9", "(first)", "g", "1, 2 (down)", "6", "42"] {
            assert!(lines[0].contains(part), "{part} is missing in {shown}");
        }
        assert!(lines[1].contains("(last)") && lines[1].contains("none"), "{shown}");
    }

    #[test]
    fn what_is_left_out_is_said() {
        let rows: Vec<_> = (0..5).map(|id| region(id, KeyRange::all(), None)).collect();
        assert!(regions(&rows, 3).ends_with("… and 2 more: `regions` shows them all"));
        assert!(!regions(&rows, 5).contains('…'));
    }

    #[test]
    fn shares_are_bars_beside_the_largest() {
        let row = |id, counts: Option<(usize, usize)>| StoreRow {
            id: StoreId(id),
            address: String::new(),
            status_address: String::new(),
            running: counts.map(|(regions, leaders)| RunningStoreRow {
                state: StoreState::Serving,
                regions,
                leaders,
                disk_bytes: 0,
                failure: None,
            }),
        };
        let shown = shares(&[row(1, Some((12, 4))), row(2, None), row(3, Some((3, 0))), row(68, Some((0, 0)))]);
        let expected = [
            "store 1     replicas 12    leaders 4     ████████░░░░░░░░░░░░░░░░",
            "store 2     killed",
            "store 3     replicas 3     leaders 0     ░░░░░░",
            "store 68    replicas 0     leaders 0",
        ];
        assert_eq!(shown, expected.join("\n"));
        assert_eq!(shares(&[row(1, Some((0, 0)))]), "store 1     replicas 0     leaders 0");
    }

    #[test]
    fn moves_are_counted_by_kind() {
        let operator = |desc: &str| Operator { desc: desc.to_owned(), ..Operator::default() };
        let operators = ["balance-leaders", "balance-fill", "balance-fill"].map(operator);
        assert_eq!(moves(&operators), "moves under way: 2 balance-fill, 1 balance-leaders");
        assert_eq!(moves(&[]), "moves under way: none");
    }

    #[test]
    fn a_killed_store_has_a_row_too() {
        let running =
            RunningStoreRow { state: StoreState::Serving, regions: 16, leaders: 5, disk_bytes: 1 << 20, failure: None };
        let failed = RunningStoreRow { failure: Some("disk full".to_owned()), ..running.clone() };
        let row = |id, running| StoreRow {
            id: StoreId(id),
            address: format!("127.0.0.1:2016{id}"),
            status_address: format!("127.0.0.1:2018{id}"),
            running,
        };
        let shown = stores(&[row(1, Some(running)), row(2, None), row(3, Some(failed))]);
        for part in ["serving", "16", "killed", "failed: disk full", "127.0.0.1:20182"] {
            assert!(shown.contains(part), "{part} is missing in {shown}");
        }
    }
}
