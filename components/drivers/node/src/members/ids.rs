//! Ids for new regions and peers, in clusters without a coordinator: a counter that all members share.
//!
//! The counter is a key in the first region of the key space: the [reserved key](types::reserved), which users can
//! neither read nor write. A member takes a block of ids with a compare-and-swap through that region's log. If several
//! members expect the same value, exactly one succeeds, also when leaders change, members stop and messages are lost.
//! The value only grows, so each block is given once. A member needs to remember nothing (D16): it only keeps a guess
//! of the counter's value, and the unused ids of its own block. If a member does not know whether it got a block, no
//! member uses the block, because there are enough ids.
//!
//! Ids from blocks are unique, but not in order. That is enough for the peers of a new region. A later peer of a region
//! needs an id above those of its earlier peers (D7), so it gets the first id of a block that is taken for it.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{ClosedCounter, IdCounter};
use parking_lot::Mutex;
use runtime::clock::Clock;
use slog::{Logger, debug, error, info, warn};
use store::layout::FIRST_STATIC_ID;
use store::{SplitIds, SplitIdsAnswer, StoreHandle, WeakStoreHandle};
use types::reserved::RESERVED_KEY;
use types::{CommandOutput, Instant, NewRegionIds, PeerId, RegionDescriptor, RequestError, Responder, planted};

use super::network::Network;
use super::sealed::Sealed;
use crate::serve::request::{RegionRequest, RegionResponder, RegionResponse, execute, header};

/// Ids that are taken at once, so that a store that splits much asks seldom.
const BLOCK_IDS: u64 = 256;

/// Most requests that wait for a block.
const MAX_WAITING: usize = 256;

/// How long an answer is waited for before the next request makes another try. One that comes later is taken, too.
const TRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Most compare-and-swaps for one block: each fails only because another member has just taken one.
const MAX_SWAPS: u32 = 16;

/// Hands out ids from the counter that the members of a static cluster share. Never blocks and starts no thread:
/// answers come on the store's.
///
/// It does not try again by itself when the counter's region has no leader or cannot be reached: the caller does.
#[derive(Clone)]
pub struct IdAllocator {
    shared: Arc<AllocatorState>,
}

struct AllocatorState {
    /// Weak: the store owns the allocator.
    store: WeakStoreHandle,
    network: Arc<dyn Network>,
    /// No id below this may be given: the cluster's layout has them.
    least: u64,
    clock: Arc<dyn Clock>,
    logger: Logger,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What the counter is believed to hold: a guess that the compare-and-swap puts right.
    guess: Option<Bytes>,
    /// Ids that are this member's own to give, once each.
    own: VecDeque<Range<u64>>,
    waiting: VecDeque<Wanted>,
    /// The try that is under way, and since when.
    asking: Option<(Try, Instant)>,
    /// How many tries there were.
    tries: u64,
}

/// One try to take a block, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Try(u64);

/// A request for ids that waits.
struct Wanted {
    regions: usize,
    peers: usize,
    responder: Responder<Option<SplitIdsAnswer>>,
}

/// Gets a block of ids, or the reason why there is none.
type Taken = Box<dyn FnOnce(&Arc<AllocatorState>, Result<Range<u64>, &str>) + Send>;

impl Wanted {
    fn ids(&self) -> u64 {
        self.regions as u64 * (1 + self.peers as u64)
    }
}

impl State {
    /// Begins a try, unless one is under way whose answer may still come.
    fn begin(&mut self, now: Instant) -> Option<Try> {
        if self.asking.is_some_and(|(_, since)| now.since(since) < TRY_TIMEOUT) {
            return None;
        }
        self.tries += 1;
        let number = Try(self.tries);
        self.asking = Some((number, now));
        Some(number)
    }

    /// Ends a try; false when it was given up before.
    fn end(&mut self, number: Try) -> bool {
        let current = self.asking.is_some_and(|(asking, _)| asking == number);
        if current {
            self.asking = None;
        }
        current
    }

    fn available(&self) -> u64 {
        self.own.iter().map(|block| block.end - block.start).sum()
    }

    /// The next of the own ids.
    fn next(&mut self) -> u64 {
        let block = self.own.front_mut().expect("as many ids are there as were asked for");
        let id = block.start;
        block.start += 1;
        if block.start == block.end {
            self.own.pop_front();
        }
        id
    }

    /// Takes the rest of a new block in place of older ids.
    fn renew(&mut self, block: Range<u64>) {
        self.own = VecDeque::from([block]);
    }

    fn give(&mut self, wanted: &Wanted) -> SplitIdsAnswer {
        let mut region = || NewRegionIds {
            region: self.next().into(),
            peers: (0..wanted.peers).map(|_| self.next().into()).collect(),
        };
        (0..wanted.regions).map(|_| region()).collect()
    }
}

impl IdAllocator {
    /// Ids for the store's regions, above all of those that `layout` uses.
    pub fn new(
        store: WeakStoreHandle,
        network: Arc<dyn Network>,
        layout: &[RegionDescriptor],
        clock: Arc<dyn Clock>,
        logger: Logger,
    ) -> Self {
        let least = layout.iter().map(above).max().unwrap_or(0).max(FIRST_STATIC_ID);
        Self { shared: Arc::new(AllocatorState { store, network, least, clock, logger, state: Mutex::default() }) }
    }

    /// The smallest unused id, while the counter was never written.
    pub fn first_id(&self, store: &StoreHandle) -> u64 {
        self.shared.first_id(store)
    }
}

impl SplitIds for IdAllocator {
    fn ask(&self, region: &RegionDescriptor, count: usize, responder: Responder<Option<SplitIdsAnswer>>) {
        let wanted = Wanted { regions: count, peers: region.peers.len(), responder };
        let refused = {
            let mut state = self.shared.state.lock();
            if state.waiting.len() < MAX_WAITING {
                state.waiting.push_back(wanted);
                None
            } else {
                Some(wanted)
            }
        };
        match refused {
            Some(wanted) => wanted.responder.respond(None),
            None => self.shared.serve(),
        }
    }

    fn ask_peer(&self, region: &RegionDescriptor, responder: Responder<Option<PeerId>>) {
        if self.shared.is_alone_without_counter(region) {
            let mut state = self.shared.state.lock();
            let id = (state.available() > 0).then(|| PeerId(state.next()));
            drop(state);
            return responder.respond(id);
        }
        let taken = move |shared: &Arc<AllocatorState>, block: Result<Range<u64>, &str>| match block {
            Ok(block) => {
                shared.state.lock().renew(block.start + 1..block.end);
                responder.respond(Some(PeerId(block.start)));
            }
            Err(reason) => debug!(shared.logger, "no id could be taken for a peer"; "reason" => reason),
        };
        self.shared.take_block(BLOCK_IDS, MAX_SWAPS, Box::new(taken));
    }
}

/// The first id above all of a region's.
fn above(region: &RegionDescriptor) -> u64 {
    let peers = region.peers.iter().map(|peer| peer.id.0);
    peers.chain([region.id.0]).max().map_or(0, |id| id + 1)
}

impl AllocatorState {
    /// Answers the requests for which there are ids, and takes a block for the next request.
    fn serve(self: &Arc<Self>) {
        let mut given = Vec::new();
        let missing = {
            let mut state = self.state.lock();
            while state.waiting.front().is_some_and(|wanted| wanted.ids() <= state.available()) {
                let wanted = state.waiting.pop_front().expect("there is a first one");
                given.push((state.give(&wanted), wanted.responder));
            }
            let missing = state.waiting.front().map(|wanted| wanted.ids() - state.available());
            missing.and_then(|missing| Some((state.begin(self.clock.now())?, missing)))
        };
        for (ids, responder) in given {
            responder.respond(Some(ids));
        }
        if let Some((number, missing)) = missing {
            let taken = move |shared: &Arc<Self>, block: Result<Range<u64>, &str>| match block {
                Ok(block) => shared.keep(number, block),
                Err(reason) => shared.give_up(number, reason),
            };
            self.take_block(missing.max(BLOCK_IDS), MAX_SWAPS, Box::new(taken));
        }
    }

    fn keep(self: &Arc<Self>, number: Try, block: Range<u64>) {
        let mut state = self.state.lock();
        state.own.push_back(block);
        state.end(number);
        drop(state);
        self.serve();
    }

    /// Whether this store was its cluster's only member, and has given the counter's region away. No other member can
    /// lead its remaining regions, and it cannot reach the counter. Its own block is the newest one that it could take.
    fn is_alone_without_counter(&self, region: &RegionDescriptor) -> bool {
        region.peers.len() == 1 && self.store.upgrade().is_some_and(|store| store.region_at(&RESERVED_KEY).is_none())
    }

    fn take_block(self: &Arc<Self>, ids: u64, swaps: u32, taken: Taken) {
        let Some(store) = self.store.upgrade() else { return taken(self, Err("the store is stopped")) };
        // A recovery may have brought back an open counter, or none. Its ids would repeat the coordinator's (U7).
        if !matches!(store::stored_membership_list(store.engines()), Ok(None)) {
            return taken(self, Err("ids come from the coordinator"));
        }
        let Some(view) = store.region_at(&RESERVED_KEY) else {
            return taken(self, Err("the counter's region is not here"));
        };
        let Some(leader) = view.leader else { return taken(self, Err("the counter's region has no leader")) };
        let guess = self.state.lock().guess.clone();
        let first = match guess.as_ref().map(|guess| IdCounter::decode(guess)).transpose() {
            Ok(found) => found.map_or_else(|| self.first_id(&store), |counter| counter.0),
            Err(_) if guess.as_ref().is_some_and(|guess| ClosedCounter::decode(guess).is_ok()) => {
                warn!(
                    self.logger,
                    "ids come from the coordinator now: a member without Config::replicas splits no region"
                );
                return taken(self, Err("the counter is closed"));
            }
            Err(error) => {
                error!(self.logger, "the counter of ids does not read: no region can be split"; "error" => %error);
                return taken(self, Err("the counter does not read"));
            }
        };
        let block = first..first + ids;
        let value = IdCounter(block.end).encode();
        let request = RegionRequest::SwapReserved { expected: guess, value: value.clone() };
        let shared = Arc::clone(self);
        let answer = RegionResponder::new(move |answer| shared.answered(answer, block, value, swaps, taken));
        if leader.store_id == store.ident().store {
            execute(&store, header(&view, leader), request, answer);
        } else {
            let request = Sealed::new(store.ident(), (header(&view, leader), request));
            self.network.call(leader.store_id, request, answer);
        }
    }

    /// Where a counter begins that was never written. No region was split then: every id that is used is one of the
    /// layout's, or was given by hand to a peer that this store knows of.
    fn first_id(&self, store: &StoreHandle) -> u64 {
        let known = store.regions().iter().map(|view| above(&view.descriptor)).max();
        known.unwrap_or(0).max(self.least)
    }

    fn answered(
        self: &Arc<Self>,
        answer: Result<RegionResponse, RequestError>,
        block: Range<u64>,
        value: Bytes,
        swaps: u32,
        taken: Taken,
    ) {
        match answer {
            Ok(RegionResponse::Written(CommandOutput::Compared { swapped: true, .. })) => {
                info!(self.logger, "ids taken"; "first" => block.start, "behind" => block.end);
                self.state.lock().guess = Some(value);
                taken(self, Ok(block));
            }
            Ok(RegionResponse::Written(CommandOutput::Compared { swapped: false, previous })) => {
                self.state.lock().guess = previous;
                match swaps.checked_sub(1) {
                    _ if planted!("ids-without-swap") => taken(self, Ok(block)),
                    Some(swaps) if swaps > 0 => self.take_block(block.end - block.start, swaps, taken),
                    _ => taken(self, Err("others take ids all the time")),
                }
            }
            Ok(_) => taken(self, Err("the counter's region gave an answer of another kind")),
            Err(error) => taken(self, Err(&error.to_string())),
        }
    }

    /// Tells all waiting requests that there are no ids now, unless a later try is under way.
    fn give_up(&self, number: Try, reason: &str) {
        debug!(self.logger, "no ids could be taken"; "reason" => reason);
        let waiting = {
            let mut state = self.state.lock();
            if state.end(number) { std::mem::take(&mut state.waiting) } else { VecDeque::new() }
        };
        for wanted in waiting {
            wanted.responder.respond(None);
        }
    }
}
