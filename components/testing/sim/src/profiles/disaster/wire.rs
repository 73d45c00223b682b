//! The requests of a recovery's driver: how they reach the stores and a single coordinator, and what the checkers learn
//! of them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator::Coordinator;
use coordinator::discovery::{Destination, Wire};
use coordinator::recovery::{Directory, Listed};
use futures::channel::oneshot;
use layer::{BoxFuture, Executor, strict_timeout};
use metadata::{Change, IdBatch, Reply};
use parking_lot::Mutex;
use proto::cluster::{Answer, Question, answer, question};
use proto::recovery::request::Kind;
use proto::recovery::{Request, Response};
use types::{KeyRange, KeySet, RegionDescriptor, RequestError, Responder, StoreId};

use super::Disaster;
use crate::clients::Clients;
use crate::faults::{self, Fault, KILL_POINTS};
use crate::node::cell::Life;
use crate::node::coordinator_node::note_batch;
use crate::observation::{Event, RecoveryEvent};
use crate::process::hosted_tasks;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// During the faults, one request of so many is late or lost. Of the requests that change a store, one of so many meets
/// a crash of the store, and one the end of the drivers.
const LATE_ONE_IN: u64 = 25;

const CRASHES_ONE_IN: u64 = 6;

/// How long `raftyard ctl` waits for a coordinator.
const TIMEOUT: Duration = Duration::from_secs(5);

const BROKEN: RequestError = RequestError::Undetermined { reason: "the connection broke" };

/// What the drivers share with the simulation.
pub(crate) type Post = Arc<Mutex<Mail>>;

#[derive(Default)]
pub(crate) struct Mail {
    outbox: Vec<Letter>,

    /// The requests that were sent in this event, each with whether a dry run has sent it.
    sent: Vec<(Request, bool)>,
    answered: Vec<(Request, Response)>,
    pub(super) has_sent_ban: bool,
    pub(super) last_step: String,
    /// A scene's choice of the requests that wait in `held`.
    pub(crate) holds: Option<fn(&Kind) -> bool>,
    pub(crate) held: Vec<Letter>,
}

/// A request of `raftyard ctl` on its way.
pub(crate) enum Letter {
    Store { address: String, question: Question, caller: oneshot::Sender<Answer> },
    Coordinator(Work),
}

type Work = Box<dyn FnOnce(&Coordinator, Life) + Send>;

fn request_of(question: &Question) -> Option<Request> {
    if let Some(question::Kind::Recovery(request)) = &question.kind { Some(request.clone()) } else { None }
}

/// Takes down each request that a driver sends to a store, and its answer.
pub(super) struct Spy {
    pub(super) wire: Arc<dyn Wire>,
    pub(super) post: Post,
    pub(super) is_dry: bool,
}

impl Wire for Spy {
    fn ask(&self, to: &Destination, question: Question) -> layer::Reply<Answer> {
        let post = self.post.clone();
        let request = request_of(&question);
        post.lock().sent.extend(request.clone().map(|request| (request, self.is_dry)));
        let reply = self.wire.ask(to, question);
        Box::pin(async move {
            let answer = reply.await?;
            if let (Some(request), Some(answer::Kind::Recovery(response))) = (request, &answer.kind) {
                post.lock().answered.push((request, response.clone()));
            }
            Ok(answer)
        })
    }
}

/// The connections of `raftyard ctl`.
pub(super) struct Carrier {
    pub(super) post: Post,
    pub(super) executor: Arc<dyn Executor>,
}

impl Wire for Carrier {
    fn ask(&self, to: &Destination, question: Question) -> layer::Reply<Answer> {
        let (caller, answer) = oneshot::channel();
        let address = to.address.clone();
        self.post.lock().outbox.push(Letter::Store { address, question, caller });
        Box::pin(async move { answer.await.map_err(|_| BROKEN) })
    }
}

impl Carrier {
    /// Has a single coordinator do some work, which answers by the given function.
    fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Coordinator, Life, Box<dyn FnOnce(Option<T>) + Send>) + Send + 'static,
    ) -> BoxFuture<'_, Result<T, String>> {
        let (caller, answer) = oneshot::channel();
        self.post.lock().outbox.push(Letter::Coordinator(Box::new(move |coordinator, life| {
            work(
                coordinator,
                life.clone(),
                Box::new(move |result| drop(caller.send(result.filter(|_| life.is_alive())))),
            );
        })));
        Box::pin(async move {
            let answer = strict_timeout(&*self.executor, TIMEOUT, answer).await;
            answer.and_then(|answer| answer.ok()?).ok_or_else(|| "no answer".to_owned())
        })
    }
}

impl Directory for Carrier {
    fn stores(&self) -> BoxFuture<'_, Result<Vec<Listed>, String>> {
        self.call(|coordinator, _, answer| {
            answer(coordinator.peek(|view| {
                let view = view.ok()?;
                let stores = view.stores(false).map(|store| store.record).map(|record| Listed {
                    store: record.description.id,
                    address: record.description.address.clone(),
                    is_removed: !record.is_live(),
                });
                Some(stores.collect())
            }));
        })
    }

    fn routes_from(&self, key: Bytes) -> BoxFuture<'_, Result<Vec<RegionDescriptor>, String>> {
        self.call(|coordinator, _, answer| {
            answer(coordinator.peek(|view| {
                let routes = view.ok()?.scan_routes(&KeyRange::new(key, ""), 4);
                Some(routes.into_iter().map(|route| route.descriptor().clone()).collect())
            }));
        })
    }

    fn allocate_ids(&self, count: u32) -> BoxFuture<'_, Result<Vec<u64>, String>> {
        self.call(move |coordinator, life, answer| {
            let reply = Reply::new(move |result: Result<IdBatch, _>| {
                note_batch(&life, &result);
                answer(result.ok().map(|ids| (ids.last + 1 - u64::from(count)..=ids.last).collect()));
            });
            coordinator.request(Change::AllocateIds { count, reply });
        })
    }

    fn ban(&self, store: StoreId) -> BoxFuture<'_, Result<(), String>> {
        self.call(move |coordinator, _, answer| {
            coordinator.request(Change::BanStore { store, reply: Reply::new(|result| answer(result.ok())) });
        })
    }
}

impl Disaster {
    /// Takes up what the drivers have sent and heard in this event.
    pub(super) fn empty_post(&mut self, world: &mut World, clients: &mut Clients) -> Result<(), Wrong> {
        let post = self.person.post.clone();
        let (answered, sent, outbox) = {
            let Mail { answered, sent, outbox, .. } = &mut *post.lock();
            (std::mem::take(answered), std::mem::take(sent), std::mem::take(outbox))
        };
        answered.into_iter().try_for_each(|(request, response)| take_response(world, clients, request, response))?;
        sent.into_iter().try_for_each(|(request, is_dry)| self.meet_request(world, &request, is_dry))?;
        for letter in outbox {
            let kind = if let Letter::Store { question, .. } = &letter { request_of(question) } else { None };
            let holds = post.lock().holds;
            if holds.zip(kind.and_then(|request| request.kind)).is_some_and(|(holds, kind)| holds(&kind)) {
                post.lock().held.push(letter);
            } else {
                self.send_letter(world, letter);
            }
        }
        Ok(())
    }

    pub(crate) fn send_letter(&mut self, world: &mut World, letter: Letter) {
        let is_disturbed = !world.faults_are_over;
        let person = &mut self.person;
        let is_late = is_disturbed && person.dice.one_in(LATE_ONE_IN);
        if is_late && person.dice.one_in(2) {
            return;
        }
        let after = if is_late { person.dice.millis(50, 10_000) } else { person.dice.micros(100, 5000) };
        person.last_letter += 1;
        person.in_flight.insert(person.last_letter, letter);
        world.plan(after, Happening::Deliver(person.last_letter));
    }

    /// A request leaves a driver. During the faults it may meet a crash.
    fn meet_request(&mut self, world: &mut World, request: &Request, is_dry: bool) -> Result<(), Wrong> {
        let Some(kind) = request.kind.as_ref().filter(|kind| !matches!(kind, Kind::Survey(_))) else { return Ok(()) };
        world.recorder.tell(request.store_id, "is asked", format!("{kind:?}"));
        if is_dry {
            let only_reads = matches!(kind, Kind::ReadRecords(_));
            return if only_reads { Ok(()) } else { Err(format!("recovery: a dry run sends {kind:?}")) };
        }
        let is_disturbed = !world.faults_are_over;
        let person = &mut self.person;
        person.post.lock().has_sent_ban |= matches!(kind, Kind::Ban(_));
        let node = request.store_id as usize - 1;
        let dice = &mut person.dice;
        match dice.below(CRASHES_ONE_IN) {
            0 if is_disturbed => {
                let point = *dice.pick(&KILL_POINTS);
                let nth = dice.within(1, 4);
                let machine = dice.one_in(2);
                faults::carry_out(world, Fault::KillInCall { node, point, nth, machine })?;
            }
            1 if is_disturbed && dice.one_in(2) => person.interrupt(),
            _ => {}
        }
        Ok(())
    }

    /// A letter arrives. Without a process that listens, its connection breaks.
    pub(crate) fn deliver(&mut self, world: &mut World, number: u64) -> Result<(), Wrong> {
        let at = match &self.person.in_flight[&number] {
            Letter::Store { address, .. } => world.listener(address),
            Letter::Coordinator(_) => Some(world.home()),
        };
        if let Some(node) = at.map(|at| &world.nodes[at]).filter(|node| node.is_paused(world.now)) {
            world.schedule.plan(node.paused_until, Happening::Deliver(number));
            return Ok(());
        }
        let letter = self.person.in_flight.remove(&number).expect("it was just seen");
        let Some((at, life)) = at.and_then(|at| Some((at, world.nodes[at].life()?.clone()))) else { return Ok(()) };
        match letter {
            Letter::Coordinator(work) => {
                world.run(at, true, |running, _| _ = running.coordinator().map(|one| work(&one, life)))
            }
            Letter::Store { question, caller, .. } => {
                // A process that has crashed within a call goes on to the end of the event, and must not be heard.
                let give = move |answer| {
                    if life.is_alive() {
                        _ = caller.send(answer);
                    }
                };
                if world.nodes[at].hosted().is_some() {
                    return hosted_tasks::with_hosted(world, at, |hosted, tasks| {
                        let reply = hosted.answer(question);
                        tasks.spawn(async move { _ = reply.await.map(give) });
                    });
                }
                let Some(request) = request_of(&question) else { return Ok(()) };
                let responder = Responder::new(move |result: Result<Response, _>| give(Answer::from(result)));
                world.run(at, true, |running, _| running.stepper.handle().answer_recovery(request, responder))
            }
        }
    }
}

/// A driver has heard a store's answer.
fn take_response(world: &mut World, clients: &mut Clients, request: Request, response: Response) -> Result<(), Wrong> {
    let store = StoreId(request.store_id);
    let event = match (request.kind, response.report) {
        (Some(Kind::Ban(_)), _) if !world.nodes[store.0 as usize - 1].disk.is_format_raised() => {
            return Err(format!("upgrade: store {store} has a ban, and an earlier release could start on its disk"));
        }
        (Some(Kind::Ban(ban)), _) => RecoveryEvent::Banned(ban.stores.into_iter().map(StoreId).collect()),
        (Some(Kind::RecoveryFence(recovery_fence)), _) => {
            let keys = KeySet::from_iter(recovery_fence.keys);
            clients.ask(world, |workload, _, _| workload.excuse(&keys));
            return Ok(());
        }
        (_, Some(report)) if report.unsettled == 0 && store.0 > 0 => match report.recovery_fences.last() {
            Some(recovery_fence) => RecoveryEvent::Reported { recovery_fence: recovery_fence.version },
            None => return Ok(()),
        },
        _ => return Ok(()),
    };
    world.recorder.observe(store, Event::Recovery(event));
    Ok(())
}
