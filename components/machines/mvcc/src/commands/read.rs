//! Serves `Get` and `BatchGet`, and decides for all reads whether a lock blocks them. A *row* is an encoded key.

use bytes::Bytes;
use layer::Step;
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{
    self, BatchGetRequest, BatchGetResponse, GetRequest, GetResponse, IsolationLevel, KeyError, KvPair,
};
use types::{Timestamp, etcd_keys};

use super::progress::CommandProgress;
use crate::context::{Context, Evaluated, Stop};
use crate::errors::{self, ConflictingWrite};
use crate::record::Lock;
use crate::versions::Version;

/// A reader: its timestamp, and its knowledge of other transactions.
pub(super) struct Reader<'a> {
    pub(super) at: Timestamp,
    isolation: IsolationLevel,
    /// The start timestamps of transactions that will not commit at or before `at`. Their locks are ignored.
    resolved: &'a [u64],
    /// The primary keys for the first entries of `resolved`, if the client names them. Two transactions may share a
    /// start timestamp, and the primary key tells them apart (T14).
    resolved_primaries: &'a [Bytes],
    /// The start timestamps of transactions that have committed at or before `at`.
    committed: &'a [u64],
    needs_start_ts: bool,
}

/// What a lock means for a reader.
pub(super) enum Meaning {
    /// The reader ignores the lock, and reads the versions.
    Nothing,
    /// The lock's transaction has committed, so the lock counts as the newest version.
    Committed(Version),
    /// The reader must find out how the lock's transaction ends.
    Blocks(Box<KeyError>),
}

impl<'a> Reader<'a> {
    /// Builds a reader from a request. With `needs_commit_ts`, the client's list of committed locks is ignored, because
    /// a lock does not have its commit timestamp.
    pub(super) fn new(at: u64, context: Option<&'a kvrpcpb::Context>, needs_commit_ts: bool) -> Self {
        Self {
            at: Timestamp(at),
            isolation: context.map_or(IsolationLevel::Si, kvrpcpb::Context::isolation_level),
            resolved: context.map_or(&[], |context| &context.resolved_locks),
            resolved_primaries: context.map_or(&[], |context| &context.resolved_primaries),
            committed: match context {
                Some(context) if !needs_commit_ts => &context.committed_locks[..],
                _ => &[],
            },
            needs_start_ts: false,
        }
    }

    /// Returns the timestamp at which the reader looks for versions. With `RcCheckTs` that is `MAX`, because a newer
    /// version is an error, and so must be found.
    pub(super) fn horizon(&self) -> Timestamp {
        if self.isolation == IsolationLevel::RcCheckTs { Timestamp::MAX } else { self.at }
    }

    fn has_resolved(&self, lock: &Lock) -> bool {
        let has_primary = |at: usize| self.resolved_primaries.get(at).is_none_or(|primary| *primary == lock.primary);
        self.resolved.iter().enumerate().any(|(at, start_ts)| *start_ts == lock.start_ts.0 && has_primary(at))
    }

    pub(super) fn meaning(&self, key: &Bytes, lock: &Lock) -> Meaning {
        if !lock.kind.is_data() || self.isolation == IsolationLevel::Rc || self.has_resolved(lock) {
            return Meaning::Nothing;
        }
        if self.isolation == IsolationLevel::RcCheckTs {
            return Meaning::Blocks(
                self.changed(key, ConflictingWrite { start_ts: lock.start_ts, commit_ts: Timestamp::ZERO }),
            );
        }
        // A read at `MAX` wants the newest committed value. While the primary key of a two-phase commit is locked, its
        // transaction has not committed, so that lock can be ignored.
        let is_undecided = !self.at.is_finite() && lock.primary == key && !lock.is_async;
        if lock.start_ts > self.at || lock.min_commit_ts > self.at || is_undecided {
            Meaning::Nothing
        } else if self.committed.contains(&lock.start_ts.0) {
            Meaning::Committed(Version { commit_ts: Timestamp::ZERO, record: lock.to_record() })
        } else {
            Meaning::Blocks(Box::new(errors::locked(key, lock)))
        }
    }

    /// Returns the pair for a version of a key, or `None` for a delete. Reserves the pair's memory in the answer.
    pub(super) fn pair(
        &self,
        context: Context<'_>,
        row: &[u8],
        key: Bytes,
        version: Version,
        key_only: bool,
    ) -> Result<Option<KvPair>, Stop> {
        if version.commit_ts > self.at {
            return Err(Stop::Key(self.changed(&key, version.as_conflict())));
        }
        if !version.has_value() {
            return Ok(None);
        }
        let start_ts = if self.needs_start_ts { version.record.start_ts.0 } else { 0 };
        let value = if key_only { Bytes::new() } else { context.versions().value(row, version.record)? };
        context.turn.take_room(key.len() + value.len())?;
        Ok(Some(KvPair { key, value, start_ts, commit_ts: version.commit_ts.0, error: None }))
    }

    /// Reads one key. If a lock blocks the read, the result is a pair that has only the error.
    fn read(&self, context: Context<'_>, row: &[u8], key: &Bytes) -> Result<Option<KvPair>, Stop> {
        let versions = context.versions();
        let version = match context.lock(row)?.map_or(Meaning::Nothing, |lock| self.meaning(key, &lock)) {
            Meaning::Nothing => versions.visible(row, self.horizon())?,
            Meaning::Committed(version) => Some(version),
            Meaning::Blocks(error) => return blocked(context, error).map(Some),
        };
        version.map_or(Ok(None), |version| self.pair(context, row, key.clone(), version, false))
    }

    fn changed(&self, key: &Bytes, write: ConflictingWrite) -> Box<KeyError> {
        Box::new(errors::conflict(key, &Bytes::new(), self.at, write, Reason::RcCheckTs))
    }
}

/// Returns the pair that reports a locked key. Reserves the pair's memory in the answer.
pub(super) fn blocked(context: Context<'_>, error: Box<KeyError>) -> Result<KvPair, Stop> {
    let details = error.locked.as_deref().map_or_else(|| prost::Message::encoded_len(&*error), errors::lock_bytes);
    context.turn.take_room(size_of::<KeyError>() + details)?;
    Ok(KvPair { error: Some(error), ..KvPair::default() })
}

/// Returns the list of pairs for an answer that has only an error.
pub(super) fn only(error: &KeyError) -> Vec<KvPair> {
    vec![KvPair { error: Some(Box::new(error.clone())), ..KvPair::default() }]
}

pub(super) fn get(context: Context<'_>, request: &GetRequest, row: &[u8]) -> Evaluated<GetResponse> {
    let reader = Reader::new(request.version, request.context.as_ref(), request.need_commit_ts);
    context.check_read(reader.at, request.key.starts_with(etcd_keys::KEYS))?;
    Ok(Step::Answer(match reader.read(context, row, &request.key)? {
        Some(KvPair { error, value, commit_ts, .. }) => GetResponse {
            error,
            value,
            commit_ts: if request.need_commit_ts { commit_ts } else { 0 },
            ..GetResponse::default()
        },
        None => GetResponse { not_found: true, ..GetResponse::default() },
    }))
}

pub(super) fn batch_get(
    context: Context<'_>,
    request: &BatchGetRequest,
    progress: &mut CommandProgress,
) -> Evaluated<BatchGetResponse> {
    let reader = Reader::new(request.version, request.context.as_ref(), request.need_commit_ts);
    let reader = Reader { needs_start_ts: request.need_start_ts, ..reader };
    context.check_read(reader.at, request.keys.iter().all(|key| key.starts_with(etcd_keys::KEYS)))?;
    for (row, key) in progress.rows.iter().zip(&request.keys).skip(progress.done) {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let pair = reader.read(context, row, key)?;
        progress
            .pairs
            .extend(pair.map(|pair| if request.need_commit_ts { pair } else { KvPair { commit_ts: 0, ..pair } }));
        progress.done += 1;
    }
    Ok(Step::Answer(BatchGetResponse { pairs: std::mem::take(&mut progress.pairs), ..BatchGetResponse::default() }))
}
