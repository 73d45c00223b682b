//! A process's way to the stores and to the oracle, and the mishaps on that way.
//!
//! A connection repeats no request by itself. So a request comes late, or twice, only while its caller is told
//! `Undetermined`.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{Either, select};
use layer::{Call, Executor, Led, Links, Reply, Space, WireError};
use mvcc::{Answer, Mvcc, Request};
use parking_lot::Mutex;
use routes::Seek;
use store::WeakStoreHandle;
use txn::Oracle;
use types::{
    ClusterRole, Instant, KeyRange, Peer, RegionDescriptor, RequestError, RequestHeader, RoleChange, SafePoints,
    StoreId, Timestamp,
};

use super::message::{Address, Envelope, LayerCall, Message, Question, TxnReply};
use super::shared::TxnRun;
use crate::chance::Dice;
use crate::check::txn::TxnEvent;
use crate::node::cell::{Life, Outgoing};
use crate::observation::Event;

/// After so long without an answer, a connection counts as broken. Longer than the wait for a lock.
const SILENCE: Duration = Duration::from_millis(1500);

const BROKEN: RequestError = RequestError::Undetermined { reason: "the connection broke" };

/// [`Links`] and [`Oracle`] over the simulated network.
pub(crate) struct Port {
    this: Weak<Self>,
    pub(crate) shared: Arc<TxnRun>,
    pub(crate) executor: Arc<dyn Executor>,
    /// `None` in a client.
    store: Option<(Life, WeakStoreHandle)>,
    dice: Mutex<Dice>,
    pub(crate) health: Mutex<Health>,
}

/// What has struck a client.
#[derive(Clone, Copy, Default)]
pub(crate) struct Health {
    /// Its process ends after this event, and nothing leaves it until then.
    pub(crate) is_dead: bool,
    pub(crate) stalls_until: Instant,
    /// It neither dies nor stalls.
    pub(crate) is_immune: bool,
    /// Its commands and range locks are refused, as by the stores of release 0.3.
    pub(crate) meets_old_stores: bool,
}

/// What happens to one request.
enum Passage {
    /// The caller waits for the answer. The request leaves late, and the answer is handed over late, by so much.
    Answered { there: Duration, back: Duration },
    /// The connection breaks after a time. Copies of the request leave with these delays.
    Broken { after: Duration, copies: Vec<Duration> },
}

impl Port {
    pub(crate) fn new(
        shared: Arc<TxnRun>,
        executor: Arc<dyn Executor>,
        store: Option<(Life, WeakStoreHandle)>,
        dice: Dice,
    ) -> Arc<Self> {
        let dice = Mutex::new(dice);
        let health = Mutex::default();
        Arc::new_cyclic(|this| Self { this: this.clone(), shared, executor, store, dice, health })
    }

    /// Takes down what the process does, unless it is dead.
    pub(crate) fn observe(&self, event: TxnEvent) {
        match &self.store {
            Some((life, _)) => life.observe(|| Event::Txn(event)),
            None if self.health.lock().is_dead => {}
            None => self.shared.recorder.observe(StoreId(0), Event::Txn(event)),
        }
    }

    fn post(&self, envelope: Envelope) {
        match &self.store {
            Some((life, _)) => life.give(Outgoing::Txn(Box::new(envelope))),
            None if self.health.lock().is_dead => {}
            None => self.shared.outbox.lock().push(envelope),
        }
    }

    /// `decides` marks the requests that can decide a transaction. They have more mishaps.
    fn draw_passage(&self, decides: bool) -> Passage {
        let mix = &self.shared.mix;
        let mut dice = self.dice.lock();
        let none = Duration::ZERO;
        if !self.shared.state.lock().is_disturbed || !dice.chance(mix.mishaps * if decides { 2 } else { 1 } / 2) {
            return Passage::Answered { there: none, back: none };
        }
        // Late for another request, for the time of a lock, or for the safe point.
        let latest = *dice.pick(&[Duration::from_millis(20), mix.lock_ttl * 2, mix.gc.life_time * 3]);
        let late = dice.micros(0, latest.as_micros() as u64);
        let after = dice.micros(100, 30_000);
        match dice.below(8) {
            0 => Passage::Answered { there: late.min(SILENCE / 2), back: none },
            1 => Passage::Answered { there: none, back: late.min(SILENCE / 2) },
            2 => Passage::Broken { after, copies: vec![] },
            3 | 4 => Passage::Broken { after, copies: vec![none] },
            5 | 6 => Passage::Broken { after, copies: vec![late] },
            _ => Passage::Broken { after, copies: vec![none, late] },
        }
    }

    /// A client may die or stall after each of its requests, and most often in doubt.
    fn strike(&self, is_in_doubt: bool) {
        if self.store.is_some() || self.health.lock().is_immune || !self.shared.state.lock().is_disturbed {
            return;
        }
        let mix = &self.shared.mix;
        let mut dice = self.dice.lock();
        let mut health = self.health.lock();
        health.is_dead |= dice.chance(mix.deaths);
        if dice.chance(mix.stalls * if is_in_doubt { 40 } else { 1 }) {
            let longest = *dice.pick(&[mix.lock_ttl * 3, mix.gc.life_time * 4]);
            health.stalls_until = self.executor.now() + dice.micros(0, longest.as_micros() as u64);
        }
    }

    /// Sends a message, and waits for its answer.
    fn ask<T: 'static>(
        &self,
        to: Address,
        decides: bool,
        message: impl FnOnce(u64) -> Message,
        open: fn(TxnReply) -> Option<T>,
    ) -> Reply<T> {
        let number = self.shared.recorder.number_request();
        let message = message(number);
        let is_first_store = self.store.as_ref().is_some_and(|(life, _)| life.cell.store == StoreId(1));
        let delays = self.shared.state.lock().oracle_delays.filter(|_| is_first_store);
        let passage = match (&message, delays) {
            (Message::Question(_, Question::Timestamps(_)), Some([there, back])) => Passage::Answered { there, back },
            _ => self.draw_passage(decides),
        };
        let executor = Arc::clone(&self.executor);
        match passage {
            Passage::Broken { after, mut copies } => {
                // A second copy stands for a client's own repeat, and no client repeats a command (N5).
                if matches!(&message, Message::Call(_, call) if matches!(call.request, Request::Command(_) | Request::Group(_)))
                {
                    copies.truncate(1);
                }
                copies.into_iter().for_each(|delay| self.post(Envelope { to, delay, message: message.clone() }));
                self.strike(decides);
                let broken = executor.sleep_until(executor.now() + after);
                Box::pin(async move {
                    broken.await;
                    Err(BROKEN)
                })
            }
            Passage::Answered { there, back } => {
                self.post(Envelope { to, delay: there, message });
                self.strike(false);
                let (sender, receiver) = oneshot::channel();
                self.shared.callers.lock().insert(number, sender);
                let caller = Caller { shared: Arc::clone(&self.shared), number };
                let silence = executor.sleep_until(executor.now() + there + SILENCE);
                Box::pin(async move {
                    let _caller = caller;
                    let Either::Left((Ok(result), _)) = select(receiver, silence).await else { return Err(BROKEN) };
                    executor.sleep_until(executor.now() + back).await;
                    result.map(|told| open(told).expect("the answer fits the question"))
                })
            }
        }
    }

    /// The put of a raw client.
    pub(crate) fn put_raw(&self, to: StoreId, header: RequestHeader, key: Bytes) -> Reply<()> {
        self.ask(Address::Store(to), false, |number| Message::RawPut(number, header, key), done)
    }

    fn ask_oracle<T: 'static>(&self, question: Question, open: fn(TxnReply) -> Option<T>) -> Reply<T> {
        self.ask(Address::Oracle, false, |number| Message::Question(number, question), open)
    }

    fn this(&self) -> Arc<Self> {
        self.this.upgrade().expect("the caller holds the port")
    }
}

/// Forgets a question when its caller stops waiting.
struct Caller {
    shared: Arc<TxnRun>,
    number: u64,
}

impl Drop for Caller {
    fn drop(&mut self) {
        let _sender = self.shared.callers.lock().remove(&self.number);
    }
}

impl Links<Mvcc> for Port {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        let (Seek::At(key) | Seek::Before(key)) = seek;
        let question = Question::Locate { key: key.clone(), is_end: matches!(seek, Seek::Before(_)) };
        self.ask_oracle(question, |told| {
            if let TxnReply::Located(region, leader) = told { Some((region, leader)) } else { None }
        })
    }

    fn send(&self, to: StoreId, call: Call<Request>) -> Reply<Answer> {
        let Call { header, deadline, is_background, request } = call;
        if matches!(request, Request::Command(_) | Request::RangeLock(_)) && self.health.lock().meets_old_stores {
            return Box::pin(std::future::ready(Err(WireError::unknown_kind(None).into())));
        }
        // A store's own requests pass all quotas.
        if self.store.is_none()
            && let Some(outcome) = self.shared.state.lock().quotas.as_ref().and_then(|quotas| quotas.refusal(&request))
        {
            return Box::pin(std::future::ready(outcome));
        }
        match &request {
            Request::Command(command) if command.tickets.is_some() => self.shared.state.lock().tickets += 1,
            Request::Seal(_) => self.shared.state.lock().seals += 1,
            _ => {}
        }
        let decides = matches!(request, Request::Prewrite(_) | Request::Commit(_) | Request::Command(_));
        let timeout = deadline.map(|deadline| deadline.since(self.executor.now()));
        let message = |number| Message::Call(number, LayerCall { header, timeout, is_background, request });
        let open = |told| if let TxnReply::Served(answer) = told { Some(answer) } else { None };
        self.ask(Address::Store(to), decides, message, open)
    }

    fn nearest(&self, region: &RegionDescriptor) -> Option<Peer> {
        Some(*self.dice.lock().pick(&region.peers))
    }

    fn led(&self, from: &[u8], limit: usize) -> Vec<Led> {
        let store = self.store.as_ref().and_then(|(_, store)| store.upgrade());
        let led = store.map_or_else(Vec::new, |store| store.led(from, limit));
        let quiet_keys = self.shared.state.lock().quiet_keys;
        led.into_iter().map(|led| Led { keys: led.keys + quiet_keys, ..led }).collect()
    }

    fn space(&self, region: types::RegionId) -> Space {
        let store = self.store.as_ref().and_then(|(_, store)| store.upgrade());
        store.map(|store| store.space(region)).unwrap_or_default()
    }

    fn scarce_bytes(&self) -> Option<u64> {
        self.store.as_ref()?.1.upgrade()?.scarce_bytes()
    }

    fn may_wait_for_space(&self) -> bool {
        self.store.as_ref().and_then(|(_, store)| store.upgrade()).is_some_and(|store| store.may_wait_for_space())
    }

    fn scarce_part(&self, region: types::RegionId) -> Option<KeyRange> {
        self.store.as_ref()?.1.upgrade()?.scarce_part(region)
    }
}

impl Oracle for Port {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        self.ask_oracle(Question::Timestamps(count), |told| {
            if let TxnReply::Timestamp(last) = told { Some(last) } else { None }
        })
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        let port = self.this();
        let call = self.shared.recorder.number_request();
        self.observe(TxnEvent::SafePointsAsked { call });
        let open = |told| if let TxnReply::SafePoints(points) = told { Some(points) } else { None };
        let reply = self.ask_oracle(Question::SafePoints, open);
        Box::pin(async move {
            let points = reply.await?;
            port.observe(TxnEvent::SafePointsTold { call, points });
            Ok(points)
        })
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        let port = self.this();
        let advanced = self.ask_oracle(Question::Advance(to), done);
        Box::pin(async move {
            advanced.await?;
            port.safe_points().await
        })
    }

    fn advance_history(&self, to: Timestamp) -> Reply<()> {
        self.ask_oracle(Question::AdvanceHistory(to), done)
    }

    fn change_role(&self, change: RoleChange) -> Reply<ClusterRole> {
        let open = |told| if let TxnReply::Role(role) = told { Some(role) } else { None };
        self.ask_oracle(Question::ChangeRole(change), open)
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        self.ask_oracle(Question::Barrier { name, at, ttl }, done)
    }

    fn renew_barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<Option<bool>> {
        let open = |told| if let TxnReply::Renewed(exists) = told { Some(exists) } else { None };
        self.ask_oracle(Question::RenewBarrier { name, at, ttl }, open)
    }
}

fn done(told: TxnReply) -> Option<()> {
    matches!(told, TxnReply::Done).then_some(())
}
