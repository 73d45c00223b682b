//! A server's part in the rebuild of its damaged store (H5). The coordinator decides; the server asks, and moves files.

use std::path::{Path, PathBuf};
use std::time::Duration;

use client::{PdClient, PdConfig, PdError};
use engine::{Damage, DamageKind, Disk, SectorWatch, StoreIdent, Suspicion};
use parking_lot::Mutex;
use proto::coordinator::{Repair, Server};
use proto::pdpb::{ErrorType, StoreStats};
use runtime::clock::{Clock, MonotonicClock, entropy_seed};
use slog::{Logger, info, warn};
use snapshot::DataDisk;
use store::Soundness;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use types::{StoreId, level};

use super::store_id;
use crate::data_dir::identity::Identity;
use crate::data_dir::role::demanded_level;
use crate::data_dir::{damaged, intent};
use crate::error::NodeError;
use crate::http::status::Starting;

/// The pause between two questions of a store with shut engines.
const PAUSE: Duration = Duration::from_secs(1);

/// The pause between two reads of a file that keeps the engines shut.
const CHECK_PAUSE: Duration = Duration::from_secs(10);

/// A store that has run for so long at a new address is no old copy: the other stores would have refused it (H3).
const SETTLING: Duration = Duration::from_secs(60);

/// The identity of a directory that can ask for the permit without its engines.
pub(crate) fn rebuild_requester(dir: &Path) -> Option<Identity> {
    Identity::read(dir).filter(|_| demanded_level(dir) >= level::REBUILD && damaged::can_move(dir))
}

fn server(dir: &Path, identity: &Identity, address: &str) -> Server {
    let has_moved = identity.address != address;
    let has_diverged = !damaged::diverged(dir).is_empty();
    let mut set_aside = damaged::stores(dir);
    set_aside.retain(|store| !damaged::is_foreign(dir, *store, identity.ident.cluster));
    Server { address: address.to_owned(), has_moved, has_diverged, is_shut: false, set_aside }
}

/// Why a store's engines stay shut.
pub(crate) enum WhyShut {
    /// The file `DAMAGED` says so.
    Damage(Damage),
    /// The store cannot run without a file that gives EIO. The text is the error.
    FailedRead(String, SectorWatch),
}

impl WhyShut {
    /// Reads the file again, as the scrubber of a running store would (H2). Returns `None` if that succeeds.
    fn check(self, disk: &DataDisk, clock: &dyn Clock) -> Option<Self> {
        let Self::FailedRead(cause, mut watch) = self else { return Some(self) };
        let is_eio = disk.read_again(&cause).err()?.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
        let damage = Damage { kind: DamageKind::Unreadable, cause };
        let is_bad_sector = watch.has_failed_again(clock.now(), is_eio && disk.probe(&damage.cause));
        if is_bad_sector && disk.mark_damaged(&damage).is_ok() {
            return Some(Self::Damage(damage));
        }
        Some(Self::FailedRead(damage.cause, watch))
    }

    fn soundness(&self, now: types::Instant) -> Soundness {
        match self {
            Self::Damage(damage) => Soundness { damage: Some(damage.clone()), ..Soundness::default() },
            Self::FailedRead(cause, watch) => {
                let suspicion = Suspicion { cause: cause.clone(), awaits: watch.awaits(now) };
                Soundness { suspicion: Some(suspicion), ..Soundness::default() }
            }
        }
    }
}

/// The steps of a rebuild during which no engine is open. They block on the disk.
pub(crate) struct Shut<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) address: &'a str,
    pub(crate) config: PdConfig,
    pub(crate) starting: &'a Starting,
    pub(crate) logger: &'a Logger,
}

impl Shut<'_> {
    /// Asks for the permit until the coordinator gives it, and decides the rebuild. Returns without that decision if
    /// the file that has kept the engines shut can be read again.
    pub(crate) async fn await_permit(
        &self,
        identity: &Identity,
        mut reason: WhyShut,
        disk: &DataDisk,
    ) -> Result<(), NodeError> {
        let store = identity.ident.store;
        let pd = self.client(identity);
        let server = server(self.dir, identity, self.address);
        let used_size = damaged::store_bytes(self.dir);
        let clock = MonotonicClock::new();
        let mut checked = clock.now();
        let mut told = None;
        loop {
            if clock.now().since(checked) >= CHECK_PAUSE {
                let Some(later) = reason.check(disk, &clock) else {
                    warn!(self.logger, "the file can be read again, so the store opens");
                    self.starting.show_damage(None);
                    return Ok(());
                };
                (reason, checked) = (later, clock.now());
            }
            let (WhyShut::Damage(Damage { cause, .. }) | WhyShut::FailedRead(cause, _)) = &reason;
            let found = reason.soundness(clock.now());
            let waits = match found.damage {
                Some(_) => format!("store {store} is damaged ({cause}), and only waits for its rebuild"),
                None => {
                    format!("store {store} cannot read a file ({cause}), and waits for the file or for its rebuild")
                }
            };
            self.starting.show_damage(Some((cause, found.damage.is_some())));
            if told.is_none() {
                self.starting.wait_for(&waits);
            }
            let request = node::agent::rebuild_request(identity.ident, found, server.clone());
            let (capacity, available) = disk.space().map_or((0, 0), |space| (space.capacity, space.available));
            let detail = match pd.store_heartbeat(&StoreStats { capacity, available, used_size, ..request }).await {
                Ok(answer) => match answer.repair.unwrap_or_default() {
                    Repair { may_rebuild: true, .. } => return damaged::begin(self.dir).map_err(self.unwritable()),
                    Repair { detail, .. } => detail,
                },
                Err(PdError::Refused { kind: ErrorType::StoreTombstone, .. }) => {
                    return Err(NodeError::Removed { store });
                }
                Err(error) => error.to_string(),
            };
            if told.as_ref() != Some(&detail) {
                warn!(self.logger, "{waits}"; "state" => &detail);
                self.starting.wait_for(format!("{waits}: {detail}"));
                told = Some(detail);
            }
            sleep(PAUSE).await;
        }
    }

    /// Sets the store aside, and leaves the intent of a new one. With an intent the server founds no cluster, joins no
    /// other one, and keeps its users (J6).
    pub(crate) async fn set_aside(&self) -> Result<(), NodeError> {
        let identity = damaged::gather(self.dir).map_err(self.unwritable())?;
        let old = identity.ident;
        let pd = self.client(&identity);
        let store = loop {
            match store_id::choose(&pd).await {
                Ok(id) => break StoreId(id),
                Err(error) => self.starting.wait_for(format!("the rebuilt store waits for its new id: {error}")),
            }
            sleep(PAUSE).await;
        };
        intent::write(self.dir, StoreIdent { store, instance: entropy_seed().into(), ..old })?;
        // After the intent: from here on a start takes the directory for a new store.
        damaged::finish(self.dir, old.store).map_err(self.unwritable())?;
        self.starting.show_damage(None);
        warn!(self.logger, "the damaged store is set aside, and the server joins as a new store";
            "old_store_id" => old.store.0, "store_id" => store.0);
        Ok(())
    }

    fn client(&self, identity: &Identity) -> PdClient {
        PdClient::of_cluster(self.config.clone(), identity.ident.cluster, self.logger.clone())
    }

    fn unwritable(&self) -> impl FnOnce(std::io::Error) -> NodeError {
        |source| NodeError::DataDir { data_dir: self.dir.display().to_string(), source }
    }
}

/// Adds the server's part to the heartbeats of a running store, and carries out their answers.
pub(crate) struct Rebuilder {
    dir: PathBuf,
    ident: StoreIdent,
    server: Mutex<Server>,
    started: Instant,
    logger: Logger,
}

impl Rebuilder {
    /// Blocks on the disk. `None` for a store that can only report.
    pub(crate) fn open(dir: &Path, ident: StoreIdent, address: &str, logger: &Logger) -> Option<Self> {
        let known = Identity::read(dir).filter(|known| known.ident.instance == ident.instance);
        let identity = known.or_else(|| note_identity(dir, ident, address, logger))?;
        let server = Mutex::new(server(dir, &identity, address));
        damaged::can_move(dir).then(|| Self {
            dir: dir.to_owned(),
            ident,
            server,
            started: Instant::now(),
            logger: logger.clone(),
        })
    }

    pub(super) async fn add_to(&self, stats: &mut StoreStats) {
        let soundness = stats.soundness.get_or_insert_default();
        let mut server = self.server.lock().clone();
        let is_sound = soundness.damage.is_none() && soundness.suspicion.is_none();
        if !is_sound {
            let dir = self.dir.clone();
            server.has_diverged = spawn_blocking(move || !damaged::diverged(&dir).is_empty()).await.unwrap_or(true);
        }
        if server.has_moved && is_sound && self.started.elapsed() >= SETTLING {
            let (dir, ident, address, logger) =
                (self.dir.clone(), self.ident, server.address.clone(), self.logger.clone());
            let noted = spawn_blocking(move || note_identity(&dir, ident, &address, &logger)).await;
            self.server.lock().has_moved = !matches!(noted, Ok(Some(_)));
        }
        soundness.server = Some(server);
    }

    /// True when the rebuild is decided. The store must end then, and the next start goes on.
    pub(super) async fn follow(&self, repair: &Repair) -> bool {
        for &store in &repair.replaced {
            self.server.lock().set_aside.retain(|kept| *kept != store);
            let (dir, logger) = (self.dir.clone(), self.logger.new(slog::o!("old_store_id" => store)));
            // It may take long, and the heartbeats go on.
            spawn_blocking(move || match damaged::delete(&dir, store) {
                Ok(()) => info!(logger, "the damaged store is replaced, and its data are deleted"),
                Err(error) => warn!(logger, "delete the damaged store's folder by hand"; "reason" => %error),
            });
        }
        if !repair.may_rebuild {
            return false;
        }
        let dir = self.dir.clone();
        let begun = spawn_blocking(move || damaged::begin(&dir)).await.unwrap_or_else(|ended| Err(ended.into()));
        begun.inspect_err(|error| warn!(self.logger, "the rebuild cannot begin"; "reason" => %error)).is_ok()
    }
}

/// A full disk must not keep the store from running.
fn note_identity(dir: &Path, ident: StoreIdent, address: &str, logger: &Logger) -> Option<Identity> {
    let identity = Identity { ident, address: address.to_owned() };
    let written = identity.write(dir);
    written
        .inspect_err(|error| warn!(logger, "the file IDENT is not written"; "reason" => %error))
        .ok()
        .map(|()| identity)
}
