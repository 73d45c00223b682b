//! `raftyard ctl etcd restore`: the checks of the cluster, the order of the steps, and what the operator sees (M1, M2).

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use backup::{Progress, Stage};
use client::admin::AdminClient;
use etcd::snapshot::{FileError, Restore, RestoreError, SnapshotFile, Source};
use futures::TryFutureExt;
use rights::{Change, Key, NamedPrefix, Policy, Quota, ROOT, Secret};
use serde_json::json;
use types::{ClusterId, ClusterKind, KeyRange};

use crate::ctl::args::{CtlArgs, EtcdRestoreArgs};
use crate::ctl::backup::{etcd_port, progress, users};
use crate::ctl::confirm::confirm;
use crate::ctl::data::connect;
use crate::ctl::error::CtlError;
use crate::ctl::key_client::finish;
use crate::ctl::output::{Output, bytes, card, duration, list};
use crate::hints::tell;

const UNFINISHED: &str = "no etcd port serves until a restore is finished: repeat the command, unless another one runs";

struct OpenFile {
    file: File,
    size: u64,
}

impl OpenFile {
    fn new(path: &Path) -> io::Result<Self> {
        // Before the opening: that of a pipe waits for a writer.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is a directory or a pipe: give the file of `etcdctl snapshot save`"));
        }
        let file = File::open(path)?;
        Ok(Self { size: file.metadata()?.len(), file })
    }
}

impl Source for OpenFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, place: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(buffer, place)
    }
}

/// Shows the progress of a stage, which counts bytes up to a total.
fn meter(stage: Stage, total: u64) -> impl Fn(u64) + Sync {
    let listener = progress::listener();
    let so_far = AtomicU64::new(0);
    move |more| {
        let done = so_far.fetch_add(more, Ordering::Relaxed) + more;
        listener(Progress { stage, bytes: done, done, total });
    }
}

fn refusal(path: &Path, error: &FileError) -> CtlError {
    CtlError::Snapshot { file: path.display().to_string(), cause: error.to_string() }
}

pub async fn run(
    args: &CtlArgs,
    admin: &AdminClient,
    kind: ClusterKind,
    output: Output,
    wanted: &EtcdRestoreArgs,
) -> Result<(), CtlError> {
    let began = Instant::now();
    if !matches!(kind, ClusterKind::TXN | ClusterKind::Open) {
        return Err(CtlError::NoTransactions(kind));
    }
    crate::ctl::check_right(args, admin.auth()).await?;
    etcd_port::level_refusal(admin).await?.map_or(Ok(()), Err)?;
    let source = OpenFile::new(&wanted.file).map_err(|error| refusal(&wanted.file, &error.into()))?;
    // The file is read twice: for its hash, and for its pages.
    let checked = meter(Stage::Verifying, source.size);
    let file = SnapshotFile::open(&source, !wanted.skip_users, &mut move |bytes| checked(bytes / 2));
    let file = file.map_err(|error| refusal(&wanted.file, &error))?;
    let total = file.bytes_in(&KeyRange::all());

    let pd = connect(args, args.timeout()).await?;
    let cluster = pd.cluster_id();
    let client = client::layer::transactions(pd).with_timeout(args.timeout());
    let present = users::check_quotas(admin, &KeyRange::prefix(etcd::PREFIX), |part| file.bytes_in(part)).await?;
    let run = Run { admin, client: &client, cluster, wanted, file: &file };
    let outcome = async {
        let has_data = run.check(kind, &present).await?;
        if wanted.dry_run {
            if has_data {
                tell("the restore would delete the present keys and leases of the etcd port");
            }
            return Ok(());
        }
        if has_data {
            confirm(
                args.yes,
                &format!("The file replaces all keys and leases of the etcd port of cluster {}.", cluster.0),
            )?;
        }
        Box::pin(run.restore(total)).await
    };
    finish(Some(&client), outcome.await).await?;

    let Policy { users, roles, enabled, .. } = &file.policy;
    let (kept, added): (Vec<&String>, Vec<&String>) = users.keys().partition(|name| present.users.contains_key(*name));
    if added.iter().any(|name| users[*name].roles.contains(ROOT)) {
        tell("the role root covers the whole cluster here, and not only the etcd port");
    }
    if *enabled && !present.enabled {
        tell(
            "warning: rights were on in the file, and are OFF here: run `raftyard ctl auth enable` before clients come",
        );
    }
    let answer = json!({
        "dry_run": wanted.dry_run, "revision": file.revision, "pairs": file.key_count(), "bytes": total,
        "leases": file.lease_count(), "added_users": added, "kept_users": kept, "roles": Vec::from_iter(roles.keys()),
        "were_rights_on": enabled, "seconds": began.elapsed().as_secs_f64(),
    });
    output.show(&answer, || {
        let done = if wanted.dry_run {
            "checked: the file can be restored, and nothing was changed".to_owned()
        } else {
            format!("restored and compared in {}: now start the servers with --etcd-addr", duration(began.elapsed()))
        };
        let facts = card(&[
            ("revision", file.revision.to_string()),
            ("keys", format!("{}, with {}", file.key_count(), bytes(total))),
            ("leases", file.lease_count().to_string()),
            ("new users", list(added.iter().map(ToString::to_string))),
            ("users that stay as they are", list(kept.iter().map(ToString::to_string))),
            ("roles", list(roles.keys().cloned())),
        ]);
        format!("{facts}\n\n{done}")
    })
}

pub async fn give_up(args: &CtlArgs, admin: &AdminClient, kind: ClusterKind, output: Output) -> Result<(), CtlError> {
    let is_given_up = match kind {
        ClusterKind::TXN => {
            if etcd_port::is_on(admin).await? {
                return Err(CtlError::Usage(
                    "an etcd port is on: first restart all servers without --etcd-addr".to_owned(),
                ));
            }
            confirm(
                args.yes,
                "The etcd port keeps the part of the keys that an unfinished restore has left, and ends all leases.",
            )?;
            let client = client::layer::transactions(connect(args, args.timeout()).await?).with_timeout(args.timeout());
            let level = crate::ctl::upgrade::level(admin).await?;
            finish(Some(&client), etcd::snapshot::give_up(&client, level).await.map_err(failure)).await?
        }
        // A question to the stores would decide the kind (T21).
        ClusterKind::Open => false,
        other => return Err(CtlError::NoTransactions(other)),
    };
    let told = if is_given_up {
        "given up: the etcd port may now have a part of its keys"
    } else {
        "no restore is unfinished"
    };
    output.show(&json!({ "given_up": is_given_up }), || told.to_owned())
}

fn failure(error: RestoreError) -> CtlError {
    if let RestoreError::Txn(error) = error { error.into() } else { CtlError::NotRestored(error.to_string()) }
}

struct Run<'a> {
    admin: &'a AdminClient,
    client: &'a txn::Client,
    cluster: ClusterId,
    wanted: &'a EtcdRestoreArgs,
    file: &'a SnapshotFile<'a>,
}

impl Run<'_> {
    fn failure(&self, error: RestoreError) -> CtlError {
        match error {
            RestoreError::File(error) => refusal(&self.wanted.file, &error),
            other => failure(other),
        }
    }

    /// `None` if the file gives no users and no roles.
    fn import(&self) -> Option<Change> {
        let saved = &self.file.policy;
        (!saved.users.is_empty() || !saved.roles.is_empty()).then(|| Change::Import { saved: Box::new(saved.clone()) })
    }

    async fn check_port(&self) -> Result<(), CtlError> {
        Ok(etcd_port::refusal(self.admin, self.client, self.cluster).await?.map_or(Ok(()), Err)?)
    }

    /// Says whether the restore deletes keys or leases.
    async fn check(&self, kind: ClusterKind, present: &Policy) -> Result<bool, CtlError> {
        if self.file.policy.enabled && !present.enabled && !self.wanted.without_rights {
            return Err(CtlError::NotRestored(
                "rights were on in the file, and are off here, so each client could use all keys: first run \
                 `raftyard ctl user add admin --role root` and `raftyard ctl auth enable`, or give --without-rights"
                    .to_owned(),
            ));
        }
        // The quota would stop the restore after its deletes, unless the values compress well.
        let is_exceeded = |(prefix, quota): &(&Key, &Quota)| {
            let keys = KeyRange::prefix(&prefix.0);
            etcd_port::has_keys_in(&keys) && self.file.bytes_in(&keys) >= quota.bytes
        };
        if let Some((prefix, _)) = present.quotas.iter().find(is_exceeded) {
            let keys = NamedPrefix(&prefix.0);
            let remedy = keys.remove_quota();
            return Err(CtlError::NotRestored(format!("it has more than the quota of {keys}: {remedy} first")));
        }
        // The coordinator's leader makes the same change later. No grant of the file depends on the prefix of leases.
        if let Some(Err(error)) =
            self.import().map(|change| present.changed(change, Some("raftyard/"), &mut Secret::default))
        {
            return Err(CtlError::NotRestored(format!("{error}; --skip-users leaves the file's users and roles out")));
        }
        if let Some(lead) = Restore::lead(self.client, self.file).await.map_err(|error| self.failure(error))? {
            tell(&format!("the file's revision is {} ahead of the cluster's: a restore waits for it", duration(lead)));
        }
        // A question to the stores would decide the kind of an open cluster (T21), which has no keys and no port.
        if kind == ClusterKind::Open {
            return Ok(false);
        }
        self.check_port().await?;
        Restore::check(self.client, self.wanted.replace).await.map_err(|error| self.failure(error))
    }

    async fn add_users(&self) -> Result<(), CtlError> {
        let Some(change) = self.import() else { return Ok(()) };
        let refused = |error| CtlError::NotRestored(format!("its users cannot be added: {error}"));
        self.admin.change_auth(&change).await?.map(drop).map_err(refused)
    }

    async fn restore(&self, total: u64) -> Result<(), CtlError> {
        let failure = |error| self.failure(error);
        let restore = Restore::begin(self.client, self.file, self.wanted.replace).await.map_err(failure)?;
        // After the marker: a port that starts later waits for it, and one that has started earlier shows now.
        // The users come before the first delete, because the coordinator may still refuse them.
        if let Err(error) = self.check_port().and_then(|()| self.add_users()).await {
            restore.abandon().await.map_err(failure).inspect_err(|_| tell(UNFINISHED))?;
            return Err(error);
        }
        let steps = async {
            tell("step 1 of 4: deleting the port's keys; after an interruption, repeat this command");
            restore.clear().await.map_err(failure)?;
            tell("step 2 of 4: writing the leases and keys");
            restore.load(&meter(Stage::Writing, total)).await.map_err(failure)?;
            tell("step 3 of 4: reading them back");
            restore.compare(&meter(Stage::Comparing, total)).await.map_err(failure)?;
            tell("step 4 of 4: finishing");
            restore.finish(self.cluster).await.map_err(failure)
        };
        steps.await.inspect_err(|_| tell(UNFINISHED))
    }
}
