//! From clients' commands to raft entries, and from committed entries back to the clients.

use engine::Entry;
use prost::Message as _;
use proto::log::{Command, command};
use types::{CommandKind, Growth, LogIndex, RequestError, Term, WriteResponder};

use super::{LeaderRequests, Requests};
use crate::contract::{Answer, Effect, Proposal, RegionError, Tenure};
use crate::core::Core;
use crate::health::grows;

/// Most bytes that an `EntryBatch` takes beside its commands: two tags and two numbers.
const BATCH_OVERHEAD_BYTES: u64 = 24;

/// Most bytes that a command takes in an `EntryBatch` beside itself: a tag and a length.
const COMMAND_OVERHEAD_BYTES: u64 = 6;

/// Election timeouts without a leadership or a decision after which clients hear that the outcome of their writes is
/// unknown: with the default timeout 15 seconds, far longer than an election takes.
const UNDECIDED_TIMEOUTS: u32 = 30;

#[derive(Debug)]
struct GatheredCommand {
    proposal: Box<Proposal>,
    bytes: u64,
}

/// Commands that become entries at the end of the round.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    commands: Vec<GatheredCommand>,
    bytes: u64,
}

impl Gathered {
    /// How many commands were gathered.
    pub(super) fn count(&self) -> usize {
        self.commands.len()
    }

    /// Their responders, in order.
    fn into_responders(self) -> impl Iterator<Item = WriteResponder> {
        self.commands.into_iter().map(|gathered| gathered.proposal.responder)
    }

    fn push(&mut self, proposal: Box<Proposal>, bytes: u64) {
        self.bytes += bytes;
        self.commands.push(GatheredCommand { proposal, bytes });
    }

    /// Refuses the writes whose tenure has ended while they waited, for example behind a split that apply has refused
    /// (T2).
    fn refuse_unbound(&mut self, core: &Core, effects: &mut Vec<Effect>) {
        let is_unbound =
            |gathered: &mut GatheredCommand| gathered.proposal.tenure.as_ref().is_some_and(Tenure::has_ended);
        for GatheredCommand { proposal, bytes } in self.commands.extract_if(.., is_unbound) {
            self.bytes -= bytes;
            let error = RequestError::StaleCommand { region: core.region() };
            effects.push(Effect::Answer(Answer::Write(proposal.responder, error)));
        }
    }

    /// Cuts the commands into groups that each fit into one entry, in order.
    fn into_groups(self, max_entry_bytes: u64) -> Vec<(Vec<Command>, Vec<WriteResponder>)> {
        let mut groups: Vec<(Vec<Command>, Vec<WriteResponder>)> = Vec::new();
        let mut bytes = 0;
        let count = self.commands.len();
        for gathered in self.commands {
            bytes += gathered.bytes;
            if groups.is_empty() || bytes + BATCH_OVERHEAD_BYTES > max_entry_bytes {
                bytes = gathered.bytes;
                // Nearly always all commands fit into the first entry.
                let capacity = if groups.is_empty() { count } else { 0 };
                groups.push((Vec::with_capacity(capacity), Vec::with_capacity(capacity)));
            }
            if let Some((commands, responders)) = groups.last_mut() {
                commands.push(gathered.proposal.command);
                responders.push(gathered.proposal.responder);
            }
        }
        groups
    }
}

/// Checks a write's keys and size, and that raft would take it. Returns the bytes that the write takes in an entry.
pub(crate) fn check_write(core: &Core, proposal: &Proposal) -> Result<u64, RequestError> {
    let Proposal { header, command, keys, tenure, growth, .. } = proposal;
    let region = core.region();
    let range = &core.descriptor().range;
    let has_records = matches!(command.kind, Some(command::Kind::Records(_)));
    // The system region takes only records, and no other region takes them (C1).
    if has_records != range.is_system() {
        return Err(RequestError::RegionNotFound { region });
    }
    // Gathered writes end with the leadership, so this is the term of their entry too (C5).
    if has_records && header.term != Some(core.term()) {
        return Err(RequestError::StaleCommand { region });
    }
    if tenure.as_ref().is_some_and(Tenure::has_ended) {
        return Err(RequestError::StaleCommand { region });
    }
    if !range.encloses(keys) {
        // The client should see a key that lies outside the range.
        let key = if range.contains(&keys.start) { keys.end.clone() } else { keys.start.clone() };
        return Err(RequestError::KeyNotInRegion { key, region, range: range.clone() });
    }
    let bytes = command.encoded_len() as u64 + COMMAND_OVERHEAD_BYTES;
    let size = bytes + BATCH_OVERHEAD_BYTES;
    // Only the writes of a layer have a tenure (T8).
    let is_upkeep = has_records || tenure.is_some() && (*growth == Growth::Ends || !grows(command));
    let limit = if is_upkeep { core.config().max_upkeep_entry_bytes() } else { core.config().max_entry_bytes };
    if size > limit {
        return Err(RequestError::EntryTooLarge { region, size, limit });
    }
    // The next leader is not certain yet, so there is no hint.
    if core.has_transferee() { Err(core.try_elsewhere()) } else { Ok(bytes) }
}

impl LeaderRequests {
    /// Checks that so many more bytes may wait for their commit.
    pub(crate) fn check_uncommitted(&self, core: &Core, bytes: u64) -> Result<(), RequestError> {
        let waiting = core.raft().uncommitted_size() as u64 + self.gathered.bytes + self.unbooked.bytes();
        if waiting == 0 || waiting + bytes + BATCH_OVERHEAD_BYTES <= core.config().max_uncommitted_bytes {
            return Ok(());
        }
        Err(RequestError::ServerIsBusy { reason: "too many bytes of this region wait to be committed" })
    }

    /// Adds a write that was checked to the next entry.
    pub(crate) fn gather(&mut self, proposal: Box<Proposal>, bytes: u64) {
        self.gathered.push(proposal, bytes);
    }

    /// Whether writes wait for an entry.
    pub(crate) fn has_writes(&self) -> bool {
        self.gathered.count() > 0
    }

    /// Refuses the writes that are not in the log.
    pub(crate) fn refuse_writes(&mut self, error: &RequestError, effects: &mut Vec<Effect>) {
        let unbooked = std::iter::from_fn(|| self.unbooked.pop()).map(|write| write.proposal.responder);
        let responders = std::mem::take(&mut self.gathered).into_responders().chain(unbooked);
        effects.extend(responders.map(|responder| Effect::Answer(Answer::Write(responder, error.clone()))));
    }
}

impl Requests {
    /// Makes entries of the gathered writes: one entry, unless they are larger than an entry may be.
    pub(crate) fn propose(
        &mut self,
        core: &mut Core,
        leader: &mut LeaderRequests,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        leader.gathered.refuse_unbound(core, effects);
        for (commands, responders) in std::mem::take(&mut leader.gathered).into_groups(core.config().max_entry_bytes) {
            match core.propose_batch(CommandKind::User, commands, None)? {
                Some((term, index)) => self.waiting.push(term, index, responders),
                None => {
                    let refuse = |responder| Effect::Answer(Answer::Write(responder, core.try_elsewhere()));
                    effects.extend(responders.into_iter().map(refuse));
                }
            }
        }
        Ok(())
    }

    /// Returns the clients that wait for these committed entries. Refuses the writes that can no longer be committed.
    pub(crate) fn settle(
        &mut self,
        core: &Core,
        entries: &[Entry],
        effects: &mut Vec<Effect>,
    ) -> Vec<(LogIndex, Vec<WriteResponder>)> {
        let mut waiting = Vec::new();
        for entry in entries {
            let index = LogIndex(entry.index);
            let settled = self.waiting.settle(Term(entry.term), index);
            for responder in settled.lost {
                effects.push(Effect::Answer(Answer::Write(
                    responder,
                    RequestError::StaleCommand { region: core.region() },
                )));
            }
            if !settled.found.is_empty() {
                waiting.push((index, settled.found));
            }
        }
        waiting
    }

    /// One tick passed for a peer that does not lead. Answers the clients whose writes no quorum decides about.
    pub(crate) fn tick_writes(&mut self, core: &Core, effects: &mut Vec<Effect>) {
        const REASON: &str = "the region has lost its quorum; the write may still take effect";
        let unknown = |client| Effect::Answer(Answer::Write(client, RequestError::Undetermined { reason: REASON }));
        effects.extend(self.waiting.tick(core.election_timeouts(UNDECIDED_TIMEOUTS)).map(unknown));
    }
}

#[cfg(test)]
mod tests {
    use types::{KeyRange, RequestHeader, Responder};

    use super::*;

    fn sizes(bytes: &[u64], max_entry_bytes: u64) -> Vec<usize> {
        let mut gathered = Gathered::default();
        for bytes in bytes {
            let proposal = Proposal {
                header: RequestHeader::default(),
                command: Command::default(),
                keys: KeyRange::all(),
                deadline: None,
                tenure: None,
                growth: Growth::Grows,
                responder: Responder::new(|_| ()),
            };
            gathered.push(Box::new(proposal), *bytes);
        }
        gathered.into_groups(max_entry_bytes).iter().map(|(commands, _)| commands.len()).collect()
    }

    #[test]
    fn a_round_becomes_as_few_entries_as_fit() {
        assert_eq!(sizes(&[], 100), [0usize; 0]);
        assert_eq!(sizes(&[10, 10, 10], 100), [3]);
        assert_eq!(sizes(&[40, 36, 1], 100), [2, 1]);
        assert_eq!(sizes(&[76, 76], 100), [1, 1]);
    }
}
