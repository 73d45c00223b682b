//! Who the members of a static cluster are: disks, not ids (D14).
//!
//! A store that has lost its disk looks like a new one, and does not know what it has promised. The other members know:
//! each remembers the disks of the others from the day when they met, and refuses every other disk that comes under one of
//! their ids. Three rules make sure that a lost disk is found, whichever members are there when its store comes back:
//!
//! - **A cluster begins when all of its members are there.** A new member takes part in nothing before all others remember its disk:
//!   each disk that has voted is known to all others.
//! - **A cluster that has begun takes in no new disk,** not even under an id that nobody has met. The members of a cluster
//!   from the time when they did not remember each other, 0.1.0, cannot tell such a disk from a lost one.
//! - **Who joins later says so,** and comes under an id that no region has ever named. It, too, takes part only when all others remember
//!   its disk.
//!
//! Members of one process are [introduced](introduce) together. Those of different processes tell each other their [`Card`]s.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::{RegionLog, StoreIdent};
use parking_lot::RwLock;
use runtime::spawn::{Spawner, ThreadSpawner};
use slog::{Logger, warn};
use store::{StoreError, StoreHandle};
use types::limits::INITIAL_LOG_TERM;
use types::{InstanceId, StoreId};

use crate::config::OnFailure;
use crate::error::Error;
use crate::failure::StoreFailure;

/// A store among the members of its cluster. Clones are the same member.
#[derive(Clone)]
pub struct Member(Arc<Inner>);

struct Inner {
    store: StoreHandle,
    /// The other members that its configuration names, which may be fewer than there are when the store is not new.
    named: BTreeSet<StoreId>,
    /// Whether it had promised anything to anybody when it was opened.
    has_promised: bool,
    joins: bool,
    standing: Standing,
    logger: Logger,
}

/// What a member tells the others of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// The store and its disk.
    pub ident: StoreIdent,
    /// The stores on which its regions live.
    pub hosts: BTreeSet<StoreId>,
    /// The other members that its configuration names.
    pub named: BTreeSet<StoreId>,
    /// The disks that it remembers.
    pub met: BTreeMap<StoreId, InstanceId>,
    /// Whether it takes part in its cluster.
    pub has_begun: bool,
    /// Whether it comes to a cluster that has begun.
    pub joins: bool,
}

impl Card {
    /// The other members that it knows of.
    fn others(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.hosts.union(&self.named).copied().filter(|other| *other != self.ident.store)
    }

    /// Whether both are members of one cluster. One network may carry several.
    fn is_with(&self, other: &Self) -> bool {
        self.ident.cluster == other.ident.cluster
            && (self.others().any(|known| known == other.ident.store)
                || other.others().any(|known| known == self.ident.store))
    }

    /// Whether it belongs to a cluster that has not begun.
    fn is_new(&self) -> bool {
        !self.has_begun && self.others().all(|other| !self.met.contains_key(&other))
    }

    /// Whether it knows that the disk which voted under the other's id was another one.
    fn refuses(&self, other: &Self) -> bool {
        let id = other.ident.store;
        self.is_with(other)
            && match self.met.get(&id) {
                Some(met) => *met != other.ident.instance,
                None => self.has_begun && other.is_new() && (!other.joins || self.hosts.contains(&id)),
            }
    }

    fn remembers(&self, other: &Self) -> bool {
        self.met.get(&other.ident.store) == Some(&other.ident.instance)
    }
}

impl Member {
    /// A store that has just been opened. `named` are the members that its configuration names.
    pub(crate) fn new(
        store: StoreHandle,
        named: &[StoreId],
        joins: bool,
        standing: Standing,
        logger: Logger,
    ) -> Result<Self, StoreError> {
        let own = store.ident().store;
        let named = named.iter().copied().filter(|other| *other != own).collect();
        let has_voted =
            |log: &RegionLog| log.state.as_ref().is_some_and(|state| state.hard_state.term.0 > INITIAL_LOG_TERM);
        let has_promised = store.engines().log.regions()?.iter().any(has_voted);
        Ok(Self(Arc::new(Inner { store, named, has_promised, joins, standing, logger })))
    }

    /// The store.
    pub fn store(&self) -> &StoreHandle {
        &self.0.store
    }

    /// Its id.
    pub fn id(&self) -> StoreId {
        self.0.store.ident().store
    }

    /// Whether another member knows that the disk which voted under this id was another one.
    pub fn is_refused(&self) -> bool {
        self.0.standing.refusal().is_some()
    }

    /// Whether it takes part in its cluster: all other members remember its disk.
    pub fn has_begun(&self) -> bool {
        self.0.has_promised || self.0.store.instance_of(self.id()).is_some()
    }

    /// What it tells of itself now.
    pub fn card(&self) -> Card {
        let (store, named) = (&self.0.store, self.0.named.clone());
        let hosts = store.hosts();
        let met = hosts.union(&named).filter_map(|other| Some((*other, store.instance_of(*other)?))).collect();
        Card { ident: store.ident(), hosts, named, met, has_begun: self.has_begun(), joins: self.0.joins }
    }

    /// The other members that it knows of.
    pub fn others(&self) -> BTreeSet<StoreId> {
        self.card().others().collect()
    }

    /// Remembers a member that runs in another process and joins the cluster. Gives its own card back. Blocks on the log engine.
    pub fn greet(&self, guest: &Card) -> Card {
        let own = self.card();
        let is_welcome = own.has_begun && guest.joins && own.is_with(guest) && !own.refuses(guest);
        if is_welcome && !own.remembers(guest) {
            self.remember(&[guest.ident]);
            return Card {
                met: own.met.into_iter().chain([(guest.ident.store, guest.ident.instance)]).collect(),
                ..own
            };
        }
        own
    }

    /// Takes the cards of members that run in other processes, as they are now. Says whether it has nothing to wait for. Blocks on the
    /// log engine.
    pub fn meet(&self, cards: &[Card]) -> bool {
        let own = self.card();
        let with: Vec<&Card> = cards.iter().filter(|card| own.is_with(card)).collect();
        if let Some(by) = with.iter().find(|card| card.refuses(&own)) {
            self.refuse(by.ident.store);
            return true;
        }
        let accepted: Vec<&Card> = with.into_iter().filter(|card| !own.refuses(card)).collect();
        let missing: Vec<_> =
            own.others().filter(|other| accepted.iter().all(|card| card.ident.store != *other)).collect();
        if !own.has_begun && !missing.is_empty() {
            self.0.standing.set(State::Waits { missing });
            return false;
        }
        self.remember(&accepted.iter().map(|card| card.ident).collect::<Vec<_>>());
        let forgetful = accepted.iter().filter(|card| !card.remembers(&own)).map(|card| card.ident.store);
        let forgetful: Vec<_> = forgetful.collect();
        if !own.has_begun && !forgetful.is_empty() {
            self.0.standing.set(State::Waits { missing: forgetful });
            return false;
        }
        // Its own disk among those that it remembers says, also behind a restart, that it has begun.
        self.remember(&[own.ident]);
        self.0.standing.set(State::Met);
        missing.is_empty()
    }

    fn remember(&self, met: &[StoreIdent]) {
        let unknown = |ident: &&StoreIdent| self.0.store.instance_of(ident.store).is_none();
        let met: Vec<_> = met.iter().filter(unknown).map(|ident| (ident.store, ident.instance)).collect();
        if !met.is_empty() {
            // A store that cannot write this down has failed, and says so itself.
            let _ = self.0.store.remember_instances(&met);
        }
    }

    fn refuse(&self, by: StoreId) {
        warn!(self.0.logger, "this member is refused: its disk is not the one that voted";
            "store_id" => self.id().0, "by_store" => by.0);
        self.0.standing.set(State::Refused { store: self.id(), by });
    }

    /// Says that a network does not take it, and why. Every operation at the member ends with that reason then.
    pub fn turn_away(&self, reason: impl Into<String>) {
        self.0.standing.set(State::TurnedAway(reason.into()));
    }
}

/// Has all members that are on a network meet, whenever one has come. A member that another one [refuses](Member::is_refused)
/// is told so, and does not belong on the network any more.
///
/// Blocks on the log engines of those who meet for the first time: not to be called where messages come through.
pub fn introduce(members: &[Member]) {
    let cards: Vec<Card> = members.iter().map(Member::card).collect();
    let mut present: BTreeMap<StoreId, (&Member, &Card)> = BTreeMap::new();
    // All are judged before anybody is told or remembered: what is remembered here is no reason to refuse.
    for (member, card) in members.iter().zip(&cards) {
        match cards.iter().find(|other| other.refuses(card)) {
            Some(by) => member.refuse(by.ident.store),
            None if member.is_refused() => {}
            None => drop(present.insert(member.id(), (member, card))),
        }
    }
    let is_ready = |(member, card): &&(&Member, &Card)| {
        let missing: Vec<_> = card.others().filter(|other| !present.contains_key(other)).collect();
        let waits = card.is_new() && !missing.is_empty();
        member.0.standing.set(if waits { State::Waits { missing } } else { State::Met });
        !waits
    };
    let ready: Vec<_> = present.values().filter(is_ready).collect();
    for (member, card) in &ready {
        let met = ready.iter().filter(|(_, other)| card.is_with(other)).map(|(_, other)| other.ident);
        member.remember(&met.collect::<Vec<_>>());
    }
}

/// How a store stands with the other members, and whether it has stopped, for those who wait for its answers. Clones are the same.
#[derive(Clone, Default)]
pub(crate) struct Standing(Arc<RwLock<Inside>>);

#[derive(Default)]
struct Inside {
    state: State,
    /// Why the store itself has stopped.
    failure: Option<StoreFailure>,
    /// The program's callback for a failure of the store.
    tell: Option<OnFailure>,
}

#[derive(Default)]
enum State {
    /// It has met those who are there.
    #[default]
    Met,
    /// It takes part when these have come, and remember its disk.
    Waits { missing: Vec<StoreId> },
    /// Another member knows the disk that voted, and it was not this one.
    Refused { store: StoreId, by: StoreId },
    /// Its network does not take it.
    TurnedAway(String),
}

impl Standing {
    fn set(&self, state: State) {
        self.change(|inside| {
            // For good: every operation is told so until the store is closed.
            if !matches!(inside.state, State::Refused { .. } | State::TurnedAway(_)) {
                inside.state = state;
            }
        });
    }

    /// Notes that the store itself has stopped.
    pub(crate) fn fail(&self, failure: StoreFailure) {
        self.change(|inside| inside.failure = Some(failure));
    }

    fn change(&self, change: impl FnOnce(&mut Inside)) {
        let mut inside = self.0.write();
        change(&mut inside);
        let Some(failure) = inside.failure() else { return };
        let Some(tell) = inside.tell.take() else { return };
        drop(inside);
        // On a thread of its own: the caller holds locks of the network or steps regions, and the program may open and close stores.
        let (told, cause) = (Arc::clone(&tell), failure.clone());
        if ThreadSpawner.spawn("failure", Box::new(move || told(&cause))).is_err() {
            tell(&failure);
        }
    }

    /// Has the program told from now on.
    ///
    /// # Errors
    /// When there is something to tell already.
    pub(crate) fn watch(&self, tell: Option<OnFailure>) -> Result<(), Error> {
        let mut inside = self.0.write();
        if let Some(refusal) = inside.state.refusal() {
            return Err(refusal);
        }
        if let Some(failure) = inside.failure.clone() {
            return Err(Error::Stopped(failure));
        }
        inside.tell = tell;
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

    /// What the store waits for before it can serve anybody.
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

impl Inside {
    fn failure(&self) -> Option<StoreFailure> {
        self.failure.clone().or_else(|| self.state.refusal().as_ref().map(StoreFailure::from))
    }
}

impl State {
    fn refusal(&self) -> Option<Error> {
        match self {
            Self::Refused { store, by } => Some(Error::OtherDisk { store: store.0, known_by: by.0 }),
            Self::TurnedAway(reason) => Some(Error::Config(reason.clone())),
            Self::Met | Self::Waits { .. } => None,
        }
    }
}
