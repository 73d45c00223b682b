//! Whether a member takes part in its cluster, waits for other members, is refused, or has failed.

use std::sync::{Arc, Weak};

use parking_lot::RwLock;
use store::StoreError;
use types::StoreId;

use super::coordination::Coordination;
use super::upgrades::Upgrades;
use crate::error::Error;
use crate::failure::StoreFailure;

/// Called once when a member stops by itself. Must not block: the calling thread may step regions, or hold locks of the
/// network.
pub type OnFailure = Arc<dyn Fn(&StoreFailure) + Send + Sync>;

/// The status of one member, shared with its operations. Clones are the same status.
#[derive(Clone, Default)]
pub(crate) struct MemberStatus(Arc<RwLock<Inner>>);

#[derive(Default)]
struct Inner {
    state: State,
    /// Why the store itself has stopped.
    failure: Option<StoreFailure>,
    /// The program's callback for a failure of the store.
    on_failure: Option<OnFailure>,
    /// Weak, because the store owns this status.
    coordination: Option<Weak<dyn Coordination>>,
    /// `None` for an attached store, whose driver runs all members.
    upgrades: Option<Arc<Upgrades>>,
}

#[derive(Default)]
pub(super) enum State {
    /// It has met the members that run.
    #[default]
    Met,
    /// It takes part when these have come, and remember its disk.
    Waits { missing: Vec<StoreId> },
    /// Another member knows the disk that voted, and it was not this one.
    Refused { store: StoreId, by: StoreId },
    /// It was created with other settings than another member.
    Disagrees { store: StoreId, other: StoreId, difference: String },
    /// A recovery has given it up.
    Banned(StoreId),
    /// Its network does not take it.
    TurnedAway(String),
}

impl MemberStatus {
    pub(crate) fn new(coordination: Option<&Arc<dyn Coordination>>) -> Self {
        let coordination = coordination.map(Arc::downgrade);
        let upgrades = Some(Arc::default());
        Self(Arc::new(RwLock::new(Inner { coordination, upgrades, ..Inner::default() })))
    }

    pub(crate) fn upgrades(&self) -> Option<Arc<Upgrades>> {
        self.0.read().upgrades.clone()
    }

    /// One of these members that may run a release before 0.2. A cluster with a membership list has none.
    pub(crate) fn not_upgraded(&self, mut others: impl Iterator<Item = StoreId>) -> Option<StoreId> {
        let upgrades = self.upgrades().filter(|_| self.coordinator().is_none())?;
        others.find(|other| !upgrades.is_upgraded(*other))
    }

    /// The way to the coordinator, while a member with `replicas` is open.
    pub(crate) fn coordination(&self) -> Option<Arc<dyn Coordination>> {
        self.0.read().coordination.as_ref()?.upgrade()
    }

    /// The same, once the member has a membership list. Only then may it lack regions.
    pub(crate) fn coordinator(&self) -> Option<Arc<dyn Coordination>> {
        self.coordination().filter(|coordination| coordination.has_membership_list())
    }

    pub(super) fn set(&self, state: State) {
        self.change(|inner| {
            // For good: every operation is told so until the store is closed.
            if matches!(inner.state, State::Met | State::Waits { .. }) {
                inner.state = state;
            }
        });
    }

    /// Notes that the store itself has stopped.
    pub(crate) fn fail(&self, failure: StoreFailure) {
        self.change(|inner| inner.failure = Some(failure));
    }

    fn change(&self, change: impl FnOnce(&mut Inner)) {
        let mut inner = self.0.write();
        change(&mut inner);
        let Some(failure) = inner.failure() else { return };
        let Some(on_failure) = inner.on_failure.take() else { return };
        // The callback may ask for this status.
        drop(inner);
        on_failure(&failure);
    }

    /// Reports later failures to `on_failure`.
    ///
    /// # Errors
    /// When the member has failed or is refused already.
    pub(crate) fn watch(&self, on_failure: Option<OnFailure>) -> Result<(), Error> {
        let mut inner = self.0.write();
        if let Some(refusal) = inner.state.refusal() {
            return Err(refusal);
        }
        if let Some(failure) = inner.failure.clone() {
            return Err(Error::Stopped(failure));
        }
        inner.on_failure = on_failure;
        Ok(())
    }

    /// Why nothing that is asked of the store will ever be answered.
    pub(crate) fn refusal(&self) -> Option<Error> {
        self.0.read().state.refusal()
    }

    /// Why the store has stopped, or will never be answered.
    pub(crate) fn failure(&self) -> Option<StoreFailure> {
        self.0.read().failure()
    }

    /// What the store waits for before it can serve.
    pub(crate) fn wait(&self) -> Option<String> {
        match &self.0.read().state {
            State::Waits { missing } => {
                let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
                Some(format!("a new cluster begins when all of its members are there; missing: {}", missing.join(", ")))
            }
            _ => None,
        }
    }
}

impl Inner {
    fn failure(&self) -> Option<StoreFailure> {
        self.failure.clone().or_else(|| self.state.refusal().as_ref().map(StoreFailure::from))
    }
}

impl State {
    pub(super) fn refusal(&self) -> Option<Error> {
        match self {
            Self::Refused { store, by } => Some(Error::OtherDisk { store: store.0, known_by: by.0 }),
            Self::Disagrees { store, other, difference } => {
                Some(Error::Disagreement { store: store.0, other: other.0, difference: difference.clone() })
            }
            Self::Banned(store) => Some(StoreError::Banned { store: *store }.into()),
            Self::TurnedAway(reason) => Some(Error::Config(reason.clone())),
            Self::Met | Self::Waits { .. } => None,
        }
    }
}
