//! Judging what was seen.

use std::collections::BTreeMap;
use std::time::Duration;

use super::value::ttl_ms;
use crate::check::linearizability::{self, Verdict};
use crate::check::scans::{self, Seen, Windows};
use crate::check::{Violation, counters};
use crate::history::{Action, History, Operation, Outcome, Register, RegisterId, RegisterKind};

/// How much too early a key may expire (X5): by the tolerance of two stores, and by what a drift or a hidden pause
/// takes from the measured flight of a heartbeat.
const EARLY_MS: u64 = 400;

/// Checks one register by what kind it is.
///
/// # Errors
/// What is wrong with it.
pub fn check_register(register: &Register) -> Result<Verdict, Violation> {
    let (checker, result) = match register.kind {
        RegisterKind::Counter => ("counters", counters::check(&register.operations).map(|()| Verdict::Legal)),
        RegisterKind::Plain | RegisterKind::Deletable | RegisterKind::Group => {
            ("linearizability", linearizability::check_register(&register.operations))
        }
        RegisterKind::Expiring => ("linearizability", linearizability::check_register(&with_expiries(register))),
    };
    result.map_err(|what| Violation { checker, what: format!("{register}: {what}") })
}

/// Adds the expiry of each value: a swap for nothing of unknown outcome, which begins when the value's time is over.
fn with_expiries(register: &Register) -> Vec<Operation<u64>> {
    let mut ends: Vec<_> = register.operations.iter().filter_map(Operation::end).collect();
    ends.sort_unstable();
    let expiry = |write: &Operation<u64>| {
        let value = (*write.action.written()?)?;
        let ttl_ms = Some(ttl_ms(register.kind, value)).filter(|ttl| *ttl > 0)?;
        let due = write.begin.at + Duration::from_millis(ttl_ms.saturating_sub(EARLY_MS));
        // Only the end of an operation can show an expiry, so no earlier moment is needed.
        let begin = *ends.get(ends.partition_point(|end| end.at < due || *end < write.begin))?;
        let action = Action::Swap { from: Some(value), to: None };
        Some(Operation { client: write.client, action, begin, outcome: Outcome::Unknown })
    };
    register.operations.iter().cloned().chain(register.operations.iter().filter_map(expiry)).collect()
}

/// Checks that what was read together was there together. Registers that are found illegal are left out: they are
/// findings of their own.
///
/// # Errors
/// A scan that saw two moments at once.
pub fn check_snapshots(history: &History) -> Result<(), Violation> {
    let mut windows = BTreeMap::<RegisterId, Option<Windows<u64>>>::new();
    for snapshot in history.snapshots() {
        for (id, _) in &snapshot.seen {
            windows.entry(*id).or_insert_with(|| known_windows(history, *id));
        }
        let seen = snapshot.seen.iter().filter_map(|(id, value)| {
            let windows = windows.get(id)?.as_ref()?;
            Some(Seen { name: history.register(*id), windows, value })
        });
        scans::check_together(snapshot.between, seen).map_err(|what| {
            let what = format!("client {}: {what}", snapshot.client.0);
            Violation { checker: "scans", what }
        })?;
    }
    Ok(())
}

fn known_windows(history: &History, id: RegisterId) -> Option<Windows<u64>> {
    let register = history.register(id);
    let is_legal = check_register(register).is_ok();
    match register.kind {
        _ if !is_legal || history.is_retired(id) => None,
        RegisterKind::Plain => Some(Windows::new(&register.operations)),
        RegisterKind::Counter => Some(Windows::new(&counters::steps(&register.operations).ok()?)),
        // A register without a value may be so many times.
        RegisterKind::Deletable | RegisterKind::Expiring | RegisterKind::Group => None,
    }
}
