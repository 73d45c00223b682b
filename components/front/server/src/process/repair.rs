//! How a server starts and goes on when its directory is damaged (H5), or is a copy (H7).

use std::path::Path;

use coordinator::discovery::HostedError;
use engine::{Damage, DamageKind, Disk, SectorWatch};
use observe::Registry;
use slog::{Logger, warn};
use snapshot::DataDisk;

use super::observer::Cause;
use super::store::StoreNode;
use crate::cluster::rebuild::{WhyShut, rebuild_requester};
use crate::config::Config;
use crate::data_dir::identity::Identity;
use crate::data_dir::{copy, damaged};
use crate::error::NodeError;
use crate::setback::Setback;

/// What a start does about damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// The store only reports it.
    Report,
    /// The store serves what it can, until its server may rebuild it.
    Rebuild,
    /// The engines stay shut, and the server only asks for the permit.
    StayShut,
    /// The same, but only until the file that `READ_ERROR` names can be read again.
    AwaitFile,
}

/// What the process does after its store has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterFailure {
    /// It ends.
    Exit,
    /// It ends, and no restart helps: its directory is a copy.
    ExitForGood,
    /// It starts the store again, after [`kill_for_restart`](StoreNode::kill_for_restart).
    Start(OnDamage),
}

impl StoreNode {
    /// Starts a store as [`start_telling`](Self::start_telling) does, for a process that follows
    /// [`after_failure`](Self::after_failure). Such a server can rebuild its store.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub fn start_repairing(
        config: &Config,
        on_damage: OnDamage,
        logger: &Logger,
        on_wait: &dyn Fn(),
    ) -> Result<Self, NodeError> {
        let dir = &config.server.data_dir;
        let on_damage = if config.server.single { OnDamage::Report } else { on_damage };
        let start =
            |on_damage| Self::launch(config, on_damage, &Registry::new(), logger, on_wait, &|_, resolver| resolver);
        let can_wait = || on_damage == OnDamage::Rebuild && rebuild_requester(dir).is_some();
        match start(on_damage) {
            Err(error) if error.is_failed_read() => {
                let Ok(disk) = DataDisk::open(dir) else { return Err(error) };
                let has_failed_before = disk.failed_read().is_some();
                embed::engines::note_failed_read(&disk, &first_clause(&error), logger);
                if has_failed_before && can_wait() {
                    warn!(logger, "the store does not open, because a file cannot be read"; "reason" => %error);
                    return start(OnDamage::AwaitFile);
                }
                Err(error)
            }
            Err(error) if error.is_damage() && can_wait() => {
                let Ok(disk) = DataDisk::open(dir) else { return Err(NodeError::Damaged(Box::new(error))) };
                if disk.damage().is_some() {
                    warn!(logger, "the damaged store does not open"; "reason" => %error);
                    return start(OnDamage::StayShut);
                }
                let damage = Damage { kind: DamageKind::Unreadable, cause: first_clause(&error) };
                if let Err(cause) = disk.mark_damaged(&damage) {
                    warn!(logger, "the file DAMAGED is not written: the next start tries again"; "reason" => %cause);
                }
                Err(NodeError::Damaged(Box::new(error)))
            }
            started => started,
        }
    }

    /// What the store's [`failure`](Self::failure) means for an operator.
    pub fn setback(&self) -> Option<Setback> {
        self.started.role.observer.setback()
    }

    /// What follows the store's [`failure`](Self::failure).
    pub fn after_failure(&self, config: &Config) -> AfterFailure {
        let dir = &config.server.data_dir;
        let disk = &self.handle().engines().disk;
        let can_wait = rebuild_requester(dir).is_some();
        let is_marked = disk.damage().is_some_and(|damage| damage.kind == DamageKind::Unreadable);
        // With either file no compaction runs, so the store may last, and vote. It gets one such try.
        let has_had_try = self.handle().soundness().is_held_since_start;
        let next = |shut| AfterFailure::Start(if has_had_try { shut } else { OnDamage::Rebuild });
        match self.started.role.observer.cause() {
            Some(Cause::Copy) => AfterFailure::ExitForGood,
            _ if config.server.single => AfterFailure::Exit,
            _ if damaged::has_begun(dir) => AfterFailure::Start(OnDamage::Rebuild),
            // After that, because a rebuild ends with the removal of the old store.
            Some(Cause::Removed) => AfterFailure::ExitForGood,
            Some(Cause::Damage) if can_wait && is_marked => next(OnDamage::StayShut),
            Some(Cause::FailedRead) if can_wait && disk.failed_read().is_some() => next(OnDamage::AwaitFile),
            _ => AfterFailure::Exit,
        }
    }
}

/// What a store says when it must not open its engines, and can ask for the permit instead.
pub(super) fn shut_store(dir: &Path, on_damage: OnDamage) -> Option<(Identity, WhyShut, DataDisk)> {
    let identity = rebuild_requester(dir).filter(|_| on_damage != OnDamage::Report && !damaged::has_begun(dir))?;
    let disk = DataDisk::open(dir).ok().filter(|disk| !disk.is_banned())?;
    let reason = match (disk.damage(), on_damage) {
        (Some(damage), _) if damage.kind == DamageKind::WentBack => WhyShut::Damage(damage),
        (damage, OnDamage::StayShut) => WhyShut::Damage(damage?),
        // The file `DAMAGED` may be there too. But with that alone the store can run, and its vote may be needed.
        (_, OnDamage::AwaitFile) => WhyShut::FailedRead(disk.failed_read()?, SectorWatch::default()),
        (_, OnDamage::Report | OnDamage::Rebuild) => return None,
    };
    Some((identity, reason, disk))
}

/// Marks the directory if the error says that it has lost against another one (C15), and names the directory.
pub(super) fn note_copy(dir: &Path, error: NodeError, logger: &Logger) -> NodeError {
    let NodeError::Hosted(HostedError::Copy { store, address }) = error else { return error };
    let proof = format!("store {store} runs already at {address}");
    if let Err(error) = copy::mark(dir, &proof) {
        warn!(logger, "the file COPY is not written: keep this server off"; "reason" => %error);
    }
    NodeError::Copy { data_dir: dir.display().to_string(), proof }
}

/// The finding of an error, without its advice.
fn first_clause(error: &NodeError) -> String {
    error.to_string().split("; ").next().unwrap_or_default().to_owned()
}
