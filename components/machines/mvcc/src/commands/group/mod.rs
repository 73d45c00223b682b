//! Group commit of stored procedures: the calls that wait at one region share one TSO request and one raft entry (N2 to
//! N4). A call is a *command*, and the batch of calls is a *group*.
//!
//! For example, 60 etcd clients put the same key. As transactions they would conflict, and all but one would have to
//! retry. As a group they run one after the other at the leader, get 60 consecutive commit timestamps, and write 60
//! versions in one entry.
//!
//! The group runs its commands in two *passes*, under the same latches:
//!
//! 1. The *look* runs the commands on the newest versions, to find the rows (encoded keys) that they need. If some of
//!    these have no latch yet, the group latches them, and looks again.
//! 2. The TSO gives each command its commit timestamp. The *run* repeats each command at that timestamp, and makes the
//!    batch.
//!
//! A command that cannot go on, for example because it meets a lock, *leaves* the group without an effect.
//!
//! `pass` has one pass, and `queue` puts a command into the queue. `retire` finds the outcome of a command whose answer
//! was lost. `seal` stops late puts that would attach a key to an etcd-style lease that is being revoked.

mod pass;
mod queue;
mod retire;
mod seal;

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::{Access, ReadError, Step};
use observe::metrics::txn::CommitMode;
use proto::txn::command_response::{Done, Outcome};
use proto::txn::{CommandRequest, CommandResponse, GroupRequest, GroupResponse};
use types::{Growth, Instant, KeyRange, RequestError, Timestamp, planted, successor};

use self::pass::{Latched, Left, Pass, needs_room};
pub(super) use self::queue::{assign_slot, enqueue, last_renewal};
pub(super) use self::retire::retire;
pub(super) use self::seal::seal;
use super::access::{NOTHING, encode_ranges};
use super::prewrite::{VERSION_VALUE_BYTES, kind};
use super::walk::Walk;
use crate::changes::Changes;
use crate::context::{Context, Evaluated, Stop};
use crate::gaps::RunningWrite;
use crate::lock_view::LockView;
use crate::pending::PendingGuard;
use crate::procedures::Effect;
use crate::record::{Kind, Record};
use crate::state::Mvcc;
use crate::tasks::{GROUP_ORACLE_TIMEOUT, LayerTask};
use crate::tenure::Memory;
use crate::versions::Version;
use crate::{key, limits};

/// The made-up timestamp at which the first command runs in a look. It lies above all versions.
const LOOK_AT: Timestamp = Timestamp(1 << 63);
/// The most looks of one group. In the last look, a command that needs a further row leaves the group.
const MAX_LOOKS: u8 = 3;

/// What a group keeps between its evaluations.
pub(super) struct Group {
    stage: Stage,
    /// For each command, its response if it has left the group.
    left: Vec<Option<CommandResponse>>,
    /// The rows that the group latches, by their keys before encoding.
    rows: BTreeMap<Bytes, Latched>,
    /// Whether a look has added rows, which have no latch yet.
    lacks_latches: bool,
    looks: u8,
    /// The ranges that the commands may scan, in encoded keys.
    ranges: Vec<KeyRange>,
    /// The locked rows in these ranges, copied from the leader's lock table before the snapshot.
    range_view: LockView,
    walk: Option<Walk>,
    /// Tells the leader's caches for scans (of empty ranges, and of key counts) that the rows are being written.
    running_write: Option<RunningWrite>,
}

enum Stage {
    Look,
    /// The group waits for the last of its commit timestamps from the TSO, at most until this moment.
    Asking(oneshot::Receiver<Timestamp>, Instant),
    /// The group has its commit timestamps, and this is the first of them.
    Run(Timestamp),
}

impl Group {
    pub(super) fn new(memory: &Memory, request: &GroupRequest) -> Self {
        let mut left = Vec::new();
        let mut rows = BTreeMap::new();
        let mut ranges = Vec::new();
        for command in &request.commands {
            let own_rows: Vec<_> = command.keys.iter().map(|key| (key.clone(), Latched::new(key))).collect();
            let own_ranges = encode_ranges(&command.ranges);
            // Only the invalid command leaves the group, with an empty response. It must not fail the others.
            let fits = limits::fits_group(command)
                && own_rows.iter().all(|(_, latched)| memory.range.contains(&latched.row))
                && own_ranges.iter().all(|range| !range.is_empty() && memory.range.encloses(range));
            if fits {
                rows.extend(own_rows);
                ranges.extend(own_ranges);
            }
            left.push((!fits).then(CommandResponse::default));
        }
        ranges.dedup();
        let (range_view, walk, running_write) = Default::default();
        Self { stage: Stage::Look, left, rows, lacks_latches: false, looks: 0, ranges, range_view, walk, running_write }
    }

    pub(super) fn declare(&mut self, mvcc: &Mvcc, memory: &Memory, request: &GroupRequest) -> Access {
        self.walk = if self.ranges.is_empty() { None } else { Some(Walk::new(memory.gaps.watch())) };
        let Stage::Asking(answer, _) = &mut self.stage else { return self.latch(mvcc, memory, request) };
        let Ok(Some(last)) = answer.try_recv() else { return NOTHING };
        self.stage = Stage::Run(Timestamp(last.0 + 1 - request.commands.len() as u64));
        // The commands read their ranges at these timestamps. So raise max_ts before the wait for other writers, as
        // each read does (T9).
        if !planted!("group-keeps-max-ts") {
            memory.raise_max_ts(last.0);
        }
        Access::Scan { ranges: self.ranges.clone(), at: last.0 }
    }

    fn latch(&mut self, mvcc: &Mvcc, memory: &Memory, request: &GroupRequest) -> Access {
        self.lacks_latches = false;
        self.rows.values_mut().for_each(|latched| latched.found = None);
        let mut rows: Vec<Bytes> = self.rows.values().map(|latched| latched.row.clone()).collect();
        self.running_write = Some(memory.gaps.write(rows.clone(), mvcc.shared_by_gaps()));
        // Two groups with ranges could each wait for rows that the other one has latched. So all such groups take one
        // common latch, on a key that is no valid row.
        if !self.ranges.is_empty() {
            rows.push(successor(&memory.range.start));
        }
        let blocks_from = request.commands.iter().map(|command| command.start_ts).min();
        planted!("group-blocks-no-reader", blocks_from = blocks_from.and(None));
        Access::Write { rows, blocks_from }
    }

    /// Copies the locked rows of the group's ranges from the lock table. Call this before the snapshot (T28).
    pub(super) fn prepare(&mut self, memory: &Memory) {
        self.range_view = LockView::of_reader(memory.locks.stored_in(&self.ranges), Vec::new());
    }

    /// Returns the group's last put of each row that had a record before. A row that is written only once would waste
    /// the cache of versions (N8).
    pub(super) fn take_overwrites(&mut self) -> impl Iterator<Item = (Bytes, Version)> {
        self.rows.values_mut().filter_map(|Latched { row, found, written }| {
            let is_old = found.as_ref().is_some_and(|found| found.newest != Timestamp::ZERO);
            let mut version = written.take().filter(|version| is_old && version.has_value())?;
            // Copy the value: it shares the buffer of its request, and would keep that alive.
            version.record.value = version.record.value.map(|value| Bytes::copy_from_slice(&value));
            Some((row.clone(), version))
        })
    }

    pub(super) fn evaluate(
        &mut self,
        context: Context<'_>,
        request: &GroupRequest,
        pending: &mut Option<PendingGuard>,
    ) -> Evaluated<GroupResponse> {
        context.await_sync()?;
        match self.stage {
            Stage::Look => {
                let effects = self.pass(context, request, LOOK_AT)?;
                self.looks += 1;
                if effects.is_empty() {
                    return self.write(context, request, effects);
                }
                Ok(if self.lacks_latches { Step::Again } else { Step::Hold(self.ask(context, request, pending)) })
            }
            Stage::Asking(_, until) if context.turn.now() < until => Ok(Step::Hold(until)),
            Stage::Asking(..) => {
                let reason = "the coordinator has given no commit timestamps in time";
                Err(ReadError::from(RequestError::ServerIsBusy { reason }).into())
            }
            Stage::Run(first) => {
                let effects = self.pass(context, request, first)?;
                self.write(context, request, effects)
            }
        }
    }

    /// Runs the commands that are still in the group, at consecutive timestamps from `first` on. Returns the position,
    /// the timestamp and the effect of each command that stays.
    fn pass(&mut self, context: Context<'_>, request: &GroupRequest, first: Timestamp) -> Result<Effects, Stop> {
        let runner = context.mvcc.runner();
        let mut pass = Pass::new(context, self, request, first);
        let mut effects = Vec::new();
        for (place, command) in request.commands.iter().enumerate() {
            if pass.group.left[place].is_some() {
                continue;
            }
            let at = Timestamp(first.0 + place as u64);
            match pass.run(&runner, command, at) {
                Ok(effect) => effects.push((place, at, effect)),
                Err(Left::Alone(outcome)) => {
                    pass.group.left[place] = Some(CommandResponse { outcome: outcome.map(|it| *it) })
                }
                Err(Left::All(error)) => return Err(error.into()),
            }
        }
        Ok(effects)
    }

    /// Requests the commit timestamps from the TSO. Returns the moment at which the group stops waiting for them.
    fn ask(&mut self, context: Context<'_>, request: &GroupRequest, pending: &mut Option<PendingGuard>) -> Instant {
        let staying = request.commands.iter().zip(&self.left).filter(|(_, left)| left.is_none());
        let starts = staying.map(|(command, _)| Timestamp(command.start_ts));
        let records = self.rows.values().filter_map(|latched| Some(latched.found.as_ref()?.newest));
        // Read max_ts now, and not after the TSO's answer. New readers go on raising it, but they wait for the group's
        // latches, so the commit timestamps need not lie above theirs.
        let max_ts = context.memory.max_ts();
        planted!("group-ignores-max-ts", max_ts = max_ts.min(Timestamp::ZERO));
        let above = starts.chain(records).fold(max_ts, Timestamp::max);
        let mut rows = self.rows.values().map(|latched| latched.row.clone());
        // Enter the store's set of pending writes, which holds the resolved ts of watches back. Do that before the TSO
        // request, or the resolved ts could pass a commit timestamp that is still on its way (W3).
        if let Some(first) = rows.next().filter(|_| !planted!("group-not-pending")) {
            let last = rows.next_back().unwrap_or_else(|| first.clone());
            *pending = Some(context.mvcc.pending().enter(above, above.next(), [first, last]).1);
        }
        let (responder, answer) = context.ask();
        context.mvcc.queue(LayerTask::Timestamps { count: request.commands.len() as u32, above, responder });
        let until = context.turn.now() + GROUP_ORACLE_TIMEOUT;
        self.stage = Stage::Asking(answer, until);
        until
    }

    /// Builds the batch, and the responses of all commands. Each response waits for the batch's apply, even that of a
    /// command without writes, because it may show a value that an earlier command has written.
    fn write(&mut self, context: Context<'_>, request: &GroupRequest, effects: Effects) -> Evaluated<GroupResponse> {
        assert!(
            effects.is_empty() || matches!(self.stage, Stage::Run(_)),
            "a group writes before the TSO has given its commit timestamps (N3)"
        );
        let grows = effects.iter().any(|(place, _, effect)| needs_room(&request.commands[*place], effect));
        let mut changes = Changes::new(context, if grows { Growth::Grows } else { Growth::Frees });
        let mut responses: Vec<_> = self.left.drain(..).map(Option::unwrap_or_default).collect();
        for (place, commit_ts, Effect { mutations, answer }) in effects {
            let command = &request.commands[place];
            let start_ts = Timestamp(command.start_ts);
            planted!("group-shares-start", start_ts = start_ts.min(Timestamp(request.commands[0].start_ts)));
            for mutation in &mutations {
                let latched = self.rows.get_mut(&mutation.key).expect("a command writes only latched rows");
                let row = &latched.row;
                let kind = kind(mutation);
                let value = if kind == Kind::Put {
                    changes.place_value(row, start_ts, &mutation.value, VERSION_VALUE_BYTES)
                } else {
                    None
                };
                let record = Record { kind, start_ts, value };
                changes.put_newest(row, commit_ts, &record);
                latched.written = Some(Version { commit_ts, record });
            }
            if command.has_credit
                && let Some(record) = mutations.first()
            {
                context.memory.ttl_slacks.open(&record.key, commit_ts, &answer, context.turn.now());
            }
            let has_written = !mutations.is_empty();
            context.mvcc.metrics().commits[CommitMode::OnePhase].inc_by(has_written.into());
            context.turn.count_part(&|| sample(command));
            responses[place].outcome = Some(Outcome::Done(Done { commit_ts: commit_ts.0, answer, has_written }));
        }
        Ok(changes.answer(GroupResponse { responses }))
    }
}

type Effects = Vec<(usize, Timestamp, Effect)>;

/// Returns the range of a command, as a sample for load-based splits. All its keys count: after a split between them,
/// the command would have to run as a transaction.
fn sample(command: &CommandRequest) -> KeyRange {
    key::span(command).unwrap_or_default()
}
