//! The test harness: a coordinator machine over an in-memory region. A test chooses how each write and load ends, and
//! can crash and restart the machine.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use types::{ClusterId, ClusterKind, InstanceId, Instant, RegionId, RequestError, StoreId, Term};

use crate::machine::TaskNumber;
use crate::{
    Change, CoordinatorConfig, CoordinatorError, Effect, Input, LayoutAnswer, LoadError, Machine, Moment, RecordWrite,
    Reply, Request, StoreDescription,
};

/// How a write or a load ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Applied,
    /// The region's leader refuses the task, and keeps leading.
    Refused,
    /// The write is applied, but the machine is told that its outcome is unknown.
    AppliedUnknown,
    /// The write is not applied, but the machine is told that its outcome is unknown.
    LostUnknown,
    /// A load fails with an error of the state engine. A write is refused.
    Broken,
}

#[derive(Debug)]
pub enum Task {
    Write(TaskNumber, Term, Vec<RecordWrite>),
    Load(TaskNumber),
}

pub type Outcomes<T> = Arc<Mutex<Vec<Result<T, CoordinatorError>>>>;

pub struct Bench {
    pub machine: Machine,
    pub config: CoordinatorConfig,
    /// If set, the next start creates a hosted machine (one that runs inside a store). The value says which new stores
    /// that machine admits.
    pub admission: Option<crate::Admission>,
    /// The records of each `Effect::Sealed`, by which the coordinator moves into the stores.
    pub sealed: Vec<Arc<crate::FirstRecords>>,
    pub durable: BTreeMap<Bytes, Bytes>,
    pub tasks: VecDeque<Task>,
    pub term: Term,
    pub leads: bool,
    pub at: Moment,
    pub writes: u64,
    pub failed: Option<CoordinatorError>,
    /// The commands for regions that were sent outside of the answer to a heartbeat.
    pub commands: Vec<placement::RegionCommand>,
    /// The leaving stores of which the machine has logged that they cannot be emptied.
    pub stalled: Vec<(StoreId, placement::Drain)>,
    /// The logged numbers of regions that find no store for a replica, with the reasons.
    pub unplaced: Vec<(u64, placement::Obstacle)>,
    /// The other notices that the machine has logged.
    pub notices: Vec<crate::Notice>,
}

pub fn config() -> CoordinatorConfig {
    let split_keys = vec![Bytes::from_static(b"h"), Bytes::from_static(b"q")];
    CoordinatorConfig { split_keys, ..CoordinatorConfig::new(ClusterId(7)) }
}

/// Returns a configuration of this kind, with split keys that every kind accepts.
pub fn config_of(kind: ClusterKind) -> CoordinatorConfig {
    CoordinatorConfig { kind, split_keys: crate::even_split_keys(2), ..config() }
}

pub fn description(store: u64) -> StoreDescription {
    StoreDescription {
        id: StoreId(store),
        address: format!("127.0.0.1:{}", 20160 + store),
        version: "8.5.6".to_owned(),
        ..StoreDescription::default()
    }
}

impl Bench {
    /// Returns a new coordinator that does not lead.
    pub fn fresh(config: CoordinatorConfig) -> Self {
        Self {
            machine: Machine::new(config.clone()).unwrap(),
            config,
            admission: None,
            sealed: Vec::new(),
            durable: BTreeMap::new(),
            tasks: VecDeque::new(),
            term: Term(5),
            leads: false,
            at: Moment { now: Instant(1), unix_ms: 1_700_000_000_000 },
            writes: 0,
            failed: None,
            commands: Vec::new(),
            stalled: Vec::new(),
            unplaced: Vec::new(),
            notices: Vec::new(),
        }
    }

    /// Returns a new coordinator that serves.
    pub fn serving() -> Self {
        let mut bench = Self::fresh(config());
        bench.elect();
        bench.settle();
        bench
    }

    /// Returns a new coordinator that serves a cluster of this kind.
    pub fn of_kind(kind: ClusterKind) -> Self {
        let mut bench = Self::fresh(config_of(kind));
        bench.restart();
        bench
    }

    pub fn pass(&mut self, duration: Duration) {
        self.at.now = self.at.now + duration;
        self.at.unix_ms += duration.as_millis() as u64;
    }

    pub fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.machine.step(input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Answer(answer) => answer.deliver(),
                Effect::Command(command) => self.commands.push(command),
                Effect::Notice(crate::Notice::Stalled(store, drain)) => self.stalled.push((store, drain)),
                Effect::Notice(crate::Notice::Unplaced(regions, obstacle)) => self.unplaced.push((regions, obstacle)),
                Effect::Notice(notice) => self.notices.push(notice),
                Effect::Write { task, term, writes } => self.tasks.push_back(Task::Write(task, term, writes)),
                Effect::Load { task } => self.tasks.push_back(Task::Load(task)),
                Effect::Serving { .. } | Effect::StoodDown | Effect::NotLoaded(_) => {}
                Effect::Sealed(first) => self.sealed.push(first),
                Effect::Failed(error) => self.failed = Some(error),
            }
        }
    }

    pub fn elect(&mut self) {
        self.term = Term(self.term.0 + 1);
        self.leads = true;
        self.step(Input::Elected { at: self.at, term: self.term });
    }

    pub fn depose(&mut self) {
        self.leads = false;
        self.step(Input::Deposed);
    }

    fn apply(&mut self, writes: Vec<RecordWrite>) {
        self.writes += 1;
        for write in writes {
            match write {
                RecordWrite::Put(key, value) => drop(self.durable.insert(key, value)),
                RecordWrite::Delete(key) => drop(self.durable.remove(&key)),
            }
        }
    }

    /// Ends the oldest write or load. A write of an older term is refused in every case.
    pub fn finish(&mut self, end: End) {
        match self.tasks.pop_front() {
            None => {}
            Some(Task::Write(task, term, writes)) => {
                let region = RegionId(1000);
                let current = self.leads && term == self.term;
                let result = match end {
                    End::Refused | End::Broken => Err(RequestError::ServerIsBusy { reason: "a test" }),
                    _ if !current && end != End::AppliedUnknown => Err(RequestError::StaleCommand { region }),
                    End::LostUnknown => Err(RequestError::Undetermined { reason: "a test" }),
                    End::AppliedUnknown => {
                        self.apply(writes);
                        Err(RequestError::Undetermined { reason: "a test" })
                    }
                    End::Applied => {
                        self.apply(writes);
                        Ok(())
                    }
                };
                self.step(Input::Written { task, result });
            }
            Some(Task::Load(task)) => {
                let records = self.durable.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
                let refused = Err(LoadError::Refused(RequestError::NotLeader { region: RegionId(1000), leader: None }));
                let result = match end {
                    End::Broken => Err(LoadError::Engine("a test".to_owned())),
                    End::Applied if self.leads => Ok(records),
                    _ => refused,
                };
                self.step(Input::Loaded { task, result });
            }
        }
    }

    /// Lets all writes and loads succeed.
    pub fn settle(&mut self) {
        while !self.tasks.is_empty() {
            self.finish(End::Applied);
        }
    }

    /// Crashes the machine. The write under way takes effect if `applies` is true.
    pub fn crash(&mut self, applies: bool) {
        let tasks = std::mem::take(&mut self.tasks);
        for task in tasks {
            if let Task::Write(_, _, writes) = task
                && applies
            {
                self.apply(writes);
            }
        }
        self.leads = false;
        self.machine = match self.admission {
            Some(admission) => Machine::hosted(self.config.clone(), admission).unwrap(),
            None => Machine::new(self.config.clone()).unwrap(),
        };
    }

    /// Crashes the machine, and starts another one that serves.
    pub fn restart(&mut self) {
        self.crash(false);
        self.elect();
        self.settle();
    }

    pub fn tick(&mut self) {
        self.step(Input::Tick { at: self.at });
    }

    pub fn view(&self) -> crate::View<'_> {
        self.machine.view(self.at).unwrap()
    }

    pub fn request(&mut self, request: impl Into<Request>) {
        self.step(Input::Request { at: self.at, request: request.into() });
    }

    /// Sends a request, lets all writes succeed, and returns the answer.
    pub fn ask<T: Send + 'static, R: Into<Request>>(
        &mut self,
        make: impl FnOnce(Reply<T>) -> R,
    ) -> Result<T, CoordinatorError> {
        let outcomes = Outcomes::default();
        self.request(make(reply(&outcomes)));
        self.settle();
        let mut outcomes = outcomes.lock().unwrap();
        assert_eq!(outcomes.len(), 1, "answered exactly once");
        outcomes.pop().unwrap()
    }

    pub fn put_store(&mut self, store: StoreDescription) -> Result<(), CoordinatorError> {
        self.ask(|reply| Change::PutStore { store: Box::new(store), kind: ClusterKind::Raw, reply }).map(drop)
    }

    pub fn get_layout(&mut self, store: u64, instance: u64) -> Result<LayoutAnswer, CoordinatorError> {
        let store = StoreId(store);
        let instance = InstanceId(instance);
        self.ask(|reply| Change::GetLayout { store, instance, reply })
    }

    pub fn confirm(&mut self, store: u64, instance: u64) -> Result<(), CoordinatorError> {
        let store = StoreId(store);
        let instance = InstanceId(instance);
        self.ask(|reply| Change::ConfirmBootstrap { store, instance, reply })
    }

    /// Bootstraps the cluster on three stores, whose disks have the instance ids 11, 12 and 13.
    pub fn lay_out(&mut self) {
        self.ask(|reply| Change::AllocateIds { count: 3, reply }).unwrap();
        for store in 1..=3 {
            self.put_store(description(store)).unwrap();
            self.get_layout(store, 10 + store).unwrap();
        }
        assert!(self.machine.view(self.at).unwrap().is_bootstrapped());
    }
}

pub fn reply<T: Send + 'static>(outcomes: &Outcomes<T>) -> Reply<T> {
    let outcomes = Arc::clone(outcomes);
    Reply::new(move |outcome| outcomes.lock().unwrap().push(outcome))
}
