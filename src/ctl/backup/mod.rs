//! `raftyard ctl backup`, `restore`, `import` and `export`. This program moves the data; the crate `backup` does the
//! work.

mod args;
pub(super) mod etcd_port;
mod generations;
mod input;
mod plan;
pub(super) mod progress;
mod regions;
mod sink;
pub(super) mod time;
pub(super) mod users;

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use backup::{
    Backup, BackupError, BackupOptions, ClusterAccess, Contents, ExportOptions, Folder, Header, RestoreOptions, Run,
};
use client::admin::AdminClient;
use folders::{Encrypted, Key, S3Options, TemporaryFile};
use runtime::clock::{SystemWallClock, WallClock, entropy_seed};
use serde_json::{Value, json};
use types::range::HexKey;
use types::{ClusterId, ClusterKind, KeyRange, Timestamp};

pub use self::args::{BackupCommand, BulkCommand};
use self::args::{CopyArgs, FolderArgs, ImportArgs, RangeDeleteArgs, RestoreArgs};
use self::generations::{span_fields, span_text, tell_times};
use self::input::Input;
use self::plan::{Census, Speed};
use self::regions::ClusterRegions;
pub use self::sink::{mark_export_at_sigterm, mark_failed_export};
use self::users::Saved;
use super::args::{CtlArgs, CtlCommand};
use super::confirm::confirm;
use super::data;
use super::error::CtlError;
use super::key_client::finish;
use super::output::{Output, bytes, card, duration, tell_decision};
use super::range::RangeArgs;
use crate::hints;

const BUFFER_BYTES: usize = 256 << 10;
const STANDARD_STREAM: &str = "-";

/// One of these commands, with the flags of all commands.
struct Bulk<'a> {
    args: &'a CtlArgs,
    admin: &'a AdminClient,
    output: Output,
    began: Instant,
    /// The client of the first connection. A command that writes connects once.
    transactions: OnceLock<txn::Client>,
}

/// The cluster of a command.
struct Connected {
    cluster: ClusterAccess,
    /// Names the cluster.
    output: Output,
    was_open: bool,
}

pub async fn run(args: &CtlArgs, admin: &AdminClient, output: Output, command: &BulkCommand) -> Result<(), CtlError> {
    let bulk = Bulk { args, admin, output, began: Instant::now(), transactions: OnceLock::new() };
    let outcome = match command {
        BulkCommand::Backup(BackupCommand::Create(copy)) => bulk.create(copy).await,
        BulkCommand::Backup(BackupCommand::Follow(follow)) => bulk.follow(follow).await,
        BulkCommand::Backup(BackupCommand::List { folder }) => bulk.list(folder).await,
        BulkCommand::Backup(BackupCommand::Verify { folder, against_cluster, at }) => {
            bulk.verify(folder, *against_cluster, *at).await
        }
        BulkCommand::Restore(wanted) | BulkCommand::Backup(BackupCommand::Restore(wanted)) => {
            bulk.restore(wanted).await
        }
        BulkCommand::Import(input) => bulk.import(input).await,
        BulkCommand::Export { file, range, deletes } => bulk.export(file.as_deref(), range, *deletes).await,
    };
    finish(bulk.transactions.get(), outcome).await
}

/// Whether a command writes an export to standard output.
pub fn exports_to_standard_output(args: &CtlArgs) -> bool {
    let CtlCommand::Bulk(BulkCommand::Export { file, .. }) = &args.command else { return false };
    sink::named_file(file.as_deref()).is_none()
}

fn failed(file: &Path) -> impl Fn(io::Error) -> BackupError {
    move |error| BackupError::Io { file: file.display().to_string(), cause: error.to_string() }
}

fn open(FolderArgs { folder, instance_role, key_file }: &FolderArgs) -> Result<Box<dyn Folder>, BackupError> {
    let options = S3Options { instance_role: *instance_role, on_trouble: Some(hints::tell), ..S3Options::default() };
    let folder = folders::open(folder, &options)?;
    Ok(match key_file {
        Some(file) => Box::new(Encrypted::new(folder, Key::from_file(file)?)),
        None => folder,
    })
}

/// A client that knows the servers' prefix of leases, if they have one (K20).
async fn transactions(pd: &client::PdClient) -> Result<txn::Client, CtlError> {
    let plain = client::layer::transactions(pd.clone());
    let Some(hello) = client::database::hello(pd).await? else { return Ok(plain) };
    Ok(txn::Leases::new(&plain, pd.cluster_id(), hello.lease_prefix).client().clone())
}

fn new_run() -> Run {
    Run { id: entropy_seed(), began_ms: SystemWallClock.unix_ms() }
}

fn limit(rate: u64) -> Option<u64> {
    (rate > 0).then_some(rate)
}

/// Applications store timestamps in their values, and expect later ones from the cluster.
fn clock_warning(saved: Option<Timestamp>, now: Option<Timestamp>) -> Option<String> {
    let (saved, now) = saved.zip(now).filter(|(saved, now)| saved > now)?;
    Some(format!(
        "warning: this cluster's timestamps are {} behind the backup's: check its clocks; if an application stores timestamps, \
         keep it away for that time",
        duration(saved.since(now))
    ))
}

/// A mistyped range looks like a success. Most often it is a prefix of the etcd port's clients.
async fn tell_if_empty(admin: &AdminClient, cluster: &ClusterAccess, range: &KeyRange, contents: Contents) {
    if contents.pairs == 0 && *range != KeyRange::all() {
        hints::tell("warning: the range has no key");
        tell_of_etcd_keys(admin, cluster, range).await;
    }
}

async fn tell_of_etcd_keys(admin: &AdminClient, cluster: &ClusterAccess, range: &KeyRange) {
    if let Some(client) = cluster.client().ok().filter(|_| !etcd_port::has_keys_in(range)) {
        data::etcd_keys::tell(admin.clone(), client.clone()).await;
    }
}

impl Bulk<'_> {
    /// All keys of the etcd port go with the port's own records.
    fn saved_range(&self, range: &RangeArgs) -> Result<KeyRange, CtlError> {
        let range = range.parse(self.output.keys)?;
        let is_whole_port = self.args.etcd && range == KeyRange::all();
        Ok(if is_whole_port { KeyRange::prefix(etcd::PREFIX) } else { self.output.stored_range(range) })
    }

    fn backup_options(&self, args: &CopyArgs) -> Result<BackupOptions, CtlError> {
        Ok(BackupOptions {
            range: self.saved_range(&args.range)?,
            allow_range_deletes: args.deletes.allow_range_deletes,
            ..BackupOptions::default()
        })
    }

    async fn set_speed(&self, args: &CopyArgs, options: &mut BackupOptions) -> Speed {
        let speed = Speed::of(self.admin, args.workers.workers).await;
        options.workers = Some(speed.workers);
        options.rate = limit(args.rate.unwrap_or(speed.rate));
        speed
    }

    /// Tells the expected time of a backup or a base, and refuses one that cannot end (K23).
    async fn plan(&self, cluster: &ClusterAccess, speed: Speed, options: &BackupOptions) -> Result<(), BackupError> {
        // The question of a limited user would be refused, with a line in the audit log.
        if self.admin.is_caller_limited() {
            return Ok(());
        }
        match Census::of(self.admin, cluster.kind(), &options.range).await {
            Ok(census) => {
                census.check(self.output.keys)?;
                hints::tell(&speed.of_backup(census.bytes, options.rate));
            }
            Err(error) => hints::tell(&format!("the time of the backup is not known: {}", error.cause())),
        }
        Ok(())
    }

    async fn create(&self, args: &CopyArgs) -> Result<(), CtlError> {
        let folder = open(&args.folder)?;
        let mut options = self.backup_options(args)?;
        let Connected { cluster, output, .. } = self.connect(ClusterKind::Raw).await?;
        let speed = self.set_speed(args, &mut options).await;
        self.plan(&cluster, speed, &options).await?;
        options.resumes = true;
        options.progress = Some(progress::listener());
        let id = ClusterId(output.cluster.unwrap_or_default());
        let backup = backup::create(&cluster, id, &*folder, &options, new_run()).await?;
        drop(options);
        tell_if_empty(self.admin, &cluster, &backup.header().range, backup.contents()).await;
        let (answer, text) = self.describe("made and verified", &backup).await?;
        output.show(&answer, || text)
    }

    /// A follower's folder gives the answer for its newest generation, and those for all under `generations`.
    async fn verify(&self, folder: &FolderArgs, against_cluster: bool, at: Option<Timestamp>) -> Result<(), CtlError> {
        let folder = open(folder)?;
        // First: the cluster keeps that time only for some minutes.
        let compared = if against_cluster { Some(self.compare(&*folder, at).await?) } else { None };
        let newest = Backup::open(&*folder).await?;
        newest.verify(Some(&progress::listener())).await?;
        let (mut answer, mut text) = self.describe("verified", &newest).await?;
        if newest.folder().name() != folder.name() {
            let mut all = vec![answer.clone()];
            for generation in backup::list(&*folder).await?.iter().rev().filter(|one| !one.is_unfinished()) {
                generation.damage.clone().map_or(Ok(()), Err)?;
                generations::tell_of_gaps(generation);
                let inner = folder.child(&generation.name).map_err(failed(generation.name.as_ref()))?;
                if inner.name() != newest.folder().name() {
                    let older = Backup::open(&*inner).await?;
                    older.verify(Some(&progress::listener())).await?;
                    let (fields, card) = self.describe("verified", &older).await?;
                    all.insert(0, fields);
                    text = format!("{card}\n\n{text}");
                }
            }
            answer["generations"] = all.into();
        }
        if let Some((at, Contents { pairs, bytes })) = compared {
            answer["against_cluster"] = json!({ "timestamp": at.get(), "pairs": pairs, "bytes": bytes });
            text += &format!("\n\nthe cluster had the same {pairs} pairs at {}", time::show(at));
        }
        self.output.show(&answer, || text)
    }

    async fn compare(&self, folder: &dyn Folder, at: Option<Timestamp>) -> Result<(Timestamp, Contents), CtlError> {
        let backup = Backup::open_at(folder, at).await.inspect_err(tell_times)?;
        let cluster = self.connect(ClusterKind::Raw).await?.cluster;
        let contents =
            backup::compare(&cluster, &backup, &TemporaryFile::default(), at, Some(&progress::listener())).await?;
        Ok((at.or(backup.span().map(|span| *span.end())).unwrap_or_default(), contents))
    }

    async fn restore(&self, args: &RestoreArgs) -> Result<(), CtlError> {
        let RestoreArgs { ref folder, ref range, replace, at, rate, workers, no_users } = *args;
        if replace {
            range.refuse_empty_keys()?;
        }
        if Path::new(&folder.folder).is_file() {
            hints::tell("a backup is a directory: for a snapshot of etcd, use `raftyard ctl etcd restore FILE`");
        }
        let folder = open(folder)?;
        let mut wanted = self.saved_range(range)?;
        let backup = Backup::open_at(&*folder, at).await.inspect_err(tell_times)?;
        let at = backup.restored_time(at).inspect_err(tell_times)?;
        if at > backup.header().timestamp {
            backup::list(backup.folder()).await?.iter().for_each(generations::tell_of_gaps);
        }
        let moment = at.map(|at| format!(", as of {}", time::show(at))).unwrap_or_default();
        if self.args.etcd && range.given().next().is_none() && wanted.overlaps(&backup.header().range) {
            wanted = wanted.intersect(&backup.header().range);
        }
        let range = self.restored_range(backup.header(), &wanted)?;
        let keys = self.output.keys.range(&range);
        // Before the first write: only root may split, so another user's restore would stop halfway.
        super::check_right(self.args, self.admin.auth()).await?;
        let Connected { cluster, output, .. } = self.connect(backup.header().kind).await?;
        // With --no-users, a damaged file of users must not keep the keys from being restored.
        let saved = Saved::of(&backup).await.or_else(|error| if no_users { Ok(Saved::default()) } else { Err(error) });
        let saved = saved.inspect_err(|_| hints::tell("--no-users restores only the keys"))?;
        let mut users = users::Restore::plan(self.admin, &backup, saved, &range, !no_users).await?;
        if let Some(warning) = clock_warning(at, cluster.timestamp().await?) {
            hints::tell(&warning);
        }
        let id = ClusterId(output.cluster.unwrap_or_default());
        let etcd_client = cluster.client().ok().filter(|_| etcd_port::has_keys_in(&range));
        if let Some(client) = etcd_client {
            etcd_port::refusal(self.admin, client, id).await?.map_or(Ok(()), Err)?;
            if backup.has_revisions(&range) {
                etcd_port::level_refusal(self.admin).await?.map_or(Ok(()), Err)?;
            }
        }
        let speed = Speed::of(self.admin, workers.workers).await;
        hints::tell(&speed.of_restore(backup.bytes_for(&range), limit(rate)));
        if replace {
            confirm(
                self.args.yes,
                &format!("The backup replaces all data of cluster {id} in the range {keys}{moment}."),
            )?;
        }
        let options = RestoreOptions {
            is_leased: etcd_client.and_then(|_| etcd_port::leased_keys(&range)),
            range: range.clone(),
            replace,
            rate: limit(rate),
            workers: Some(speed.workers),
            progress: Some(progress::listener()),
            at,
            ..RestoreOptions::default()
        };
        let first = Box::pin(users.before_data(self.args.security.open()?.name()));
        let contents = backup::restore_after(&cluster, &backup, &TemporaryFile::default(), &options, first).await?;
        drop(options);
        if let Some(client) = etcd_client {
            etcd_port::reset(self.admin, client, id).await?;
        }
        tell_if_empty(self.admin, &cluster, &range, contents).await;
        let users = users.after_data().await;
        hints::tell(&users);
        let mut answer = self.amounts(contents);
        answer["users"] = users.into();
        answer["start_key"] = json!(HexKey(&range.start).to_string());
        answer["end_key"] = json!(HexKey(&range.end).to_string());
        answer["timestamp"] = json!(at.map(Timestamp::get));
        output
            .show(&answer, || format!("restored and compared {}; the keys are {keys}{moment}", self.summary(contents)))
    }

    fn restored_range(&self, header: &Header, wanted: &KeyRange) -> Result<KeyRange, CtlError> {
        let [saved, asked] = [&header.range, wanted].map(|range| self.output.keys.range(range));
        let range = header.part(wanted).ok_or_else(|| {
            BackupError::Usage(format!(
                "the backup has only the keys from {saved}, and not all from {asked}: give a range within the backup's, and \
                 restore the rest from another backup"
            ))
        })?;
        if range != *wanted {
            hints::tell(&format!("the backup has only the keys from {saved}: all other keys stay as they are"));
        }
        Ok(range)
    }

    async fn import(&self, args: &ImportArgs) -> Result<(), CtlError> {
        let wanted =
            args.api.as_deref().and_then(ClusterKind::from_name).or(self.args.etcd.then_some(ClusterKind::TXN));
        if self.args.etcd && wanted != Some(ClusterKind::TXN) {
            return Err(CtlError::Usage("the etcd port needs a transactional cluster: leave --api out".to_owned()));
        }
        let Connected { cluster, output, was_open, .. } = self.connect(wanted.unwrap_or_default()).await?;
        if wanted.is_some_and(|wanted| wanted != cluster.kind()) {
            return Err(CtlError::Usage(format!("the cluster is of the kind {}: leave --api out", cluster.kind())));
        }
        let options = args.text_options(self.notation());
        let input = Input::open(args, &options, self.admin, cluster.kind(), self.args.etcd).await;
        if input.is_err() {
            hints::tell("nothing was written");
        }
        let mut input = input?;
        let total = input.total;
        let id = ClusterId(output.cluster.unwrap_or_default());
        let client = cluster.client().ok().filter(|_| input.has_etcd_keys != Some(false));
        let refusal = match client.filter(|_| !was_open) {
            Some(client) => etcd_port::refusal(self.admin, client, id).await?,
            None => None,
        };
        if let Some((refusal, true)) = refusal.clone().zip(input.has_etcd_keys) {
            hints::tell("nothing was written");
            return Err(refusal.into());
        }
        let too_new = match client.filter(|_| !self.admin.is_caller_limited()) {
            Some(_) => etcd_port::level_refusal(self.admin).await?,
            None => None,
        };
        let now_ms = SystemWallClock.unix_ms();
        let mut expired = 0_u64;
        let mut has_etcd_keys = false;
        let mut leased = 0_u64;
        let kept = std::iter::from_fn(|| {
            for row in input.by_ref() {
                let is_leased = row.as_ref().is_ok_and(|row| etcd::is_leased(&row.record.key, &row.record.value));
                let is_left_out = is_leased && cluster.kind() == ClusterKind::TXN;
                if !is_left_out {
                    return Some(row);
                }
                leased += 1;
            }
            None
        });
        let mut rows = kept.map(|row| {
            let row = row?;
            expired += u64::from((1..=now_ms).contains(&row.end_ms));
            let has_revision = mvcc::seals::has_revision(&row.record.key, &row.record.value);
            too_new.as_ref().filter(|_| has_revision).map_or(Ok(()), |refusal| Err(refusal.clone()))?;
            has_etcd_keys |= row.record.key.starts_with(etcd::PREFIX);
            refusal.as_ref().filter(|_| has_etcd_keys).map_or(Ok(row), |refusal| Err(refusal.clone()))
        });
        let imported = backup::import(&cluster, &mut rows, total, Some(&progress::listener())).await;
        // A failed import may have decided the kind too.
        if was_open && wanted.is_none() && matches!(self.admin.kind().await, Ok(ClusterKind::Raw)) {
            tell_decision(ClusterKind::Open);
        }
        let contents =
            imported.inspect_err(|_| hints::tell("some pairs may be written, and the import may be repeated"))?;
        if let Some(client) = client.filter(|_| has_etcd_keys) {
            etcd_port::reset(self.admin, client, id).await?;
        }
        if leased > 0 {
            hints::tell(&format!("{leased} keys of the etcd port had a lease, and are left out"));
        }
        if expired > 0 {
            hints::tell(&format!("warning: {expired} pairs have an expires_ms in the past, so their keys are gone"));
        }
        if input.may_be_cut() {
            hints::tell("the last line has no line end: if the input was cut, its last value is wrong");
        }
        output.show(&self.amounts(contents), || format!("imported {}", self.summary(contents)))
    }

    async fn export(&self, file: Option<&Path>, range: &RangeArgs, deletes: RangeDeleteArgs) -> Result<(), CtlError> {
        let file = sink::named_file(file);
        let range = self.output.stored_range(range.parse(self.output.keys)?);
        let Connected { cluster, output, .. } = self.connect(ClusterKind::Raw).await?;
        // A bar would stand between the lines on a terminal.
        let progress =
            if file.is_none() && io::stdout().is_terminal() { progress::waits() } else { progress::listener() };
        let options = ExportOptions {
            range: range.clone(),
            shown: self.args.etcd.then_some(etcd::client_pair),
            notation: self.notation(),
            allow_range_deletes: deletes.allow_range_deletes,
            progress: Some(progress),
        };
        let contents = match file {
            Some(file) => sink::to_file(&cluster, &options, file).await?,
            None => sink::to_standard_output(&cluster, &options).await?,
        };
        drop(options);
        tell_if_empty(self.admin, &cluster, &range, contents).await;
        let hint = match cluster.kind() {
            ClusterKind::Raw => "",
            _ if self.args.etcd => "; import them with --etcd",
            _ => "; for a transactional copy, import with --api txn",
        };
        let summary = format!("exported {}{hint}", self.summary(contents));
        if file.is_none() {
            hints::tell(&summary);
            return Ok(());
        }
        output.show(&self.amounts(contents), || summary)
    }

    /// An open cluster is treated as one of the kind `if_open`.
    async fn connect(&self, if_open: ClusterKind) -> Result<Connected, CtlError> {
        let timeout = self.args.timeout();
        let pd = data::connect(self.args, timeout).await?;
        let found = self.admin.kind().await?;
        let was_open = found == ClusterKind::Open;
        let kind = if was_open { if_open } else { found };
        let transactions =
            if kind == ClusterKind::TXN { Some(transactions(&pd).await?.with_timeout(timeout)) } else { None };
        if let Some(client) = &transactions {
            self.transactions.get_or_init(|| client.clone());
        }
        let output = self.output.of(pd.cluster_id().0);
        let cluster =
            ClusterAccess::new(Arc::new(ClusterRegions::new(pd.clone(), self.admin.clone(), timeout)), transactions);
        Ok(Connected { cluster, output, was_open })
    }

    fn notation(&self) -> backup::Notation {
        self.output.keys.of_files()
    }

    fn amounts(&self, contents: Contents) -> Value {
        json!({ "pairs": contents.pairs, "bytes": contents.bytes, "seconds": self.began.elapsed().as_secs_f64() })
    }

    fn summary(&self, Contents { pairs, bytes: amount }: Contents) -> String {
        let elapsed = self.began.elapsed();
        format!("{pairs} pairs, {}, in {} ({})", bytes(amount), duration(elapsed), progress::rate(amount, elapsed))
    }

    /// The answer for programs, and the one for people.
    async fn describe(&self, done: &str, backup: &Backup<'_>) -> Result<(Value, String), BackupError> {
        let users = Saved::of(backup).await?.summary();
        let folder = backup.folder();
        let header = backup.header();
        let mut answer = self.amounts(backup.contents());
        for (name, value) in [
            ("folder", json!(folder.name())),
            ("kind", json!(header.kind.name())),
            ("start_key", json!(HexKey(&header.range.start).to_string())),
            ("end_key", json!(HexKey(&header.range.end).to_string())),
            ("began_ms", json!(header.began_ms)),
            ("timestamp", json!(header.timestamp.map(Timestamp::get))),
            ("stored_bytes", json!(backup.stored_bytes())),
            ("changes", json!(backup.changes())),
            ("users", json!(users)),
            ("span", json!(backup.span().as_ref().map(span_fields))),
        ] {
            answer[name] = value;
        }
        let age = Duration::from_millis(SystemWallClock.unix_ms().saturating_sub(header.began_ms));
        let kind =
            header.timestamp.map_or("raw".to_owned(), |timestamp| format!("transactional, at timestamp {timestamp}"));
        let mut rows = vec![
            ("backup", folder.name()),
            ("kind", kind),
            ("keys", self.output.keys.range(&header.range)),
            ("began", format!("{} ago", duration(age))),
            ("files", bytes(backup.stored_bytes())),
            (done, self.summary(backup.contents())),
        ];
        if let Some(span) = backup.span().filter(|span| span.start() < span.end()) {
            rows.extend([("changes", backup.changes().to_string()), ("restores", span_text(&span))]);
        }
        rows.extend(users.map(|users| ("users", users)));
        Ok((answer, card(&rows)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_whose_timestamps_are_behind_the_backup_gets_a_warning() {
        let at = |seconds: u64| Some(Timestamp::from_parts(seconds * 1000, 0));
        assert!(clock_warning(at(100), at(10)).is_some_and(|warning| warning.contains("1 min 30 s behind")));
        assert_eq!([at(100), at(101), None].map(|now| clock_warning(at(100), now)), [None, None, None]);
    }
}
