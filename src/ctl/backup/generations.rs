//! `raftyard ctl backup follow` and `list`.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use backup::{BackupError, FollowEvent, FollowOptions, Generation, OnEvent};
use serde_json::{Value, json};
use tokio::time::sleep;
use types::range::HexKey;
use types::{ClusterId, ClusterKind, Timestamp};

use super::args::{FolderArgs, FollowArgs};
use super::{Bulk, Connected, failed, new_run, open, progress, tell_of_etcd_keys, time};
use crate::ctl::error::CtlError;
use crate::ctl::output::{left, printable, table};
use crate::hints;

const NO_KIND: &str =
    "the cluster has no kind yet, and a follower would make it transactional: write the first key first";
/// The pause between two questions to a cluster that is down, or has no kind.
const START_PAUSE: Duration = Duration::from_secs(1);

impl Bulk<'_> {
    pub(super) async fn follow(&self, args: &FollowArgs) -> Result<(), CtlError> {
        // Other tools write months as `6m`.
        if args.keep.is_some_and(|keep| keep < args.renew && (60..3600).contains(&keep.as_secs())) {
            let advice = "--keep is some minutes, and less than --renew: give days, such as 180d, or a shorter --renew";
            return Err(CtlError::Usage(advice.to_owned()));
        }
        let folder = open(&args.copy.folder)?;
        let mut base = self.backup_options(&args.copy)?;
        // A bar would stay on the screen between two bases.
        base.progress = Some(progress::waits());
        let Connected { cluster, output, was_open, .. } =
            if args.once { self.connect(ClusterKind::TXN).await? } else { self.await_cluster().await? };
        if was_open {
            return Err(CtlError::Usage(NO_KIND.to_owned()));
        }
        let speed = self.set_speed(&args.copy, &mut base).await;
        // Only for the first base: a generation that goes on is better than none.
        let unreadable = |error: io::Error| error.downcast().unwrap_or_else(failed(folder.name().as_ref()));
        if folder.is_empty().await.map_err(unreadable)? {
            self.plan(&cluster, speed, &base).await?;
        }
        tell_of_etcd_keys(self.admin, &cluster, &base.range).await;
        let FollowArgs { once, every: period, renew, keep, hold, .. } = *args;
        let options =
            FollowOptions { base, once, period, renew, keep, hold, events: Some(news()), ..FollowOptions::default() };
        let id = ClusterId(output.cluster.unwrap_or_default());
        let until = backup::follow(&cluster, id, &*folder, &options, new_run()).await?;
        let answer = json!({ "folder": folder.name(), "timestamp": until.get(), "time": time::show(until) });
        output.show(&answer, || format!("{} can be restored up to {}", folder.name(), time::show(until)))
    }

    /// Waits until the cluster answers, and has a kind. A service may start before its cluster.
    async fn await_cluster(&self) -> Result<Connected, CtlError> {
        let mut told = String::new();
        loop {
            let reason = match self.connect(ClusterKind::TXN).await {
                Ok(connected) if !connected.was_open => return Ok(connected),
                Ok(_) => NO_KIND.to_owned(),
                Err(error) if error.is_outage() => error.to_string(),
                Err(error) => return Err(error),
            };
            if reason != told {
                tell(&format!("waiting: {reason}"));
                told = reason;
            }
            sleep(START_PAUSE).await;
            // This question needs no new client.
            while told == NO_KIND && matches!(self.admin.kind().await, Ok(ClusterKind::Open)) {
                sleep(START_PAUSE).await;
            }
        }
    }

    pub(super) async fn list(&self, folder: &FolderArgs) -> Result<(), CtlError> {
        let folder = open(folder)?;
        let generations = backup::list(&*folder).await?;
        let answer =
            json!({ "folder": folder.name(), "generations": generations.iter().map(fields).collect::<Vec<_>>() });
        let row = |generation: &Generation| {
            let is_full = generation.name.is_empty() && generation.holds().is_none();
            let [from, to] = match generation.span() {
                Some(span) if is_full => [time::show(*span.start()), time::show(*span.end())],
                Some(span) => time::ends(&span),
                None => ["-", "-"].map(str::to_owned),
            };
            let keys = generation.base.as_ref().map_or("-".to_owned(), |base| self.output.keys.range(&base.range));
            let name = match generation.name.as_str() {
                "" if is_full => "(full backup)",
                "" => "(this directory)",
                name => name,
            };
            [
                left("generation", name),
                left("from", from),
                left("to", to),
                left("range", keys),
                left(
                    "state",
                    state(generation).to_owned() + if generation.follows_recovery { ", after a recovery" } else { "" },
                ),
            ]
        };
        self.output.show(&answer, || table(generations.iter().map(row), ""))?;
        generations
            .iter()
            .filter_map(|generation| generation.damage.as_ref())
            .for_each(|damage| tell(&damage.to_string()));
        generations.iter().for_each(tell_of_gaps);
        Ok(())
    }
}

pub(super) fn tell_of_gaps(generation: &Generation) {
    if generation.may_have_gaps() {
        let name = if generation.name.is_empty() { "this generation" } else { &generation.name };
        tell(&format!("warning: release 0.3 has begun {name}, so the times after its start may lack commits"));
    }
}

fn state(generation: &Generation) -> &'static str {
    match (&generation.damage, &generation.base) {
        (Some(_), _) => "damaged",
        (None, None) => "unfinished",
        (None, Some(_)) => "whole",
    }
}

fn fields(generation: &Generation) -> Value {
    let base = generation.base.as_ref();
    json!({
        "name": generation.name,
        "state": state(generation),
        "follows_recovery": generation.follows_recovery,
        "may_have_gaps": generation.may_have_gaps(),
        "damage": generation.damage.as_ref().map(ToString::to_string),
        "kind": base.map(|base| base.kind.name()),
        "start_key": base.map(|base| HexKey(&base.range.start).to_string()),
        "end_key": base.map(|base| HexKey(&base.range.end).to_string()),
        "began_ms": base.map(|base| base.began_ms),
        "holds": generation.holds(),
        "span": generation.span().as_ref().map(span_fields),
    })
}

pub(super) fn span_fields(span: &RangeInclusive<Timestamp>) -> Value {
    let [from, to] = time::ends(span);
    json!({ "from": from, "to": to, "from_timestamp": span.start().get(), "to_timestamp": span.end().get() })
}

pub(super) fn span_text(span: &RangeInclusive<Timestamp>) -> String {
    time::ends(span).join(" to ")
}

/// Says in times what the error says in timestamps.
pub(super) fn tell_times(error: &BackupError) {
    if let BackupError::NotCovered { at, spans } = error {
        let spans: Vec<_> = spans.iter().map(span_text).collect();
        tell(&format!("the wanted time is {}; these times can be restored: {}", time::show(*at), spans.join(", ")));
    } else if let BackupError::AfterRecovery { before, newest } = *error {
        tell(&format!(
            "the last time before that recovery is {}, and the newest is {}",
            time::show(before),
            time::show(newest)
        ));
    }
}

fn tell(line: &str) {
    hints::tell(&printable(line));
}

/// A line for each event, but only for the first segment after any other event.
fn news() -> OnEvent {
    let is_steady = parking_lot::Mutex::new(false);
    Arc::new(move |event| {
        let was_steady = std::mem::replace(&mut *is_steady.lock(), matches!(event, FollowEvent::Saved { .. }));
        match event {
            FollowEvent::Began(generation) => tell(&format!("{generation}: making the base")),
            FollowEvent::Saved { generation, until, .. } if !was_steady => {
                tell(&format!("{generation}: saved up to {}", time::show(until)));
            }
            FollowEvent::Removed(generation) => tell(&format!("{generation}: removed")),
            FollowEvent::Trouble(words) => tell(&format!("warning: {words}")),
            _ => {}
        }
    })
}
