//! `raftyard ctl backup`, `restore`, `import` and `export`. This program moves the data; the crate `backup` does the work.

mod args;
mod files;
mod progress;
mod regions;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backup::{Backup, BackupError, BackupOptions, Cluster, Contents, Folder, RestoreOptions, Run};
use folders::S3Options;
use runtime::clock::{SystemWallClock, WallClock, entropy_seed};
use serde_json::{Value, json};
use types::ClusterKind;
use types::range::HexKey;

use self::args::FolderArgs;
pub use self::args::{BackupCommand, BulkCommand};
use self::regions::ClusterRegions;
use super::args::CtlArgs;
use super::confirm::confirm;
use super::data;
use super::error::CtlError;
use super::keys::Notation;
use super::output::{Output, bytes, card, duration};
use super::range::RangeArgs;

/// One of these commands, with the flags of all commands.
struct Bulk<'a> {
    args: &'a CtlArgs,
    admin: &'a client::admin::Cluster,
    output: Output,
    began: Instant,
}

pub async fn run(
    args: &CtlArgs,
    admin: &client::admin::Cluster,
    output: Output,
    command: &BulkCommand,
) -> Result<(), CtlError> {
    let bulk = Bulk { args, admin, output, began: Instant::now() };
    match command {
        BulkCommand::Backup(BackupCommand::Create { folder, range, rate }) => bulk.create(folder, range, *rate).await,
        BulkCommand::Backup(BackupCommand::Verify { folder }) => bulk.verify(folder).await,
        BulkCommand::Restore { folder, range, replace, rate } => bulk.restore(folder, range, *replace, *rate).await,
        BulkCommand::Import { file, no_header, api } => bulk.import(file, !no_header, api.as_deref()).await,
        BulkCommand::Export { file, range } => bulk.export(file.as_deref(), range).await,
    }
}

fn open(FolderArgs { folder, instance_role }: &FolderArgs) -> Result<Box<dyn Folder>, BackupError> {
    folders::open(folder, &S3Options { instance_role: *instance_role, ..S3Options::default() })
}

fn limit(rate: u64) -> Option<u64> {
    (rate > 0).then_some(rate)
}

impl Bulk<'_> {
    async fn create(&self, folder: &FolderArgs, range: &RangeArgs, rate: u64) -> Result<(), CtlError> {
        let (folder, range) = (open(folder)?, range.parse(self.output.keys)?);
        let (cluster, output) = self.connect(ClusterKind::Raw).await?;
        let run = Run { id: entropy_seed(), began_ms: SystemWallClock.unix_ms() };
        let options = BackupOptions { range, rate: limit(rate), progress: Some(progress::listener()) };
        let backup = backup::create(&cluster, &*folder, &options, run).await?;
        drop(options);
        self.show_backup(output, "made and verified", &*folder, &backup)
    }

    async fn verify(&self, folder: &FolderArgs) -> Result<(), CtlError> {
        let folder = open(folder)?;
        let backup = Backup::open(&*folder).await?;
        backup.verify(Some(&progress::listener())).await?;
        self.show_backup(self.output, "verified", &*folder, &backup)
    }

    async fn restore(&self, folder: &FolderArgs, range: &RangeArgs, replace: bool, rate: u64) -> Result<(), CtlError> {
        let (folder, range) = (open(folder)?, range.parse(self.output.keys)?);
        let backup = Backup::open(&*folder).await?;
        let (cluster, output) = self.connect(backup.header().kind).await?;
        if replace {
            let (keys, id) =
                (output.keys.range(&range.intersect(&backup.header().range)), output.cluster.unwrap_or_default());
            confirm(self.args.yes, &format!("The backup replaces all data of cluster {id} in the range {keys}."))?;
        }
        let options = RestoreOptions { range, replace, rate: limit(rate), progress: Some(progress::listener()) };
        let contents = backup::restore(&cluster, &backup, &options).await?;
        drop(options);
        Ok(output.show(&self.amounts(contents), || format!("restored and compared {}", self.summary(contents)))?)
    }

    async fn import(&self, file: &Path, has_header: bool, api: Option<&str>) -> Result<(), CtlError> {
        let wanted = api.and_then(ClusterKind::from_name);
        let (cluster, output) = self.connect(wanted.unwrap_or_default()).await?;
        if wanted.is_some_and(|wanted| wanted != cluster.kind()) {
            return Err(CtlError::Usage(format!("the cluster is of the kind {}: leave --api out", cluster.kind())));
        }
        let contents = files::import(&cluster, file, self.notation(), has_header).await.map_err(|failure| {
            let state = if failure.has_begun {
                "some pairs may be written, and the import may be repeated"
            } else {
                "nothing was written"
            };
            eprintln!("{state}");
            failure.error
        })?;
        Ok(output.show(&self.amounts(contents), || format!("imported {}", self.summary(contents)))?)
    }

    async fn export(&self, file: Option<&Path>, range: &RangeArgs) -> Result<(), CtlError> {
        let range = range.parse(self.output.keys)?;
        let (cluster, output) = self.connect(ClusterKind::Raw).await?;
        let contents = files::export(&cluster, &range, file, self.notation()).await?;
        let summary = format!("exported {}", self.summary(contents));
        if files::is_standard_output(file) {
            eprintln!("{summary}");
            return Ok(());
        }
        Ok(output.show(&self.amounts(contents), || summary)?)
    }

    /// The cluster, and the output that names it. An open cluster is treated as one of the kind `if_open`.
    async fn connect(&self, if_open: ClusterKind) -> Result<(Cluster, Output), CtlError> {
        let timeout = Duration::from_secs(self.args.timeout);
        let pd = data::connect(self.args, timeout).await?;
        let kind = Some(self.admin.kind().await?).filter(|kind| *kind != ClusterKind::Open).unwrap_or(if_open);
        let transactions =
            (kind == ClusterKind::TXN).then(|| client::layer::transactions(pd.clone()).with_timeout(timeout));
        let output = self.output.of(pd.cluster_id().0);
        Ok((Cluster::new(Arc::new(ClusterRegions::new(pd, timeout)), transactions), output))
    }

    fn notation(&self) -> backup::Notation {
        if self.output.keys == Notation::Hex { backup::Notation::Hex } else { backup::Notation::Text }
    }

    fn amounts(&self, contents: Contents) -> Value {
        json!({ "pairs": contents.pairs, "bytes": contents.bytes, "seconds": self.began.elapsed().as_secs_f64() })
    }

    fn summary(&self, Contents { pairs, bytes: amount }: Contents) -> String {
        let elapsed = self.began.elapsed();
        format!("{pairs} pairs, {}, in {} ({})", bytes(amount), duration(elapsed), progress::rate(amount, elapsed))
    }

    fn show_backup(
        &self,
        output: Output,
        done: &str,
        folder: &dyn Folder,
        backup: &Backup<'_>,
    ) -> Result<(), CtlError> {
        let (header, mut answer) = (backup.header(), self.amounts(backup.contents()));
        for (name, value) in [
            ("folder", json!(folder.name())),
            ("kind", json!(header.kind.name())),
            ("start_key", json!(HexKey(&header.range.start).to_string())),
            ("end_key", json!(HexKey(&header.range.end).to_string())),
            ("began_ms", json!(header.began_ms)),
            ("timestamp", json!(header.timestamp.map(types::Timestamp::get))),
            ("stored_bytes", json!(backup.stored_bytes())),
        ] {
            answer[name] = value;
        }
        let age = Duration::from_millis(SystemWallClock.unix_ms().saturating_sub(header.began_ms));
        let kind =
            header.timestamp.map_or("raw".to_owned(), |timestamp| format!("transactional, at timestamp {timestamp}"));
        let rows = [
            ("backup", folder.name()),
            ("kind", kind),
            ("keys", output.keys.range(&header.range)),
            ("began", format!("{} ago", duration(age))),
            ("files", bytes(backup.stored_bytes())),
            (done, self.summary(backup.contents())),
        ];
        Ok(output.show(&answer, || card(&rows))?)
    }
}
