//! How a store becomes a member of its cluster, and tells the coordinator of each later start.
//!
//! A crash is harmless at each step (D14). The store writes its *intent*, the id and instance that it will have, before
//! the coordinator hears of them. The next start repeats all calls with the same intent. The intent goes when the store
//! is bootstrapped and the coordinator has confirmed that.
//!
//! A new store learns the kind of the cluster when it registers, and is bootstrapped with that kind (T21). pd-server
//! knows no kinds, so there the store's own setting counts.
//!
//! Under a hosted coordinator, the calls commit the store's id and instance before the store opens (C8). A store with a
//! membership list opens without any call, because the coordinator may need this store's vote (C7).
//!
//! `founding` gives a cluster under pd-server its first region. `registration` is for stores that are members already.

mod founding;
mod registration;

use std::ops::ControlFlow;
use std::time::Duration;

use engine::{StoreIdent, fail_point};
use proto::metapb::{self, NodeState};
use proto::pdpb::ErrorType;
use slog::{Logger, info, warn};
use types::{ClusterId, ClusterKind, InstanceId, RegionDescriptor, StoreId};

use self::founding::Founding;
pub(super) use self::registration::Registration;
use super::call::{Answer, Call, CallError, CallErrorKind, Outcome};

/// What a new store waits for.
const ENOUGH_STORES: &str = "the store waits until enough stores have joined the cluster";

/// How long a new store waits before it asks again for its first regions.
const LAYOUT_PAUSE: Duration = Duration::from_millis(100);

/// How long a patient store waits before it repeats a call.
const REPEAT_PAUSE: Duration = Duration::from_secs(1);
/// Calls for the layout between two lines in the log.
const LAYOUT_CALLS_PER_LINE: u32 = 100;

/// What earlier starts have left on the disk.
#[derive(Clone, Debug, Default)]
pub struct JoinRecords {
    /// The ident in the log engine.
    pub bootstrapped: Option<StoreIdent>,
    /// The record of [`JoinWrite::Intent`].
    pub intent: Option<StoreIdent>,
    /// The record of [`JoinWrite::FirstRegion`]. Needed only by a store that is not bootstrapped.
    pub first_region: Option<RegionDescriptor>,
    /// Whether the log engine holds a membership list. A store writes its first membership list after it has joined.
    pub has_membership_list: bool,
}

impl JoinRecords {
    /// The ident of a store that has finished joining. Such a store starts without a coordinator too.
    pub fn member(&self) -> Option<StoreIdent> {
        self.bootstrapped.filter(|_| self.intent.is_none() || self.has_membership_list)
    }
}

/// What the driver does next. It then calls [`Join::step`] with the outcome of the call, or else with [`Answer::Done`].
#[derive(Debug)]
pub enum JoinOutput {
    /// Make this call.
    Call(Call),
    /// Make this change of the disk. If it fails, the start has failed.
    Write(JoinWrite),
    /// Let this time pass.
    Pause(Duration),
    /// Open the store. This is the last output.
    Joined(Membership),
}

/// A change of the disk. A new record is durable, whole or not at all, before the next step.
#[derive(Debug)]
pub enum JoinWrite {
    /// Record the ident that the store will have.
    Intent(StoreIdent),
    /// Record the region that the store offers to a cluster without regions.
    FirstRegion(RegionDescriptor),
    /// Delete the record of that region.
    ForgetFirstRegion,
    /// Call [`store::bootstrap()`].
    Bootstrap(StoreIdent, Vec<RegionDescriptor>),
    /// Delete both records, the intent last.
    ForgetIntent,
}

/// A store in its cluster.
#[derive(Debug)]
pub struct Membership {
    /// The store's ident.
    pub ident: StoreIdent,
    /// The store's description, if the coordinator has not heard of this start. For [`Agent::new`](super::Agent::new).
    pub unregistered: Option<metapb::Store>,
}

/// Why a store cannot start.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A call has failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The coordinator serves another cluster.
    #[error("the store belongs to cluster {store}, the coordinator serves cluster {coordinator}")]
    OtherCluster {
        /// The store's cluster.
        store: ClusterId,
        /// The coordinator's cluster.
        coordinator: ClusterId,
    },
    /// The store's setting asks for another kind than the store has, or than a coordinator of an earlier release
    /// serves.
    #[error("the setting asks for kind {api}, the cluster is of kind {kind}")]
    OtherKind {
        /// The setting.
        api: ClusterKind,
        /// The kind of the store or of its cluster.
        kind: ClusterKind,
    },
}

/// One start of a store, until the store may open.
pub struct Join {
    records: JoinRecords,
    /// The coordinator's cluster.
    cluster: ClusterId,
    /// The store's id is 0 until a new store has got its id.
    ident: StoreIdent,
    /// The kind that the store's setting asks for.
    api: Option<ClusterKind>,
    /// The kind that the coordinator has named.
    told_kind: Option<ClusterKind>,
    /// The store as the coordinator shall know it, without the id.
    description: metapb::Store,
    stage: JoinStep,
    layout_calls: u32,
    /// How many stores have joined and how many are needed, by the last answer.
    stores: Option<(u32, u32)>,
    is_patient: bool,
    /// The call that a patient store is making.
    call: Option<Call>,
    /// Why that call has failed the last time.
    obstacle: Option<String>,
    /// Whether the driver pauses before that call is repeated.
    repeats: bool,
    logger: Logger,
}

/// The output that the driver is carrying out.
enum JoinStep {
    Start,
    Rejoining,
    AllocatingId,
    WritingIntent,
    Registering,
    Founding(Founding),
    AskingForLayout,
    Pausing,
    Bootstrapping,
    Confirming,
    ForgettingIntent,
}

impl Join {
    /// A start with these records, under the coordinator of `cluster`. A new store takes `instance` for its disk.
    pub fn new(
        records: JoinRecords,
        cluster: ClusterId,
        instance: InstanceId,
        description: metapb::Store,
        logger: Logger,
    ) -> Self {
        let ident = records.bootstrapped.or(records.intent);
        let ident = ident.unwrap_or(StoreIdent { cluster, store: StoreId(0), instance, kind: ClusterKind::Raw });
        Self {
            records,
            cluster,
            ident,
            api: None,
            told_kind: None,
            description,
            stage: JoinStep::Start,
            layout_calls: 0,
            stores: None,
            is_patient: false,
            call: None,
            obstacle: None,
            repeats: false,
            logger,
        }
    }

    /// The store joins only a cluster of this kind. An open cluster takes the kind.
    #[must_use]
    pub fn with_api(self, api: Option<ClusterKind>) -> Self {
        Self { api, ..self }
    }

    /// A new store repeats its calls while the coordinator has no leader, or while the store's address belongs to a
    /// connected store (C8). For a cluster with a hosted coordinator.
    #[must_use]
    pub fn patiently(self) -> Self {
        Self { is_patient: true, ..self }
    }

    /// What a store that joins waits for, in words for people.
    pub fn waits_for(&self) -> Option<String> {
        match self.stores {
            _ if self.records.member().is_some() => None,
            _ if self.is_patient && self.stores.is_none() => {
                let obstacle = self.obstacle.as_ref().map(|obstacle| format!(": {obstacle}")).unwrap_or_default();
                Some(format!("the store waits until the coordinator takes it{obstacle}"))
            }
            Some((joined, needed)) if needed > 0 => Some(format!("{ENOUGH_STORES}: {joined} of {needed}")),
            _ => Some(ENOUGH_STORES.to_owned()),
        }
    }

    /// Takes the outcome of the last output, and returns the next output. The first step takes [`Answer::Done`].
    ///
    /// # Errors
    /// The start has failed. A later start goes on from the records.
    pub fn step(&mut self, outcome: Outcome) -> Result<JoinOutput, JoinError> {
        if let Some(output) = self.repeat(&outcome) {
            return Ok(output);
        }
        let output = self.advance(outcome)?;
        (self.call, self.obstacle) = match &output {
            JoinOutput::Call(call) if self.is_patient && self.records.member().is_none() => (Some(call.clone()), None),
            _ => (None, None),
        };
        Ok(output)
    }

    /// The pause after a failure that may pass, and then the same call.
    fn repeat(&mut self, outcome: &Outcome) -> Option<JoinOutput> {
        let call = self.call.as_ref()?;
        if self.repeats {
            self.repeats = false;
            return Some(JoinOutput::Call(call.clone()));
        }
        let passing = [CallErrorKind::Unreachable, CallErrorKind::Refused(ErrorType::DuplicatedEntry)];
        let obstacle = outcome.as_ref().err().filter(|error| passing.contains(&error.kind))?.to_string();
        if self.obstacle.as_ref() != Some(&obstacle) {
            warn!(self.logger, "the store cannot join yet, and tries again"; "reason" => &obstacle);
        }
        (self.obstacle, self.repeats) = (Some(obstacle), true);
        Some(JoinOutput::Pause(REPEAT_PAUSE))
    }

    fn advance(&mut self, outcome: Outcome) -> Result<JoinOutput, JoinError> {
        if let Some(ident) = self.records.bootstrapped {
            self.check_api(ident.kind)?;
        }
        let (stage, output) = match std::mem::replace(&mut self.stage, JoinStep::Start) {
            JoinStep::Start if self.records.has_membership_list && self.records.member().is_some() => {
                // A crash may have undone the deletion of the intent.
                if self.records.intent.take().is_none() {
                    return Ok(JoinOutput::Joined(Membership { ident: self.ident, unregistered: Some(self.store()) }));
                }
                (JoinStep::Start, JoinOutput::Write(JoinWrite::ForgetIntent))
            }
            JoinStep::Start if self.records.member().is_some() => {
                (JoinStep::Rejoining, JoinOutput::Call(registration::call(self.store())))
            }
            JoinStep::Rejoining => return self.rejoined(outcome),
            JoinStep::Start if self.records.intent.is_none() => {
                (JoinStep::AllocatingId, JoinOutput::Call(Call::AllocId))
            }
            JoinStep::AllocatingId => {
                self.ident.store = StoreId(id(outcome?));
                fail_point!("join-id-given");
                (JoinStep::WritingIntent, JoinOutput::Write(JoinWrite::Intent(self.ident)))
            }
            JoinStep::Start | JoinStep::WritingIntent => self.register()?,
            JoinStep::Registering => match outcome {
                Err(error) if self.must_found(&error) => found(Founding::begin(self.store(), None)),
                outcome => {
                    if let Answer::Kind(kind) = outcome? {
                        self.told_kind = Some(kind);
                    }
                    self.registered(None)
                }
            },
            JoinStep::Founding(founding) => match founding.step(outcome, &self.logger)? {
                ControlFlow::Continue(next) => found(next),
                ControlFlow::Break(first_region) => self.registered(first_region),
            },
            JoinStep::AskingForLayout => self.take_layout(outcome)?,
            JoinStep::Pausing => self.ask_for_layout(),
            JoinStep::Bootstrapping => self.confirm(),
            JoinStep::Confirming => match outcome {
                Err(error) if error.kind != CallErrorKind::Unimplemented => return Err(error.into()),
                // pd-server needs no confirmation.
                _ => {
                    fail_point!("join-confirmed");
                    (JoinStep::ForgettingIntent, JoinOutput::Write(JoinWrite::ForgetIntent))
                }
            },
            JoinStep::ForgettingIntent => {
                fail_point!("join-intent-removed");
                return Ok(JoinOutput::Joined(Membership { ident: self.ident, unregistered: None }));
            }
        };
        self.stage = stage;
        Ok(output)
    }

    fn store(&self) -> metapb::Store {
        let decided = self.records.bootstrapped.map(|ident| ident.kind).filter(|kind| *kind != ClusterKind::Open);
        let kind = decided.or(self.api).unwrap_or(ClusterKind::Open).to_string();
        let id = self.ident.store.0;
        let instance = self.ident.instance.0;
        // U11: a coordinator that has lost the record of a member must not take the member for a new store.
        let state = if self.records.member().is_some() { NodeState::Serving } else { NodeState::Preparing };
        metapb::Store { id, kind, instance, node_state: state.into(), ..self.description.clone() }
    }

    fn check_api(&self, kind: ClusterKind) -> Result<(), JoinError> {
        self.api.filter(|api| !api.fits(kind)).map_or(Ok(()), |api| Err(JoinError::OtherKind { api, kind }))
    }

    fn rejoined(&self, outcome: Outcome) -> Result<JoinOutput, JoinError> {
        let unregistered = match outcome {
            Ok(_) => None,
            Err(error) => match error.kind {
                // Reads and writes need no coordinator: the store serves, and the agent registers it later.
                CallErrorKind::Unreachable => Some(self.store()),
                CallErrorKind::OtherCluster(coordinator) => return Err(self.other_cluster(coordinator)),
                _ => return Err(error.into()),
            },
        };
        Ok(JoinOutput::Joined(Membership { ident: self.ident, unregistered }))
    }

    fn other_cluster(&self, coordinator: ClusterId) -> JoinError {
        JoinError::OtherCluster { store: self.ident.cluster, coordinator }
    }

    /// The intent is durable, so the coordinator may hear of the store.
    fn register(&mut self) -> Result<(JoinStep, JoinOutput), JoinError> {
        if self.ident.cluster != self.cluster {
            return Err(self.other_cluster(self.cluster));
        }
        fail_point!("join-intended");
        Ok(match self.records.first_region.take().filter(|_| self.records.bootstrapped.is_none()) {
            Some(offered) => found(Founding::begin(self.store(), Some(offered))),
            None => (JoinStep::Registering, put_store(self.store())),
        })
    }

    /// Whether the coordinator waits for a first region, and this store can still be the one with that region.
    fn must_found(&self, error: &CallError) -> bool {
        error.kind == CallErrorKind::Refused(ErrorType::NotBootstrapped) && self.records.bootstrapped.is_none()
    }

    fn registered(&mut self, first_region: Option<RegionDescriptor>) -> (JoinStep, JoinOutput) {
        fail_point!("join-registered");
        match first_region {
            _ if self.records.bootstrapped.is_some() => self.confirm(),
            Some(region) => self.bootstrap(vec![region]),
            None => self.ask_for_layout(),
        }
    }

    fn ask_for_layout(&self) -> (JoinStep, JoinOutput) {
        (JoinStep::AskingForLayout, JoinOutput::Call(Call::GetLayout(self.ident.store, self.ident.instance)))
    }

    fn take_layout(&mut self, outcome: Outcome) -> Result<(JoinStep, JoinOutput), JoinError> {
        // A coordinator that has a layout and names no kind is of an earlier release.
        if outcome.is_ok() && self.told_kind.is_none() {
            self.check_api(ClusterKind::Raw)?;
        }
        let (joined, needed) = match outcome {
            Ok(Answer::Layout(regions)) => return Ok(self.bootstrap(regions)),
            Ok(Answer::TooFewStores { joined, needed }) => (joined, needed),
            Ok(other) => other.unexpected(),
            // pd-server gives no layout. It moves regions here when the store serves.
            Err(error) if error.kind == CallErrorKind::Unimplemented => return Ok(self.bootstrap(Vec::new())),
            Err(error) => return Err(error.into()),
        };
        let is_news = self.stores.replace((joined, needed)).is_none_or(|(before, _)| before != joined);
        if is_news || self.layout_calls.is_multiple_of(LAYOUT_CALLS_PER_LINE) {
            info!(self.logger, "waiting for enough stores to join the cluster";
                "store_id" => self.ident.store.0, "joined" => joined, "needed" => needed);
        }
        self.layout_calls = self.layout_calls.wrapping_add(1);
        Ok((JoinStep::Pausing, JoinOutput::Pause(LAYOUT_PAUSE)))
    }

    fn bootstrap(&mut self, regions: Vec<RegionDescriptor>) -> (JoinStep, JoinOutput) {
        self.ident.kind = self.told_kind.or(self.api).unwrap_or(ClusterKind::Raw);
        info!(self.logger, "the store gets its first regions"; "store_id" => self.ident.store.0, "regions" => regions.len());
        (JoinStep::Bootstrapping, JoinOutput::Write(JoinWrite::Bootstrap(self.ident, regions)))
    }

    /// Only after the bootstrap is durable: the coordinator never gives the layout to a confirmed store again.
    fn confirm(&self) -> (JoinStep, JoinOutput) {
        fail_point!("join-bootstrapped");
        (JoinStep::Confirming, JoinOutput::Call(Call::ConfirmBootstrap(self.ident.store, self.ident.instance)))
    }
}

fn found((founding, output): (Founding, JoinOutput)) -> (JoinStep, JoinOutput) {
    (JoinStep::Founding(founding), output)
}

fn put_store(store: metapb::Store) -> JoinOutput {
    JoinOutput::Call(Call::PutStore { store: Box::new(store), timeout: None })
}

fn id(answer: Answer) -> u64 {
    let Answer::Id(id) = answer else { answer.unexpected() };
    id
}
