//! One pass over the commands of a group commit: the data as each command sees them, and the reasons for which a
//! command leaves the group without an effect (N4).
//!
//! A *command* is a call of a stored procedure. It sees the snapshot, and over it the writes of the earlier commands.
//! The first pass is the *look*, which runs at made-up timestamps, and only finds the rows (encoded keys) to latch. The
//! last pass is the *run*, at the real commit timestamps. A *record* is a version or a rollback.
//!
//! A *lease* here is an etcd-style lease on keys, which its owner renews by *keep-alives*.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use engine::EngineError;
use layer::ReadError;
use proto::kvrpcpb::{BatchGetResponse, GetResponse, KvPair, Op, ScanRequest, ScanResponse};
use proto::txn::command_response::{Done, Outcome};
use proto::txn::{CommandRequest, GroupRequest, Tickets};
use types::{Growth, KeyRange, Timestamp, planted};

use super::{Group, LOOK_AT, MAX_LOOKS};
use crate::commands::prewrite::growth_of;
use crate::commands::read::{Meaning, Reader};
use crate::commands::walk::{Direction, Query, Row};
use crate::context::Context;
use crate::errors::lock_info;
use crate::key;
use crate::limits::{MAX_COMMAND_ROWS, MAX_KEY_BYTES};
use crate::message::{Answer, Request};
use crate::procedures::{Effect, Runner};
use crate::record::Lock;
use crate::versions::{Version, plain};

/// The most bytes of a command's answer. The limit is fixed, because the store's memory budget cannot refuse an answer
/// after its write.
const MAX_ANSWER_BYTES: usize = 64 << 10;
/// The most pairs that one command reads. It may read each of its rows a few times.
const MAX_COMMAND_READS: usize = 4 * MAX_COMMAND_ROWS;
/// The most rows that a group latches, and the most that it writes.
const MAX_ROWS: usize = 16 << 10;
/// The most bytes of values that one pass reads.
const MAX_READ_BYTES: usize = 16 << 20;
/// The most bytes of a version in a batch, beside its value and two copies of its row.
const VERSION_BYTES: usize = 128;

/// Why a command does not go on.
pub(super) enum Left {
    /// Only this command leaves the group, with this outcome. With `None`, its caller falls back to a transaction.
    Alone(Option<Box<Outcome>>),
    /// The whole pass ends with this error.
    All(ReadError),
}

/// The command cannot run in a group, and its caller must run a transaction.
const UNFIT: Left = Left::Alone(None);

/// Returns the outcome that makes the caller send the command again, for a later group.
fn again() -> Left {
    Outcome::Again(true).into()
}

impl From<Outcome> for Left {
    fn from(outcome: Outcome) -> Self {
        Self::Alone(Some(Box::new(outcome)))
    }
}

impl From<ReadError> for Left {
    fn from(error: ReadError) -> Self {
        Self::All(error)
    }
}

/// A key's value with its commit timestamp.
type Value = Option<(Bytes, Timestamp)>;

/// A row of the group. It is read once while the group holds its latch.
pub(super) struct Latched {
    pub(super) row: Bytes,
    pub(super) found: Option<Found>,
    /// The row's last version in the group's batch.
    pub(super) written: Option<Version>,
}

#[derive(Clone)]
pub(super) struct Found {
    value: Value,
    lock: Option<Box<Lock>>,
    /// The timestamp of the row's newest record.
    pub(super) newest: Timestamp,
}

impl Latched {
    pub(super) fn new(key: &[u8]) -> Self {
        Self { row: key::encode(key), found: None, written: None }
    }
}

/// Returns whether a command makes the live data grow, so that a full disk refuses it (T8).
pub(super) fn needs_room(command: &CommandRequest, effect: &Effect) -> bool {
    growth_of(&effect.mutations, command.adds_no_data) == Growth::Grows
}

pub(super) struct Pass<'a, 'b> {
    context: Context<'a>,
    pub(super) group: &'b mut Group,
    request: &'b GroupRequest,
    /// The timestamp of the first command.
    first: Timestamp,
    /// The pairs that were read from the scanned ranges, overlaid with the writes of the earlier commands.
    values: BTreeMap<Bytes, Value>,
    scanned: Vec<KeyRange>,
    read_bytes: usize,
    written_bytes: usize,
    written_rows: usize,
    /// How many pairs the present command has read.
    reads: usize,
}

impl<'a, 'b> Pass<'a, 'b> {
    pub(super) fn new(context: Context<'a>, group: &'b mut Group, request: &'b GroupRequest, first: Timestamp) -> Self {
        let (values, scanned, read_bytes, written_bytes, written_rows, reads) = Default::default();
        Self { context, group, request, first, values, scanned, read_bytes, written_bytes, written_rows, reads }
    }

    /// Runs a command. The later commands see its writes only if it stays in the group.
    pub(super) fn run(&mut self, runner: &Runner, command: &CommandRequest, at: Timestamp) -> Result<Effect, Left> {
        // A standby runs no command. Check that before a keep-alive is answered from memory, or the old holder of a
        // lease would renew it here while the primary has a new holder. The caller falls back to a transaction, whose
        // prewrite gets the standby's error (M8).
        if self.context.mvcc.role().is_standby() && !(planted!("credit-in-standby") && command.has_credit) {
            return Err(UNFIT);
        }
        if let Some(done) = self.renew_with_ttl_slack(command)? {
            return Err(Outcome::Done(done).into());
        }
        // The leader refuses each command whose start timestamp is at or below its *fence*. A caller that has lost its
        // answer sends `Retire`, which raises the fence, so that the command cannot run later. This check is under the
        // latches, so `Retire` either has raised the fence, or waits for the batch (N5). The check is also after the
        // snapshot, so GC cannot have removed a version that the command needs (T18).
        let fence = self.context.memory.fence().max(self.context.mvcc.safe_points().txn);
        if command.start_ts <= fence.0 {
            return Err(Outcome::Fence(fence.0).into());
        }
        command.tickets.iter().try_for_each(|tickets| self.check_tickets(tickets))?;
        let effect = if command.mutations.is_empty() { self.call(runner, command, at)? } else { self.commit(command)? };
        let checked = self.check_writes(command, &effect);
        for mutation in effect.mutations.iter().filter(|_| checked.is_ok() || planted!("group-shows-refused")) {
            self.values.insert(mutation.key.clone(), (mutation.op() != Op::Del).then(|| (mutation.value.clone(), at)));
        }
        planted!("group-shows-refused", checked = if self.first == LOOK_AT { Ok(()) } else { checked });
        checked.map(|()| effect)
    }

    /// Refuses a command whose tickets are too old (X17). A *ticket* allows a put to attach a key to a lease of another
    /// region. A revoke invalidates the earlier tickets with a *seal*, a timestamp in this store's memory.
    ///
    /// The check is under the latches, so a `Seal` request either has raised its seal, or waits for the batch. Two more
    /// timestamps cover the seals that this store has never got. The leader's *fence* begins at a new timestamp from
    /// the TSO, so it lies above the seals at earlier leaders. The cluster's *epoch* is renewed at each change between
    /// primary and standby, so it lies above the seals in an earlier primary cluster.
    fn check_tickets(&self, tickets: &Tickets) -> Result<(), Left> {
        let fence = if planted!("ticket-outlives-tenure") { Timestamp::ZERO } else { self.context.memory.fence() };
        let seals = tickets.leases.iter().map(|lease| self.context.mvcc.seals().of(*lease));
        let sealed = seals.fold(fence, Timestamp::max).0.max(self.context.mvcc.role().epoch());
        if tickets.commit_ts <= sealed { Err(Outcome::Sealed(sealed).into()) } else { Ok(()) }
    }

    /// Answers a keep-alive from memory, if the last written keep-alive has stored enough *TTL slack*: extra time
    /// beyond the lease's TTL, which also covers later keep-alives (X13). Such a command needs no timestamp, so it
    /// leaves the group in the look. Returns `None` if the command must run as usual. That includes a lease whose key
    /// is locked, because the lock may belong to a committed revoke.
    fn renew_with_ttl_slack(&mut self, command: &CommandRequest) -> Result<Option<Done>, Left> {
        if !command.has_credit {
            return Ok(None);
        }
        let Some(key) = command.keys.first() else { return Ok(None) };
        let Found { lock: None, newest, .. } = self.latched(key)? else { return Ok(None) };
        let answer = self.context.memory.ttl_slacks.renew(key, newest, self.context.turn.now());
        Ok(answer.map(|answer| Done { commit_ts: newest.0, answer, has_written: false }))
    }

    fn call(&mut self, runner: &Runner, command: &CommandRequest, at: Timestamp) -> Result<Effect, Left> {
        self.reads = 0;
        let mut left = UNFIT;
        let effect = runner(command, at, &mut |request| self.serve(request).map_err(|why| left = why).ok());
        effect.ok_or(left)
    }

    /// Serves a command that commits a client's transaction: checks that none of its keys has changed since its start,
    /// or has a prewritten put or delete (N6). If that fails, the client falls back to two-phase commit, which decides.
    fn commit(&mut self, command: &CommandRequest) -> Result<Effect, Left> {
        for key in command.keys.iter().filter(|_| !planted!("commit-unvalidated")) {
            if self.has_changed(key, command)? || self.latched(key)?.lock.is_some_and(|lock| lock.kind.is_data()) {
                return Err(UNFIT);
            }
        }
        Ok(Effect { mutations: command.mutations.clone(), answer: Bytes::new() })
    }

    /// Returns whether a key has a record above the command's start timestamp, or is written by an earlier command of
    /// the group.
    fn has_changed(&mut self, key: &Bytes, command: &CommandRequest) -> Result<bool, Left> {
        let is_written = |value: &Value| value.as_ref().is_none_or(|(_, at)| *at >= self.first);
        Ok(self.values.get(key).is_some_and(is_written) || self.latched(key)?.newest.0 > command.start_ts)
    }

    fn check_writes(&mut self, command: &CommandRequest, effect: &Effect) -> Result<(), Left> {
        let Effect { mutations, answer } = effect;
        let is_large = mutations.len() > MAX_COMMAND_ROWS || answer.len() > MAX_ANSWER_BYTES;
        if is_large || self.request.is_disk_full && needs_room(command, effect) {
            return Err(UNFIT);
        }
        let mut bytes = 0;
        for mutation in mutations {
            let key = &mutation.key;
            let found = self.latched(key)?;
            self.check_free(key, found.lock.as_deref())?;
            // As in a prewrite, an insert also conflicts with a delete after its start. A client whose insert has an
            // unknown outcome relies on that: it deletes the key, so that the insert cannot take effect later (F4).
            if mutation.op() == Op::Insert && (found.value.is_some() || self.has_changed(key, command)?) {
                return Err(UNFIT);
            }
            bytes += 2 * self.group.rows[key].row.len() + mutation.value.len() + VERSION_BYTES;
        }
        let most = self.context.turn.max_batch_bytes();
        if self.written_bytes + bytes > most || self.written_rows + mutations.len() > MAX_ROWS {
            return Err(if bytes > most { UNFIT } else { again() });
        }
        self.written_bytes += bytes;
        self.written_rows += mutations.len();
        Ok(())
    }

    /// Makes the command leave if a key has `lock`, or lies in an *advisory range lock*, by which a transaction keeps
    /// other writers out of a range. The range lock is reported first, because those who wait for it are served in
    /// order. Those who wait for the key locks of its owner are not.
    fn check_free(&self, key: &Bytes, lock: Option<&Lock>) -> Result<(), Left> {
        if self.context.is_range_locked(key, 0) {
            return Err(Outcome::RangeLocked(key.clone()).into());
        }
        lock.map_or(Ok(()), |lock| Err(Outcome::Locked(lock_info(key, lock)).into()))
    }

    fn serve(&mut self, request: Request) -> Result<Answer, Left> {
        let answer = match request {
            Request::Get(get) => Answer::Get(match self.get(&get.key)? {
                Some(KvPair { value, commit_ts, .. }) => GetResponse { value, commit_ts, ..Default::default() },
                None => GetResponse { not_found: true, ..Default::default() },
            }),
            Request::BatchGet(get) if !get.need_start_ts => {
                let mut pairs = Vec::new();
                for key in &get.keys {
                    pairs.extend(self.get(key)?);
                }
                Answer::BatchGet(BatchGetResponse { pairs, ..Default::default() })
            }
            Request::Scan(scan) => {
                Answer::Scan(ScanResponse { pairs: self.scan(scan)?, is_full: Some(false), ..Default::default() })
            }
            _ => return Err(UNFIT),
        };
        if self.reads > MAX_COMMAND_READS { Err(UNFIT) } else { Ok(answer) }
    }

    fn get(&mut self, key: &Bytes) -> Result<Option<KvPair>, Left> {
        self.reads += 1;
        let found = self.latched(key)?;
        if let Some(lock) = found.lock.filter(|lock| lock.kind.is_data()) {
            self.check_free(key, Some(&lock))?;
        }
        Ok(pair((key, self.values.get(key).unwrap_or(&found.value))))
    }

    /// Returns the state of a key before the group's writes. In a look, an unknown key is added to the rows that need a
    /// latch.
    fn latched(&mut self, key: &Bytes) -> Result<Found, Left> {
        let context = self.context;
        let group = &mut *self.group;
        if !group.rows.contains_key(key) {
            let latched = Latched::new(key);
            if key.len() > MAX_KEY_BYTES || !context.memory.range.contains(&latched.row) {
                return Err(UNFIT);
            } else if self.first != LOOK_AT || group.looks + 1 >= MAX_LOOKS || group.rows.len() >= MAX_ROWS {
                return Err(again());
            }
            group.lacks_latches = true;
            group.rows.insert(key.clone(), latched);
        }
        let has_latches = !group.lacks_latches;
        let Latched { row, found, .. } = group.rows.get_mut(key).expect("the row was just added");
        let found = match found {
            Some(found) => found,
            None => {
                let (version, newest) = newest(context, row, has_latches)?;
                let value = read_value(context, row, version, &mut self.read_bytes)?;
                found.insert(Found { value, lock: context.lock(row)?.map(Box::new), newest })
            }
        };
        // The commit timestamps lie above the records that the look has read. A row that is first read in the run may
        // have a newer record.
        if found.newest >= self.first { Err(again()) } else { Ok(found.clone()) }
    }

    fn scan(&mut self, request: ScanRequest) -> Result<Vec<KvPair>, Left> {
        let ScanRequest { start_key, end_key, limit, reverse, .. } = request;
        let range = if reverse { KeyRange::new(end_key, start_key) } else { KeyRange::new(start_key, end_key) };
        if range.is_empty() {
            return Ok(Vec::new());
        }
        if !self.scanned.iter().any(|scanned| scanned.encloses(&range)) {
            self.read_range(key::encode_range(&range.start, &range.end))?;
            self.scanned.push(range.clone());
        }
        let end = range.end_bound().map_or(Bound::Unbounded, Bound::Excluded);
        let all = self.values.range::<[u8], _>((Bound::Included(&range.start[..]), end)).filter_map(pair);
        let limit = limit as usize;
        let pairs: Vec<_> = if reverse { all.rev().take(limit).collect() } else { all.take(limit).collect() };
        self.reads += 1 + pairs.len();
        Ok(pairs)
    }

    /// Reads a whole range once, for all commands of the pass. One read is right for all of them only if no version of
    /// the range has a commit timestamp among those of the commands. Otherwise the command must be sent again.
    fn read_range(&mut self, mut rest: KeyRange) -> Result<(), Left> {
        // The group has waited only for the writers of the declared ranges.
        if !self.group.ranges.iter().any(|declared| declared.encloses(&rest)) {
            return Err(UNFIT);
        }
        let reader = Reader::new(self.first.0 + self.request.commands.len() as u64 - 1, None, true);
        let changed_after = Timestamp(self.first.0 - 1);
        let at = if planted!("group-reads-newest") { LOOK_AT } else { reader.at };
        let values = Some(MAX_COMMAND_ROWS + 1);
        let query = Query { direction: Direction::Forward, at, changed_after, values };
        let mut count = 0;
        while !rest.is_empty() {
            let turn = self.context.turn;
            if turn.is_slice_over() {
                // The time for this evaluation is used up. After a short one, a worker for long reads begins the pass
                // anew. After a long one, the command must be sent again.
                return Err(if turn.is_long() { again() } else { ReadError::from(EngineError::Unfinished).into() });
            }
            let walk = self.group.walk.as_mut().expect("a group with ranges has a walk");
            let chunk = walk.next(Context { view: &self.group.range_view, ..self.context }, &rest, query)?;
            count += chunk.rows.len();
            if count > MAX_COMMAND_ROWS {
                return Err(UNFIT);
            }
            chunk.rows.into_iter().try_for_each(|row| self.take_row(&reader, row))?;
            rest = chunk.rest;
        }
        Ok(())
    }

    fn take_row(&mut self, reader: &Reader<'_>, Row { row, version, lock }: Row) -> Result<(), Left> {
        let key = plain(&row)?;
        // The look ignores locks in ranges, because they may be gone before the run.
        let lock = lock.filter(|_| self.first != LOOK_AT && !planted!("group-passes-locks"));
        if let Some(lock) = lock.filter(|lock| matches!(reader.meaning(&key, lock), Meaning::Blocks(_))) {
            self.check_free(&key, Some(&lock))?;
        }
        let backdated =
            |version: Version| Version { commit_ts: version.commit_ts.min(Timestamp(self.first.0 - 1)), ..version };
        planted!("group-reads-newest", version = version.map(backdated));
        if version.as_ref().is_some_and(|version| version.commit_ts >= self.first) {
            return Err(again());
        }
        let value = read_value(self.context, &row, version, &mut self.read_bytes)?;
        self.values.entry(key).or_insert(value);
        Ok(())
    }
}

/// Returns a row's newest put or delete, and the timestamp of its newest record. Only the holder of the row's latch may
/// ask the cache (N8).
fn newest(context: Context<'_>, row: &[u8], is_latched: bool) -> Result<(Option<Version>, Timestamp), ReadError> {
    let Context { mvcc, memory, .. } = context;
    if is_latched && let Some(version) = mvcc.version_cache().get(&memory.cache_tenant, row) {
        let commit_ts = version.commit_ts;
        mvcc.metrics().cached_versions.inc();
        return Ok((Some(version), commit_ts));
    }
    context.versions().newest(row)
}

fn read_value(context: Context<'_>, row: &[u8], version: Option<Version>, bytes: &mut usize) -> Result<Value, Left> {
    let Some(Version { commit_ts, record }) = version.filter(Version::has_value) else { return Ok(None) };
    if *bytes > MAX_READ_BYTES {
        return Err(UNFIT);
    }
    let value = context.versions().value(row, record)?;
    *bytes += row.len() + value.len();
    Ok(Some((value, commit_ts)))
}

fn pair((key, value): (&Bytes, &Value)) -> Option<KvPair> {
    let (value, commit_ts) = value.clone()?;
    Some(KvPair { key: key.clone(), value, commit_ts: commit_ts.0, ..Default::default() })
}
