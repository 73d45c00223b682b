//! A node: a disk, a clock, and the process that runs on them, if one does.
//!
//! Nothing here knows the schedule or another node. A process gives its packets and its timers to its `cell`, and the
//! world takes them up.
//!
//! Reading order: this file, `cell`, `due`, `clock`, `engines`. The other files hold the state of one side of a
//! process.

pub(crate) mod agent;
mod agent_calls;
pub(crate) mod cell;
pub(crate) mod clock;
pub(crate) mod coordinator_node;
pub(crate) mod direct_moves;
pub(crate) mod due;
pub(crate) mod engines;
pub(crate) mod exchange;
pub(crate) mod executor;
pub(crate) mod guests;
pub(crate) mod member;
pub(crate) mod requests;
pub(crate) mod session;
pub(crate) mod streams;
pub(crate) mod tasks;
pub(crate) mod txn;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::Hosted;
use coordinator::{Coordinator, Leadership, StoreJournal, home_region};
use engine::StoreIdent;
use engine::memory::MemDisk;
use node::agent::Join;
use observe::{CoordinatorMetrics, Registry, StoreMetrics};
use region::Role;
use runtime::clock::Clock;
use store::{Engines, Stepper, Store, StoreConfig, StoreEnv, StoreError, StoreObserver};
use types::seed::Seed;
use types::{InstanceId, Instant, RegionDescriptor, StoreId};

use self::agent::{AgentDriver, Calls};
use self::cell::{Cell, Life};
use self::clock::Timepiece;
use self::coordinator_node::{CoordinatorObserver, WatchedJournal};
use self::requests::StalledReads;
use self::session::Session;
use self::streams::Streams;
use self::tasks::Tasks;
use self::txn::server::Server;
use crate::chance::Dice;

/// The store that holds the coordinator's region. Its id is of a space of its own in production; here it must be told
/// from the others in a trace.
pub(crate) const HOME: StoreId = StoreId(100);

/// What a node is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Store,
    Coordinator,
}

/// When a poller has its next round.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Turn {
    pub(crate) is_planned: bool,
    pub(crate) free_at: Instant,
}

/// A process whose store is not open yet: it talks to the coordinator first.
pub(crate) struct Joining {
    pub(crate) life: Life,
    pub(crate) engines: Engines,
    pub(crate) ident: StoreIdent,
    /// `None` in a process that asks no coordinator.
    pub(crate) join: Option<Join>,
    pub(crate) bootstrapped: bool,
}

/// A process at work.
pub(crate) struct Running {
    pub(crate) life: Life,
    pub(crate) ident: StoreIdent,
    pub(crate) stepper: Stepper,
    pub(crate) metrics: Arc<StoreMetrics>,
    pub(crate) raft: Vec<Turn>,
    pub(crate) apply: Vec<Turn>,
    pub(crate) writers: Vec<Turn>,
    /// When the log writers end the last of their writes.
    pub(crate) written_at: Instant,
    pub(crate) reads: Turn,
    pub(crate) stalled_reads: StalledReads,
    pub(crate) lifecycle: Turn,
    pub(crate) snapshots: Turn,
    pub(crate) streams: Streams,
    /// Only in a store of a cluster with a coordinator.
    pub(crate) agent: Option<AgentDriver>,
    /// Connections to other stores, by the index of their node.
    pub(crate) sessions: BTreeMap<usize, Session>,
    /// Connections from other stores: which life of them opened the newest, and of which disk.
    pub(crate) accepted: BTreeMap<usize, (u64, InstanceId)>,
    /// Only in the process of the single coordinator.
    pub(crate) single: Option<Coordinator>,
    /// Only in a store that hosts the coordinator, or may.
    pub(crate) hosted: Option<Hosted>,
    /// Only in a store of a cluster that does not begin raw.
    pub(crate) server: Option<Server>,
    pub(crate) upkeeps: u64,
    /// Whether the process stops as soon as it has handed its coordinator over.
    pub(crate) is_stopping: bool,
    /// When the guests are woken next, by the process's own clock.
    pub(crate) guests_at: Option<Instant>,
}

/// A node's process.
pub(crate) enum Process {
    /// None.
    Down,
    Joining(Box<Joining>),
    Running(Box<Running>),
}

/// Why a node does not come back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Its disk is damaged, and it refuses to open.
    Damaged,
    /// Its disk was emptied, and it came back under its old id: the other stores refuse it.
    Wiped,
    /// It is thrown away.
    Scrapped,
    /// A recovery goes on without it. It keeps its disk, and is off while it is away.
    Failed,
}

/// One node.
pub(crate) struct Node {
    pub(crate) part: Part,
    pub(crate) store: StoreId,
    pub(crate) cell: Arc<Cell>,
    pub(crate) disk: MemDisk,
    pub(crate) time: Timepiece,
    pub(crate) process: Process,
    /// Where its process listens.
    pub(crate) address: String,
    /// Only while a process runs, in a cluster with a hosted coordinator.
    pub(crate) tasks: Option<Tasks>,
    pub(crate) paused_until: Instant,
    /// Until when its apply pollers get no turn.
    pub(crate) apply_rests_until: Instant,
    /// Until when its threads are late.
    pub(crate) is_crowded_until: Instant,
    pub(crate) loss: Option<Loss>,
    /// Whether it belongs to the cluster; a spare one does not yet.
    pub(crate) is_in_service: bool,
    /// Whether the coordinator has seen it off for good.
    pub(crate) has_left: bool,
    /// It is away, and stays off.
    pub(crate) is_away: bool,
    /// A start is planned.
    pub(crate) is_starting: bool,
    /// Its next process has the setting for keys that expire.
    pub(crate) keeps_ends: bool,
    /// The ident that it chose before the coordinator had heard of it; on disk, beside the engines.
    pub(crate) intent: Option<StoreIdent>,
    /// The calls of its process to the coordinator.
    pub(crate) calls: Calls,
    /// The regions that it was born with, for the day when its disk is emptied.
    pub(crate) birth_regions: Vec<RegionDescriptor>,
    pub(crate) dice: Dice,
}

impl Node {
    pub(crate) fn life(&self) -> Option<&Life> {
        match &self.process {
            Process::Down => None,
            Process::Joining(joining) => Some(&joining.life),
            Process::Running(running) => Some(&running.life),
        }
    }

    pub(crate) fn running(&self) -> Option<&Running> {
        match &self.process {
            Process::Running(running) => Some(running),
            _ => None,
        }
    }

    pub(crate) fn running_mut(&mut self) -> Option<&mut Running> {
        match &mut self.process {
            Process::Running(running) => Some(running),
            _ => None,
        }
    }

    /// The `Hosted` of a server's process, also before its store is open.
    pub(crate) fn hosted(&self) -> Option<&Hosted> {
        self.tasks.as_ref()?.hosted.as_ref()
    }

    /// Whether it must run when all is well.
    pub(crate) fn is_expected(&self) -> bool {
        self.loss.is_none() && self.is_in_service
    }

    /// A store that has failed meanwhile comes back only when its disaster says so.
    pub(crate) fn end_absence(&mut self) {
        self.is_away &= self.loss == Some(Loss::Failed);
    }

    pub(crate) fn is_down(&self) -> bool {
        matches!(self.process, Process::Down)
    }

    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        now < self.paused_until
    }

    /// Lets the node's clocks show this moment.
    pub(crate) fn show(&self, now: Instant) {
        self.cell.clock.show(self.time.local(now));
        self.cell.wall_clock.show(self.time.unix_ms(now));
    }

    /// A store without neighbours believes its own clock (X5). So the clock of such a store must be right, if its keys
    /// expire.
    pub(crate) fn correct_lone_clock(&mut self) {
        let is_alone = |running: &Running| {
            let views = running.stepper.handle().all_regions();
            views.iter().flat_map(|view| &view.descriptor.peers).all(|peer| peer.store_id == self.store)
        };
        if self.keeps_ends && self.running().is_some_and(is_alone) {
            self.time.set_wall_offset(0);
        }
    }

    /// What its process has last heard of another store's log (H3).
    pub(crate) fn position_of(&self, now: Instant, other: StoreId) -> Option<store::Position> {
        self.show(now);
        self.running()?.stepper.handle().position_of(other)
    }

    /// A disk's new life. Never zero.
    pub(crate) fn draw_instance(&mut self) -> InstanceId {
        InstanceId(self.dice.number().max(1))
    }

    /// Opens the store, or the coordinator with the store that holds its region.
    ///
    /// # Errors
    /// The store's.
    pub(crate) fn open(
        &mut self,
        engines: Engines,
        life: &Life,
        mut config: StoreConfig,
        coordinator: Option<metadata::CoordinatorConfig>,
    ) -> Result<Running, StoreError> {
        config.region.seed = Seed(self.dice.number());
        // Without the coordinator nothing is made room for.
        config.refuses_growth = self.part == Part::Store;
        let clock: Arc<dyn Clock> = Arc::new(self.cell.clock.clone());
        let registry = Registry::new();
        let metrics = Arc::new(StoreMetrics::new(&registry, self.store));
        let leadership = Arc::new(Leadership::new());
        let hosted = self.hosted().cloned();
        let listener = hosted.as_ref().map_or_else(|| leadership.clone() as Arc<dyn StoreObserver>, Hosted::observer);
        let around = StoreEnv {
            outbox: Arc::new(life.clone()),
            carrier: Arc::new(life.clone()),
            observer: Arc::new(CoordinatorObserver { coordinator: listener, life: life.clone() }),
            clock: Arc::clone(&clock),
            metrics: Arc::clone(&metrics),
            logger: self.cell.recorder.logger(self.cell.number),
        };

        let store = Store::open(config, engines, around)?;
        hosted.iter().for_each(|hosted| hosted.attach(&store.handle()));
        let single = coordinator.map(|config| {
            let journal = StoreJournal::new(store.handle(), home_region(HOME).id);
            let journal = WatchedJournal { inner: journal, life: life.clone() };
            let around = coordinator::CoordinatorEnv {
                clock,
                wall_clock: Arc::new(self.cell.wall_clock.clone()),
                metrics: Arc::new(CoordinatorMetrics::new(&registry)),
                logger: observe::discard_logger(),
            };
            let coordinator = Coordinator::new(config, journal, around).expect("the configuration was checked");
            coordinator.send_commands_by(Arc::new(life.clone()));
            leadership.attach(&coordinator);
            coordinator
        });
        Ok(Running { single, hosted, ..Running::new(life, store.into_stepper()?, metrics, &mut self.dice) })
    }
}

impl Running {
    /// A process that has opened its store.
    pub(crate) fn new(life: &Life, mut stepper: Stepper, metrics: Arc<StoreMetrics>, dice: &mut Dice) -> Self {
        if dice.one_in(2) {
            stepper.halve_apply_rounds();
        }
        if dice.one_in(4) {
            stepper.halve_raft_inboxes();
        }
        Self {
            life: life.clone(),
            ident: stepper.handle().ident(),
            raft: vec![Turn::default(); stepper.raft_pollers()],
            apply: vec![Turn::default(); stepper.apply_pollers()],
            writers: vec![Turn::default(); stepper.log_writers()],
            written_at: Instant::ORIGIN,
            reads: Turn::default(),
            stalled_reads: StalledReads::new(),
            lifecycle: Turn::default(),
            snapshots: Turn::default(),
            streams: Streams::default(),
            agent: None,
            sessions: BTreeMap::new(),
            accepted: BTreeMap::new(),
            stepper,
            metrics,
            single: None,
            hosted: None,
            server: None,
            upkeeps: 0,
            is_stopping: false,
            guests_at: None,
        }
    }

    /// The coordinator in this process, which need not lead.
    pub(crate) fn coordinator(&self) -> Option<Coordinator> {
        self.single.clone().or_else(|| self.hosted.as_ref()?.coordinator())
    }

    pub(crate) fn has_banned(&self, store: StoreId) -> bool {
        self.stepper.handle().is_banned(store)
    }

    pub(crate) fn has_system_peer(&self) -> bool {
        self.hosted.is_some() && self.stepper.handle().system_region().is_some()
    }

    /// How many regions of users are awake. The system region never sleeps.
    pub(crate) fn awake_regions(&self) -> u64 {
        self.metrics.awake_regions.get().unsigned_abs().saturating_sub(self.has_system_peer().into())
    }

    /// The connection to another node.
    pub(crate) fn session(&mut self, to: usize) -> &mut Session {
        self.sessions.entry(to).or_insert_with(Session::new)
    }

    /// Whether it leads any region.
    pub(crate) fn leads(&self, region: types::RegionId) -> bool {
        self.stepper.handle().region(region).is_some_and(|view| view.role == Role::Leader)
    }
}

/// How long a poller's round takes by itself.
pub(crate) fn draw_cpu(dice: &mut Dice) -> Duration {
    dice.micros(5, 60)
}

/// One end of a wire: a node by its index, or after the last node all clients together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint(pub(crate) usize);
