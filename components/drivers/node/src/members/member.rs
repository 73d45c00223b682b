//! Who the members of a static cluster are: disks, not ids (D14).
//!
//! A store that has lost its disk looks like a new one, and does not know what it has promised. The other members know:
//! each remembers the disks of the others from the day when they met, and refuses every other disk that comes under one
//! of their ids. Three rules make sure that a lost disk is found, whichever members are there when its store comes
//! back:
//!
//! - **A cluster begins when all of its members are there.** A new member takes part in nothing before all others
//!   remember its disk: each disk that has voted is known to all others.
//! - **A cluster that has begun takes in no new disk,** not even under an id that no member has met. The members of a
//!   cluster from the time when they did not remember each other, 0.1.0, cannot tell such a disk from a lost one.
//! - **A member that joins later says so,** and comes under an id that has never had a voter. It, too, takes part only
//!   when all others remember its disk.
//!
//! Before a new member remembers another one, the two [compare](Member::compare) what they were created with.
//!
//! Members of one process are [introduced](introduce) together. Those of different processes tell each other their
//! [`Card`]s and [`Setup`]s.
//!
//! With `replicas`, only the first members meet in this way. The coordinator [admits](Member::admit) later members
//! (C8).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{RegionLog, StoreIdent};
use parking_lot::Mutex;
use prost::Message;
use proto::cluster::{Answer, question};
use proto::members::ClusterQuestion;
use slog::{Logger, error, warn};
use store::{StoreError, StoreHandle};
use types::limits::INITIAL_LOG_TERM;
use types::{ClusterId, InstanceId, Peer, PeerRole, RequestError, Responder, StoreId};

use super::agreement::{Difference, Setup};
use super::network::AskResponder;
use super::sealed::Sealed;
use super::status::{MemberStatus, State};

/// Most differences to other members that one member logs.
const MAX_LOGGED: usize = 256;

/// A store among the members of its cluster. Clones are the same member.
#[derive(Clone)]
pub struct Member(Arc<Inner>);

struct Inner {
    store: StoreHandle,
    /// The other members that its configuration names, which may be fewer than there are when the store is not new.
    named: BTreeSet<StoreId>,
    /// Whether it had voted in any region when it was opened.
    had_voted: bool,
    joins: bool,
    setup: Setup,
    /// The differences that are in the log. Members meet again and again.
    logged: Mutex<BTreeSet<String>>,
    status: MemberStatus,
    logger: Logger,
}

/// What a member tells the others of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Card {
    /// The store and its disk.
    pub ident: StoreIdent,
    /// The stores on which its regions live. Without a store that has only learners and that it has not met: that is a
    /// member that still joins. Its disk has not voted, because it takes no part before this member remembers it.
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
    /// The stores that a recovery has banned (U3).
    fn banned(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.met.keys().copied().filter(|other| self.has_banned(*other))
    }

    fn has_banned(&self, other: StoreId) -> bool {
        self.met.get(&other) == Some(&InstanceId::BANNED)
    }

    /// The other members that it knows of. No member waits for a banned one.
    fn others(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.hosts.union(&self.named).copied().filter(|other| *other != self.ident.store && !self.has_banned(*other))
    }

    /// Whether both are members of one cluster. One network may carry several.
    fn is_with(&self, other: &Self) -> bool {
        (self.ident.cluster, self.ident.kind) == (other.ident.cluster, other.ident.kind)
            && (self.knows(other.ident.store) || other.knows(self.ident.store))
    }

    fn knows(&self, other: StoreId) -> bool {
        self.others().any(|known| known == other)
    }

    /// Whether it cannot have served yet, because it waits for its first introduction.
    fn waits_to_begin(&self) -> bool {
        self.is_new() && self.others().next().is_some()
    }

    /// Whether it refuses the other as the successor of a lost disk. That says more than a difference between their
    /// lists.
    fn takes_for_successor(&self, other: &Self) -> bool {
        self.refuses(other) && (self.met.contains_key(&other.ident.store) || !self.hosts.is_subset(&other.hosts))
    }

    /// What the card alone shows of the setup, for members of earlier releases.
    fn setup(&self) -> Setup {
        let members = if self.has_begun { BTreeSet::new() } else { self.hosts.clone() };
        Setup { members, ..Setup::default() }
    }

    /// Whether it belongs to a cluster that has not begun.
    fn is_new(&self) -> bool {
        !self.has_begun && self.others().all(|other| !self.met.contains_key(&other))
    }

    /// Whether it knows that the disk which voted under the other's id was another one.
    fn refuses(&self, other: &Self) -> bool {
        let id = other.ident.store;
        // Two sides that have recovered without each other both go on.
        self.is_with(other)
            && !other.has_banned(self.ident.store)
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
        election_timeout: Duration,
        status: MemberStatus,
        logger: Logger,
    ) -> Result<Self, StoreError> {
        let own = store.ident().store;
        let named = named.iter().copied().filter(|other| *other != own).collect();
        let has_voted =
            |log: &RegionLog| log.state.as_ref().is_some_and(|state| state.hard_state.term.0 > INITIAL_LOG_TERM);
        let had_voted = store.engines().log.regions()?.iter().any(has_voted);
        let setup = Setup::of(store.regions().iter().map(|view| &*view.descriptor), election_timeout);
        let setup = Setup { groups: store.groups().digest(), ..setup };
        let logged = Mutex::default();
        Ok(Self(Arc::new(Inner { store, named, had_voted, joins, setup, logged, status, logger })))
    }

    /// The store.
    pub fn store(&self) -> &StoreHandle {
        &self.0.store
    }

    /// Its id.
    pub fn id(&self) -> StoreId {
        self.0.store.ident().store
    }

    /// Whether it is out of its cluster for good: another member knows that the disk which voted under this id was
    /// another one, or disagrees with it.
    pub fn is_refused(&self) -> bool {
        self.0.status.refusal().is_some()
    }

    /// Whether it takes part in its cluster: all other members remember its disk.
    pub fn has_begun(&self) -> bool {
        self.0.had_voted || self.0.store.instance_of(self.id()) == Some(self.0.store.ident().instance)
    }

    /// Whether it may exchange raft messages: it has begun, and is not refused.
    pub fn takes_part(&self) -> bool {
        self.has_begun() && !self.is_refused()
    }

    /// What it tells of itself now.
    pub fn card(&self) -> Card {
        let (store, named) = (&self.0.store, self.0.named.clone());
        let mut hosts = store.hosts();
        hosts.retain(|host| *host == self.id() || store.instance_of(*host).is_some() || has_voter(store, *host));
        let known = hosts.union(&named).copied().chain(store.banned());
        let met = known.filter_map(|other| Some((other, store.instance_of(other)?))).collect();
        Card { ident: store.ident(), hosts, named, met, has_begun: self.has_begun(), joins: self.0.joins }
    }

    /// The settings that the member was created with. A network carries this with each card.
    pub fn setup(&self) -> &Setup {
        &self.0.setup
    }

    /// The other members with which it exchanges cards.
    pub fn others(&self) -> BTreeSet<StoreId> {
        if self.goes_by_membership_list() { BTreeSet::new() } else { self.card().others().collect() }
    }

    /// Compares its setup with those of other members, and logs the differences. A network calls this before
    /// [`greet`](Self::greet) and [`meet`](Self::meet), with the same cards. Members of earlier releases tell no setup.
    /// May block on the disk.
    ///
    /// A new member [is refused](Self::is_refused) by any difference. A member that may have served is refused only
    /// when most of its cluster differ from it: earlier releases let such clusters form, and the majority goes on.
    pub fn compare(&self, others: &[(Card, Option<Setup>)]) {
        let own = self.card();
        let mut against = Vec::new();
        for (card, setup) in others {
            let other = card.ident.store;
            if !own.knows(other) && !card.knows(own.ident.store) {
                continue;
            }
            self.warn_of_risks(&own, other, setup.as_ref());
            if let Some(upgrades) = self.0.status.upgrades()
                && other != own.ident.store
                && own.is_with(card)
                && !own.refuses(card)
            {
                upgrades.learn(other, setup.is_some());
            }
            let difference = match setup {
                _ if card.ident.cluster != own.ident.cluster => {
                    Some(Difference::Cluster([own.ident.cluster, card.ident.cluster]))
                }
                _ if card.ident.kind != own.ident.kind => Some(Difference::Kind([own.ident.kind, card.ident.kind])),
                Some(setup) => self.0.setup.difference(setup),
                None => self.0.setup.difference(&card.setup()),
            };
            let Some(disagreement) = difference.map(|difference| self.disagree(other, &difference)) else { continue };
            if own.waits_to_begin() {
                if !card.takes_for_successor(&own) {
                    self.0.status.set(disagreement);
                }
            } else if own.hosts.contains(&other) && own.is_with(card) && !card.is_new() && !own.refuses(card) {
                against.push(disagreement);
            }
        }
        if against.len() * 2 > own.hosts.len() {
            self.0.status.set(against.swap_remove(0));
        }
    }

    /// The same for a store of another cluster, with which a network exchanges no cards.
    pub fn compare_cluster(&self, other: StoreId, cluster: ClusterId) {
        let own = self.card();
        if own.knows(other) && cluster != own.ident.cluster {
            let disagreement = self.disagree(other, &Difference::Cluster([own.ident.cluster, cluster]));
            if own.waits_to_begin() {
                self.0.status.set(disagreement);
            }
        }
    }

    /// Logs a difference, and gives the state of a member that is refused for it.
    fn disagree(&self, other: StoreId, difference: &Difference) -> State {
        let state = State::Disagrees { store: self.id(), other, difference: difference.describe([self.id(), other]) };
        if let Some(error) = state.refusal()
            && self.is_new_line(error.to_string())
        {
            error!(self.0.logger, "{error}"; "code" => error.code().0);
        }
        state
    }

    /// Logs what is no reason to refuse the other member.
    fn warn_of_risks(&self, own: &Card, other: StoreId, setup: Option<&Setup>) {
        let warning = match (self.0.setup.election_timeout, setup.map(|setup| setup.election_timeout)) {
            (_, None) if own.waits_to_begin() && !own.joins => format!(
                "store {other} runs an earlier release, which does not tell its split keys: see that they are the same"
            ),
            (Some(here), Some(Some(there))) if here.as_micros() != there.as_micros() => format!(
                "Settings::election_timeout is {here:?} here and {there:?} at store {other}: regions may lose their leaders \
                 until all members have the same"
            ),
            _ if setup.map_or(0, |setup| setup.groups) != self.0.setup.groups => format!(
                "Config::keep_together differs here and at store {other}: a split may part the keys until all members have the same"
            ),
            _ => return,
        };
        if self.is_new_line(warning.clone()) {
            warn!(self.0.logger, "{warning}"; "store_id" => self.id().0);
        }
    }

    fn is_new_line(&self, line: String) -> bool {
        let mut logged = self.0.logged.lock();
        if logged.len() >= MAX_LOGGED {
            return false;
        }
        logged.insert(line)
    }

    /// Remembers a member that runs in another process and joins the cluster. Gives its own card back. Blocks on the
    /// log engine.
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

    /// Takes the cards of members that run in other processes, as they are now. Says whether it has nothing to wait
    /// for. Blocks on the log engine.
    pub fn meet(&self, cards: &[Card]) -> bool {
        if self.is_refused() || self.goes_by_membership_list() {
            return true;
        }
        self.adopt_bans(cards);
        let own = self.card();
        let with: Vec<&Card> = cards.iter().filter(|card| own.is_with(card)).collect();
        if let Some(by) = with.iter().find(|card| card.refuses(&own)) {
            self.refuse_by(by);
            return true;
        }
        let accepted: Vec<&Card> = with.into_iter().filter(|card| !own.refuses(card)).collect();
        let missing: Vec<_> =
            own.others().filter(|other| accepted.iter().all(|card| card.ident.store != *other)).collect();
        if !own.has_begun && !missing.is_empty() {
            self.0.status.set(State::Waits { missing });
            return false;
        }
        self.remember(&accepted.iter().map(|card| card.ident).collect::<Vec<_>>());
        let unaware = accepted.iter().filter(|card| !card.remembers(&own)).map(|card| card.ident.store);
        let unaware: Vec<_> = unaware.collect();
        if !own.has_begun && !unaware.is_empty() {
            self.0.status.set(State::Waits { missing: unaware });
            return false;
        }
        // Its own disk among those that it remembers says, also after a restart, that it has begun.
        self.remember(&[own.ident]);
        self.0.status.set(State::Met);
        missing.is_empty()
    }

    /// A member that joins takes over the bans of its cluster. As a leader it needs them to replace the banned members.
    fn adopt_bans(&self, cards: &[Card]) {
        if !self.0.joins || self.has_begun() {
            return;
        }
        let own = self.card();
        let banned =
            cards.iter().filter(|card| own.is_with(card) && own.knows(card.ident.store)).flat_map(Card::banned);
        let new: Vec<_> = banned.filter(|store| *store != self.id() && !own.has_banned(*store)).collect();
        if !new.is_empty() {
            // A store that cannot write this down has failed, and says so itself.
            let _ = self.0.store.adopt_bans(&new);
        }
    }

    fn refuse_by(&self, other: &Card) {
        if other.has_banned(self.id()) {
            self.0.status.set(State::Banned(self.id()));
            self.0.store.hear_of_ban(other.ident.store);
        } else {
            self.refuse(other.ident.store);
        }
    }

    fn remember(&self, met: &[StoreIdent]) {
        let unknown = |ident: &&StoreIdent| self.0.store.instance_of(ident.store).is_none();
        let met: Vec<_> = met.iter().filter(unknown).map(|ident| (ident.store, ident.instance)).collect();
        if !met.is_empty() {
            // A store that cannot write this down has failed, and says so itself.
            let _ = self.0.store.remember_instances(&met);
        }
    }

    /// Says that another member knows this id with another disk (D14).
    pub fn refuse(&self, by: StoreId) {
        warn!(self.0.logger, "this member is refused: its disk is not the one that voted";
            "store_id" => self.id().0, "by_store" => by.0);
        self.0.status.set(State::Refused { store: self.id(), by });
    }

    /// Says that a network does not take it, and why. Every operation at the member ends with that reason then.
    pub fn turn_away(&self, reason: impl Into<String>) {
        self.0.status.set(State::TurnedAway(reason.into()));
    }
}

/// A member of a cluster with `replicas`.
impl Member {
    /// Answers a question that has come by [`Network::ask`](super::Network::ask). Does not block. The answer is
    /// `Invalid` if the member was opened without `replicas`, unless a recovery asks.
    pub fn answer(&self, question: Sealed<Bytes>, responder: AskResponder) {
        let (from, question) = question.unseal();
        let refusal = match self.0.status.coordination() {
            _ if self.is_refused() => RequestError::ServerIsBusy { reason: "the member is refused by its cluster" },
            Some(coordination) => return coordination.answer(self, from, question, responder),
            None => match self.recovery_request(from, question) {
                Some(request) => {
                    let give =
                        |result: Result<_, _>| responder.respond(Ok(Answer::from(result).encode_to_vec().into()));
                    return self.0.store.answer_recovery(request, Responder::new(give));
                }
                None => RequestError::Invalid { reason: format!("store {} runs without Config::replicas", self.id()) },
            },
        };
        responder.respond(Err(refusal));
    }

    /// The request in a question of a recovery's driver, if a known disk asks.
    fn recovery_request(&self, from: StoreIdent, question: Bytes) -> Option<proto::recovery::Request> {
        match ClusterQuestion::decode(Sealed::received(from, question).open(self.store())?).ok()?.question?.kind? {
            question::Kind::Recovery(request) => Some(request),
            _ => None,
        }
    }

    /// The address of another member, by the membership list.
    pub fn address_of(&self, store: StoreId) -> Option<String> {
        self.0.status.coordination()?.address_of(store)
    }

    /// Whether it joins with `replicas`, and the coordinator has not recorded its disk yet (C8).
    pub fn awaits_admission(&self) -> bool {
        self.0.joins && !self.has_begun() && self.0.status.coordination().is_some()
    }

    /// Says that the coordinator has recorded the member's disk. The member takes part from now on. Blocks on the log
    /// engine.
    pub fn admit(&self) {
        self.remember(&[self.0.store.ident()]);
        self.0.status.set(State::Met);
    }

    /// Whether it remembers another disk under this store's id (D14).
    pub fn knows_other_disk(&self, of: StoreIdent) -> bool {
        self.0.store.instance_of(of.store).is_some_and(|known| known != of.instance)
    }

    /// Refuses a member that [awaits admission](Self::awaits_admission), if its seed has another cluster id or layer.
    pub fn compare_seed(&self, seed: StoreIdent) {
        let own = self.0.store.ident();
        if seed.cluster != own.cluster {
            self.0.status.set(self.disagree(seed.store, &Difference::Cluster([own.cluster, seed.cluster])));
        } else if seed.kind != own.kind {
            self.0.status.set(self.disagree(seed.store, &Difference::Kind([own.kind, seed.kind])));
        }
    }

    /// Why a guest that comes with its card cannot join. A network asks this before it [greets](Self::greet) the guest,
    /// and has the guest [turned away](Self::turn_away).
    pub fn turns_away(&self, guest: &Card) -> Option<String> {
        let is_stranger = guest.joins && !guest.has_begun && self.0.store.instance_of(guest.ident.store).is_none();
        let comes_here = guest.ident.cluster == self.0.store.ident().cluster && guest.knows(self.id());
        (is_stranger && comes_here && self.0.status.coordinator().is_some()).then(|| {
            let guest = guest.ident.store;
            let own = self.id();
            format!("store {guest} would stay empty: the cluster of store {own} has replicas; add Config::replicas")
        })
    }

    /// Any caller gets a membership list. So a founder goes on with its cards until it has begun: only they can refuse
    /// it.
    fn goes_by_membership_list(&self) -> bool {
        self.awaits_admission() || (self.has_begun() && self.0.status.coordinator().is_some())
    }
}

/// Whether a region of `store` names a peer on `host` that is more than a learner.
fn has_voter(store: &StoreHandle, host: StoreId) -> bool {
    let votes_there = |peer: &Peer| peer.store_id == host && peer.role != PeerRole::Learner;
    store.regions().iter().any(|view| view.descriptor.peers.iter().any(votes_there))
}

/// Has all members that are on a network meet, each time that one has come. A member that another one
/// [refuses](Member::is_refused) is told so, and does not belong on the network any more.
///
/// Blocks on the log engines of members that meet for the first time: not to be called where messages come through.
pub fn introduce(members: &[Member]) {
    // H3: a member whose disk has gone back stops here, before the network gives it a message.
    for (member, other) in members.iter().flat_map(|member| members.iter().map(move |other| (member, other))) {
        if let Some(told) = other.store().position_of(member.id()) {
            member.store().check_position(other.id(), &told);
        }
    }
    // C8: no member may remember a disk before the coordinator has recorded it.
    let (waiting, mut members): (Vec<_>, Vec<_>) = members.iter().cloned().partition(Member::awaits_admission);
    for guest in waiting {
        let ident = guest.store().ident();
        let is_witness = |at: &&Member| at.store().ident().cluster == ident.cluster && at.knows_other_disk(ident);
        if let Some(witness) = members.iter().find(is_witness) {
            guest.refuse(witness.id());
        }
    }
    let all = members.clone();
    members.retain(|guest| {
        let card = guest.card();
        let Some(reason) = all.iter().find_map(|at| at.turns_away(&card)) else { return true };
        guest.turn_away(reason);
        false
    });
    exchange_cards(&members);
}

fn exchange_cards(members: &[Member]) {
    let cards = || members.iter().map(Member::card).collect::<Vec<_>>();
    let before = cards();
    members.iter().for_each(|member| member.adopt_bans(&before));
    let cards = cards();
    let setups = members.iter().map(|member| Some(member.setup().clone()));
    let told: Vec<_> = cards.iter().cloned().zip(setups).collect();
    members.iter().for_each(|member| member.compare(&told));
    let mut present: BTreeMap<StoreId, (&Member, &Card)> = BTreeMap::new();
    // All are judged before any member is told or remembered: what is remembered here is no reason to refuse.
    for (member, card) in members.iter().zip(&cards) {
        match cards.iter().find(|other| other.refuses(card)) {
            _ if member.is_refused() => {}
            Some(by) => member.refuse_by(by),
            None => drop(present.insert(member.id(), (member, card))),
        }
    }
    let mut ready: Vec<(&Member, &Card)> = Vec::new();
    for &(member, card) in present.values() {
        let missing: Vec<_> = card.others().filter(|other| !present.contains_key(other)).collect();
        let waits = card.is_new() && !missing.is_empty();
        member.0.status.set(if waits { State::Waits { missing } } else { State::Met });
        if !waits {
            ready.push((member, card));
        }
    }
    for (member, card) in &ready {
        let met = ready.iter().filter(|(_, other)| card.is_with(other)).map(|(_, other)| other.ident);
        member.remember(&met.collect::<Vec<_>>());
    }
}
