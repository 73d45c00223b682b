//! The store's side of the watches of raw keys: it lists the changed keys of the regions that it leads, until a poll
//! takes them (W17).
//!
//! Invariants:
//! - A change of a key that a subscription is told of comes as the key, or inside a rescan. The telling of a key begins
//!   with a rescan.
//! - Apply waits for no reader, and without a subscription the tap is off.
//! - Nothing here sends a message to a region, so regions sleep on.

mod subscription;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use engine::{Family, StateOp};
use layer::Tap;
use parking_lot::Mutex;
use prost::Message;
use proto::txn::{NoticeAnswer, NoticePoll};
use region::Role;
use types::frozen_words::HAS_NO_LAYER;
use types::limits::MAX_KEY_BYTES;
use types::reserved::is_reserved;
use types::{ColumnFamily, Instant, KeyRange, RequestError};

use self::subscription::{Leaders, PollResponder, Subscription};
use crate::env::Env;
use crate::liveness::Liveness;
use crate::reads::Reads;
use crate::regions::Regions;

/// A poll without news is answered after this time.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// A subscription ends so long after its last poll. Its reader may be busy with a rescan meanwhile.
const LIFE_TIME: Duration = Duration::from_secs(300);
/// With so many subscriptions, a new one takes the place of one that was not polled for [`UNUSED`], or is refused.
/// Polls wait long. An embedded member answers 4,096 calls of another member at a time, and reads and writes need some.
const MAX_SUBSCRIPTIONS: usize = 3072;
/// After so long without a poll, a subscription gets no looks until its next poll. Its reader is gone, as a rule.
const UNUSED: Duration = Duration::from_secs(5);
/// The unread keys of one subscription, and of all together.
const MAX_BYTES: usize = 1 << 20;
const MAX_STORE_BYTES: usize = 32 << 20;
/// The largest poll: two keys, and a few numbers.
const MAX_POLL_BYTES: usize = 2 * MAX_KEY_BYTES + 64;
/// The pause between two looks at the leaders of a range, and how much each region of the range adds to it.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_PER_REGION: Duration = Duration::from_micros(20);

/// The subscriptions of a raw store.
pub(crate) struct Notices {
    this: Weak<Self>,
    env: Arc<Env>,
    regions: Arc<Regions>,
    liveness: Arc<Liveness>,
    reads: Arc<Reads>,
    /// Whether the tick has work. With `is_tending` it says that a job for that work waits or runs.
    is_used: AtomicBool,
    is_tending: AtomicBool,
    /// Only that job uses it.
    tap: Mutex<Option<Arc<dyn Tap>>>,
    table: Mutex<Table>,
}

struct Table {
    subscriptions: BTreeMap<u64, Subscription>,
    /// Begins at a random number, so that no poll for an earlier process finds a subscription.
    last_id: u64,
}

/// Answers that leave when the table is free: a responder may poll again at once.
type Answers = Vec<(PollResponder, NoticeAnswer)>;

impl Notices {
    pub(crate) fn new(
        env: &Arc<Env>,
        regions: &Arc<Regions>,
        liveness: &Arc<Liveness>,
        reads: &Arc<Reads>,
    ) -> Arc<Self> {
        // The time is for drivers that give each start the same seed.
        let last_id = env.config.region.seed.hash(&[env.ident.instance.0, env.clock.now().0]) / 2;
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            liveness: Arc::clone(liveness),
            reads: Arc::clone(reads),
            is_used: AtomicBool::new(false),
            is_tending: AtomicBool::new(false),
            tap: Mutex::default(),
            table: Mutex::new(Table { subscriptions: BTreeMap::new(), last_id }),
        })
    }

    /// See [`StoreHandle::poll_notices`](crate::StoreHandle::poll_notices).
    pub(crate) fn poll(&self, poll: &[u8], responder: PollResponder) {
        let refusal = self.env.status.refusal().map_or_else(|| self.env.kind.check_raw_read(), Err);
        let (family, range, poll) = match refusal.and_then(|()| decode(poll)) {
            Ok(decoded) => decoded,
            Err(error) => return responder.respond(Err(error)),
        };
        let now = self.env.clock.now();
        let mut table = self.table.lock();
        let is_next = |known: &&mut Subscription| {
            known.answers == poll.answers && known.waiting.is_none() && known.family == family && known.range == range
        };
        if let Some(known) = table.subscriptions.get_mut(&poll.subscription).filter(is_next) {
            known.polled = now;
            known.waiting = Some(responder);
            let answer = if known.has_news() { known.answer(poll.subscription) } else { None };
            drop(table);
            return send(answer);
        }
        // Numbers are easy to guess, and the caller was judged only for its range (J3).
        let is_own = table.subscriptions.get(&poll.subscription).is_some_and(|known| known.range == range);
        let replaced = if is_own { table.subscriptions.remove(&poll.subscription) } else { table.evict(now) };
        if table.subscriptions.len() == MAX_SUBSCRIPTIONS {
            drop(table);
            return responder
                .respond(Err(RequestError::ServerIsBusy { reason: "the store has 3,072 watches already" }));
        }
        table.last_id += 1;
        let id = table.last_id;
        table.subscriptions.entry(id).or_insert(Subscription::new(family, range, now)).waiting = Some(responder);
        self.is_used.store(true, Ordering::SeqCst);
        // In this order: the old subscription may have a responder.
        drop(table);
        drop(replaced);
        self.tick();
    }

    /// Has a worker look at the leaders, and end the waits and the subscriptions that are due.
    pub(crate) fn tick(&self) {
        if !self.is_used.load(Ordering::SeqCst) {
            return;
        }
        let was_tending = self.is_tending.swap(true, Ordering::SeqCst);
        if !was_tending {
            let this = self.this.clone();
            self.reads.run_soon(Box::new(move || {
                if let Some(notices) = this.upgrade() {
                    notices.tend();
                }
            }));
        }
    }

    /// Drops all subscriptions. Their polls hear that no answer comes.
    pub(crate) fn stop(&self) {
        let _dropped = std::mem::take(&mut self.table.lock().subscriptions);
    }

    fn tend(&self) {
        let now = self.env.clock.now();
        let mut tap = self.tap.lock();
        // Before the first look: the tap must hear of each write that follows a rescan.
        tap.get_or_insert_with(|| {
            let tap: Arc<dyn Tap> = Arc::new(Listener(self.this.clone()));
            self.env.taps.add(Arc::downgrade(&tap));
            tap
        });
        let due = |(id, one): (&u64, &Subscription)| {
            let is_due = one.next_look <= now && now.since(one.polled) < UNUSED;
            is_due.then(|| (*id, one.range.clone(), one.leaders.clone()))
        };
        let looks: Vec<_> = self.table.lock().subscriptions.iter().filter_map(due).collect();
        for (id, range, last) in looks {
            // Without the table's lock, which apply needs: a range may have many regions.
            let (leaders, regions) = self.look(&range);
            let has_changed = last.is_none_or(|last| *last != leaders);
            if let Some(subscription) = self.table.lock().subscriptions.get_mut(&id) {
                subscription.next_look = now + LOOK_PAUSE + PAUSE_PER_REGION * regions;
                if has_changed {
                    subscription.follow(leaders);
                }
            }
        }
        let mut table = self.table.lock();
        let answers = table.answers(|one| one.has_news() || now.since(one.polled) >= LONGEST_WAIT);
        table.subscriptions.retain(|_, one| now.since(one.polled) < LIFE_TIME);
        self.env.metrics.notice_subscriptions.set(table.subscriptions.len() as i64);
        if table.subscriptions.is_empty() {
            self.is_used.store(false, Ordering::SeqCst);
            *tap = None;
        }
        drop((table, tap));
        self.is_tending.store(false, Ordering::SeqCst);
        send(answers);
    }

    /// The leaders of a range, and the number of its regions at this store.
    fn look(&self, range: &KeyRange) -> (Leaders, u32) {
        // Another store may lead by now, and a thread that hangs would not tell the table (P8).
        let hangs = self.liveness.hangs();
        let mut leaders = Leaders::default();
        let mut regions = 0;
        self.regions.table().visit(range, |view| {
            let part = view.descriptor.range.intersect(range);
            regions += 1;
            if view.role == Role::Leader && !hangs {
                leaders.here.insert(&part);
            } else if view.leader.is_some_and(|leader| leader != view.peer) {
                leaders.elsewhere.insert(&part);
            }
        });
        (leaders, regions)
    }

    fn written(&self, changes: &[StateOp]) {
        let mut keys = Vec::new();
        let mut ranges = Vec::new();
        for change in changes {
            match change {
                StateOp::Put(Family::User(family), key, _) | StateOp::Delete(Family::User(family), key) => {
                    keys.extend((!is_reserved(*family, key)).then_some((*family, &key[..])));
                }
                StateOp::DeleteRange(Family::User(family), range) => ranges.push((*family, range)),
                _ => {}
            }
        }
        // So each subscription costs one search, and not a comparison with each key.
        keys.sort_unstable();
        let mut table = self.table.lock();
        let share = MAX_BYTES.min(MAX_STORE_BYTES / table.subscriptions.len().max(1));
        for subscription in table.subscriptions.values_mut() {
            let family = subscription.family;
            let first = keys.partition_point(|key| *key < (family, &subscription.range.start[..]));
            let count =
                keys[first..].partition_point(|(of, key)| *of == family && subscription.range.is_below_end(key));
            keys[first..first + count].iter().for_each(|(_, key)| subscription.note_key(key));
            ranges.iter().filter(|(of, _)| *of == family).for_each(|(_, range)| subscription.note_range(range));
            if subscription.bytes > share {
                self.env.metrics.notice_overflows.inc();
                subscription.shrink();
            }
        }
        let answers = table.answers(Subscription::has_news);
        drop(table);
        send(answers);
    }
}

impl Table {
    fn answers(&mut self, is_due: impl Fn(&Subscription) -> bool) -> Answers {
        let mut answers = Answers::new();
        for (id, one) in &mut self.subscriptions {
            if is_due(one) {
                answers.extend(one.answer(*id));
            }
        }
        answers
    }

    /// Makes room in a full table, if a subscription is not in use.
    fn evict(&mut self, now: Instant) -> Option<Subscription> {
        let all = Some(&self.subscriptions).filter(|all| all.len() == MAX_SUBSCRIPTIONS)?;
        let (id, _) =
            all.iter().min_by_key(|(_, one)| one.polled).filter(|(_, one)| now.since(one.polled) >= UNUSED)?;
        let id = *id;
        self.subscriptions.remove(&id)
    }
}

/// The tap, which is on for as long as this lives.
struct Listener(Weak<Notices>);

impl Tap for Listener {
    fn written(&self, changes: &[StateOp]) {
        if let Some(notices) = self.0.upgrade() {
            notices.written(changes);
        }
    }

    fn replaced(&self, range: &KeyRange) {
        if let Some(notices) = self.0.upgrade() {
            notices.table.lock().subscriptions.values_mut().for_each(|subscription| subscription.forget(range));
        }
    }
}

/// The keys are copies, because a subscription must not keep a buffer of the network.
fn decode(bytes: &[u8]) -> Result<(ColumnFamily, KeyRange, NoticePoll), RequestError> {
    let poll =
        Some(bytes).filter(|bytes| bytes.len() <= MAX_POLL_BYTES).and_then(|bytes| NoticePoll::decode(bytes).ok());
    let decoded = poll.and_then(|poll| {
        let range = KeyRange::new(poll.start_key.clone(), poll.end_key.clone());
        Some((ColumnFamily::from_number(poll.column_family)?, range, poll)).filter(|(_, range, _)| !range.is_empty())
    });
    let reason = format!("the store {HAS_NO_LAYER}, and the call is no poll for the notices of a range of raw keys");
    decoded.ok_or_else(|| RequestError::Invalid { reason })
}

fn send(answers: impl IntoIterator<Item = (PollResponder, NoticeAnswer)>) {
    answers.into_iter().for_each(|(responder, answer)| responder.respond(Ok(answer.encode_to_vec().into())));
}
