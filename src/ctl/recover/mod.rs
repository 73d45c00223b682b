//! `raftyard ctl recover`: the way back after a lost quorum. This program is the driver.

mod directory;

use std::collections::BTreeSet;
use std::sync::Arc;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::layer::TokioExecutor;
use coordinator::discovery::Destination;
use coordinator::recovery::{Loss, LostRange, RecoverError, Recovery, RecoveryEnv, Source, Timing, recover};
use parking_lot::Mutex;
use runtime::clock::MonotonicClock;
use serde_json::{Value, json};
use server::cluster::GrpcWire;
use tokio::runtime::Handle;
use types::range::HexKey;
use types::remedy::Condition;
use types::{KeyRange, KeySet, Remedy, StoreId};

use self::directory::Outside;
use super::keys::Notation;
use super::output::{Output, duration, left, list, table};
use super::store_name::StoreName;
use super::{AdminClient, CtlArgs, CtlError};
use crate::hints::{self, hint};

/// Most ranges in a table. JSON has all.
const SHOWN_RANGES: usize = 50;

/// The arguments of `recover`.
#[derive(Clone, Debug, Args)]
pub struct RecoverArgs {
    /// The stores that are lost for good, by id or address, such as 2,3. `raftyard ctl health` names them. All other
    /// stores must run.
    #[arg(long, value_name = "STORE,…", required = true, value_delimiter = ',')]
    failed: Vec<StoreName>,
    /// Ban these stores for ever, and recover. Names the worst loss that you accept: the newest writes, an old replica,
    /// or all data of some keys.
    #[arg(long, value_name = "LOSS", value_parser = PossibleValuesParser::new(["newest", "old", "all"]).map(|name| loss(&name)))]
    accept: Option<Loss>,
}

impl RecoverArgs {
    /// The same command, which accepts this loss.
    pub(super) fn accepting(&self, loss: Loss) -> Remedy {
        let word = |name: &StoreName| match name {
            StoreName::Id(id) => id.to_string(),
            StoreName::Address(address) => address.clone(),
        };
        let failed = Vec::from_iter(self.failed.iter().map(word)).join(",");
        Remedy::run_irreversible(&format!("recover --failed {failed} --accept {loss}"), Condition::LostForGood)
    }
}

fn loss(name: &str) -> Loss {
    [Loss::Newest, Loss::Old, Loss::All]
        .into_iter()
        .find(|loss| loss.to_string() == name)
        .expect("clap has checked the name")
}

pub async fn run(args: &CtlArgs, cluster: &AdminClient, output: Output, wanted: &RecoverArgs) -> Result<(), CtlError> {
    let mut failed = BTreeSet::new();
    for name in &wanted.failed {
        failed.insert(StoreId(name.id_without_quorum(cluster).await?));
    }
    // Before the ban: a banned store has no address, and a new store may take that address.
    if wanted.failed.iter().any(|name| matches!(name, StoreName::Address(_))) {
        let ids: Vec<String> = failed.iter().map(|store| store.0.to_string()).collect();
        eprintln!("note: to repeat this command, give --failed {}: a banned store loses its address", ids.join(","));
    }
    let last_step = Mutex::new(String::new());
    let around = RecoveryEnv {
        executor: Arc::new(TokioExecutor::new(Handle::current(), Arc::new(MonotonicClock::new()))),
        wire: Arc::new(GrpcWire::new(args.security.open()?)),
        seeds: args.pd.iter().map(Destination::at).collect(),
        directory: Some(Arc::new(Outside::new(args, cluster))),
        tell: Arc::new(move |step| {
            let before = std::mem::replace(&mut *last_step.lock(), step.to_owned());
            if before != step {
                eprintln!("{step} …");
            }
        }),
        timing: Timing::default(),
    };
    let show = |recovery: &Recovery, is_done| {
        output.show(&to_json(recovery, is_done), || told(recovery, is_done, output.keys))
    };
    match recover(around, failed.clone(), wanted.accept).await {
        Ok(recovery) => show(&recovery, recovery.is_needed && wanted.accept.is_some()),
        Err(error) => {
            if let RecoverError::NotAccepted(plan) = &error {
                show(plan, false)?;
            }
            if let Some(note) = replacement_note(&error, &wanted.failed, &failed) {
                eprintln!("note: {note}");
            }
            Err(error.into())
        }
    }
}

/// The error advises to switch a running store off. That is wrong for a replacement, which an address may name.
fn replacement_note(error: &RecoverError, names: &[StoreName], failed: &BTreeSet<StoreId>) -> Option<String> {
    let RecoverError::Alive(store) = error else { return None };
    let is_named_by_address = failed.contains(store) && !names.contains(&StoreName::Id(store.0));
    is_named_by_address.then(|| {
        format!("if store {store} has taken a lost store's address, keep it running, and give the lost store's id")
    })
}

fn to_json(recovery: &Recovery, is_done: bool) -> Value {
    let source =
        |source: Source| json!({ "store_id": source.store.map(StoreId::get), "loss": source.loss.to_string() });
    let range = |range: &KeyRange, mut fields: Value| {
        fields["start_key"] = HexKey(&range.start).to_string().into();
        fields["end_key"] = HexKey(&range.end).to_string().into();
        fields
    };
    json!({
        "needed": recovery.is_needed,
        "done": is_done,
        "survivors": Vec::from_iter(recovery.survivors.iter().map(|store| store.0)),
        "silence_ms": recovery.silence.map(|silence| silence.as_millis() as u64),
        "loss": recovery.loss().map(|loss| loss.to_string()),
        "coordinator": recovery.coordinator.map(source),
        "lost": Vec::from_iter(recovery.lost.iter().map(|lost| range(&lost.range, source(lost.source)))),
        "recovered": Vec::from_iter(recovery.recovered.iter().map(|keys| range(keys, json!({})))),
        "stores_to_add": recovery.stores_to_add,
    })
}

fn told(recovery: &Recovery, is_done: bool, keys: Notation) -> String {
    if !recovery.is_needed {
        return hint(
            "All keys are served, so nothing was changed. `raftyard ctl store remove STORE --lost` takes a lost store out.",
        );
    }
    let silence = recovery.silence.map(|silence| format!("; the others were last heard {} ago", duration(silence)));
    let survivors = list(recovery.survivors.iter().map(|store| format!("store {store}")));
    let mut lines =
        vec![format!("survivors: {survivors}{}", silence.unwrap_or_default()), losses(recovery, keys), String::new()];
    match recovery.loss() {
        _ if is_done => lines.extend(next_steps(recovery, keys)),
        Some(loss) => lines.extend([
            "If a failed store can still start, and is not banned yet, start it instead: then nothing may be lost."
                .to_owned(),
            format!("Otherwise switch the failed stores off for good, and add: --accept {loss}"),
        ]),
        None => lines
            .push("These stores are banned. To finish what is left of their recovery, add: --accept newest".to_owned()),
    }
    lines.join("\n")
}

fn losses(recovery: &Recovery, keys: Notation) -> String {
    let row = |what: String, source: Source, texts: [&str; 3]| {
        [
            left("range", what),
            left("from", source.store.map_or("nowhere".to_owned(), |store| format!("store {store}"))),
            left("loss", texts[source.loss as usize]),
        ]
    };
    let of_settings =
        ["newest: its last settings may be missing", "OLD: settings and rules are old", "ALL settings and rules"];
    let of_keys = [
        "newest: writes that only the failed stores had",
        "OLD: all since this replica was left behind; deleted keys return",
        "ALL",
    ];
    // The worst first, so that a cut table shows them.
    let mut lost: Vec<&LostRange> = recovery.lost.iter().collect();
    lost.sort_by_key(|lost| std::cmp::Reverse(lost.source.loss));
    let coordinator = recovery.coordinator.map(|source| row("coordinator".to_owned(), source, of_settings));
    let ranges = lost.iter().take(SHOWN_RANGES).map(|lost| row(span(&lost.range, keys), lost.source, of_keys));
    table(coordinator.into_iter().chain(ranges), "no key is without a region") + &more(lost.len())
}

fn next_steps(recovery: &Recovery, keys: Notation) -> Vec<String> {
    let mut lines = vec!["All keys are served again. The failed stores are banned.".to_owned()];
    if recovery.stores_to_add > 0 {
        lines.push(format!(
            "Regions lack replicas. New stores to start, with empty directories: {}.",
            recovery.stores_to_add
        ));
    }
    if recovery.coordinator.is_some() {
        lines.push(hint(
            "Deleted users and revoked rights may be back, and new ones lost: check `raftyard ctl auth show`.",
        ));
        lines.push(hint("A standby may have lost its role, and take writes: check `raftyard ctl standby`."));
    }
    // Not for the newest replicas: they are usually newer than any backup.
    let damaged: Vec<&LostRange> = recovery.lost.iter().filter(|lost| lost.source.loss > Loss::Newest).collect();
    if !damaged.is_empty() {
        lines.push(
            "These ranges are old or empty. If a backup is newer, keep clients away from them, and run:".to_owned(),
        );
        let commands = damaged.iter().take(SHOWN_RANGES).map(|lost| restore_command(&lost.range, keys));
        lines.push(commands.collect::<Vec<_>>().join("\n") + &more(damaged.len()));
        lines.push("If a log backup asks for --at, take the last of its times before this failure.".to_owned());
    }
    // The loss of the newest writes is enough: a lease may be lost, while its key in another region stays.
    let mut changed = recovery.lost.iter().map(|lost| &lost.range).chain(&recovery.recovered);
    if changed.any(super::backup::etcd_port::has_keys_in) {
        lines.push(hint(
            "If the etcd port is on: turn it off, restore or run `raftyard ctl etcd reset`, and turn it on. Otherwise a key \
             whose lease was lost stays for ever, and blocks its lock.",
        ));
    }
    // An interrupted command has taken its part of the table along.
    let listed: KeySet = recovery.lost.iter().map(|lost| lost.range.clone()).collect();
    let mut earlier: KeySet = recovery.recovered.iter().cloned().collect();
    listed.ranges().for_each(|range| earlier.remove(&range));
    let earlier: Vec<String> = earlier.ranges().map(|range| span(&range, keys)).collect();
    if !earlier.is_empty() {
        lines.push("An earlier command has recovered these ranges. Its plan says what they have lost:".to_owned());
        lines.push(list(earlier.iter().take(SHOWN_RANGES).cloned()) + &more(earlier.len()));
    }
    lines
}

fn restore_command(range: &KeyRange, keys: Notation) -> String {
    let hex = if keys == Notation::Hex { " --hex" } else { "" };
    let borders = [("from", &range.start), ("to", &range.end)].into_iter().filter(|(_, key)| !key.is_empty());
    let ctl = hints::ctl(&std::io::stdout());
    let command = format!("  {ctl}restore FOLDER --replace{hex}");
    borders.fold(command, |command, (flag, key)| format!("{command} {}", keys.flag(flag, key)))
}

fn span(range: &KeyRange, keys: Notation) -> String {
    format!("[{}, {})", keys.start(&range.start), keys.end(&range.end))
}

fn more(ranges: usize) -> String {
    if ranges > SHOWN_RANGES {
        format!("\n… and {} more ranges: --json has all", ranges - SHOWN_RANGES)
    } else {
        String::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_recovery_advises_the_reset_of_the_etcd_port_too() {
        for (range, is_advised) in [(KeyRange::new("etcd/l/", "f"), true), (KeyRange::new("f", ""), false)] {
            let mut recovery = Recovery::default();
            recovery.recovered.push(range);
            assert_eq!(next_steps(&recovery, Notation::Hex).concat().contains("etcd reset"), is_advised);
        }
    }

    #[test]
    fn a_running_store_at_a_failed_address_may_be_a_replacement() {
        let names = [StoreName::Id(2), StoreName::Address("c:1".to_owned())];
        let failed = BTreeSet::from([StoreId(2), StoreId(4)]);
        let has_note = |store: u64| replacement_note(&RecoverError::Alive(StoreId(store)), &names, &failed).is_some();
        assert_eq!([2, 3, 4].map(has_note), [false, false, true]);
    }
}
