//! Reading what a raft entry holds.

use std::ops::RangeInclusive;

use bytes::Bytes;
use engine::Entry;
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use proto::convert::ConvertError;
use proto::log::{Admin, ChangeMembers, Command, CompactLog, EntryBatch, VerifyHash, admin, command};
use raft_proto::eraftpb::EntryType;
use types::entry::{
    ENTRY_VERSION, GUARDED_ENTRY_VERSION, MERGE_ENTRY_VERSION, OLDEST_ENTRY_VERSION, RECORDS_ENTRY_VERSION,
    TIMED_ENTRY_VERSION, context_of,
};
use types::{CommandKind, FrozenRegion, LogIndex, MemberChange, RegionEpoch, RegionId, SplitPlan};

use crate::applier::ApplyError;

/// What a raft entry asks for.
#[derive(Debug, PartialEq)]
pub(crate) enum Content {
    /// A new leader's entry.
    Nothing,
    /// Commands of users, proposed under a version of the region.
    Commands { region_version: u64, commands: Vec<Command> },
    /// A command of the store itself.
    Admin(AdminCommand),
}

/// A command of the store itself, and the epoch under which it was proposed.
#[derive(Debug, PartialEq)]
pub(crate) struct AdminCommand {
    pub epoch: RegionEpoch,
    pub kind: AdminKind,
}

/// The commands of the store itself.
#[derive(Debug, PartialEq)]
pub(crate) enum AdminKind {
    CompactLog(CompactLog),
    Split(SplitPlan),
    ChangeMembers(Vec<MemberChange>),
    /// The neighbour that the region waits to end in, and its epoch.
    Freeze(RegionId, RegionEpoch),
    /// The index of the freeze.
    Thaw(LogIndex),
    Absorb(FrozenRegion),
    ComputeHash,
    VerifyHash(VerifyHash),
}

impl AdminKind {
    /// Its line in the table of epochs.
    pub fn command(&self) -> CommandKind {
        match self {
            Self::CompactLog(_) => CommandKind::CompactLog,
            Self::Split(_) => CommandKind::Split,
            Self::ChangeMembers(_) => CommandKind::Members,
            Self::Freeze(..) => CommandKind::Freeze,
            Self::Thaw(_) => CommandKind::Thaw,
            Self::Absorb(_) => CommandKind::Absorb,
            Self::ComputeHash | Self::VerifyHash(_) => CommandKind::Hash,
        }
    }

    /// The versions of entries that may hold it.
    fn versions(&self) -> RangeInclusive<u32> {
        match self {
            Self::CompactLog(_) => OLDEST_ENTRY_VERSION..=ENTRY_VERSION,
            Self::Split(_) | Self::ChangeMembers(_) | Self::ComputeHash | Self::VerifyHash(_) => 2..=ENTRY_VERSION,
            Self::Freeze(..) | Self::Thaw(_) | Self::Absorb(_) => MERGE_ENTRY_VERSION..=MERGE_ENTRY_VERSION,
        }
    }
}

/// Whether an entry holds commands of users. Reads only the numbers in front of the first command, and checks nothing.
pub fn holds_commands(entry: &Entry) -> bool {
    const COMMANDS: u32 = 3;
    let mut data = &entry.data[..];
    while let Ok((field, kind)) = decode_key(&mut data) {
        if kind != WireType::Varint || decode_varint(&mut data).is_err() {
            return field == COMMANDS && entry.entry_type == EntryType::EntryNormal;
        }
    }
    false
}

/// Reads an entry. Keys and values are slices of the entry's own buffer.
///
/// # Errors
/// When the entry was not written by a build of a known version, or is damaged. Skipping it would make this replica
/// differ from the others.
pub(crate) fn read(region: RegionId, entry: Entry) -> Result<Content, ApplyError> {
    let index = LogIndex(entry.index);
    let content = match entry.entry_type {
        EntryType::EntryNormal if entry.data.is_empty() => Ok(Content::Nothing),
        EntryType::EntryNormal => read_batch(entry.data, &entry.context),
        EntryType::EntryConfChangeV2 => read_members(entry.context),
        EntryType::EntryConfChange => {
            return Err(ApplyError::UnsupportedEntry { region, index, kind: "change of membership of version 1" });
        }
    };
    content.map_err(|cause| ApplyError::Entry { region, index, cause })
}

fn check_version(version: u32, newest: u32) -> Result<(), String> {
    if (OLDEST_ENTRY_VERSION..=newest).contains(&version) {
        return Ok(());
    }
    Err(format!("its version is {version}, this build knows up to {newest}: use a newer build"))
}

fn read_batch(data: Bytes, context: &[u8]) -> Result<Content, String> {
    let batch = EntryBatch::decode(data).map_err(|error| error.to_string())?;
    let Some(admin) = batch.admin else {
        let newer = batch.commands.iter().filter_map(|one| match one.kind {
            Some(command::Kind::Records(_)) => Some((RECORDS_ENTRY_VERSION, "changes of records")),
            Some(command::Kind::Guarded(_)) => Some((GUARDED_ENTRY_VERSION, "a guarded batch")),
            Some(command::Kind::Timed(_) | command::Kind::Expire(_)) => Some((TIMED_ENTRY_VERSION, "a time")),
            _ => None,
        });
        let newer = newer.max();
        check_version(batch.version, newer.map_or(ENTRY_VERSION, |(version, _)| version))?;
        if let Some((_, what)) = newer.filter(|(version, _)| *version != batch.version) {
            return Err(format!("it holds {what}, which version {} does not have", batch.version));
        }
        check_context(context, CommandKind::User)?;
        return Ok(Content::Commands { region_version: batch.region_version, commands: batch.commands });
    };
    check_version(batch.version, MERGE_ENTRY_VERSION)?;
    if !batch.commands.is_empty() {
        return Err("it holds commands of users beside one of the store".to_owned());
    }
    let epoch = RegionEpoch { conf_ver: admin.conf_ver, version: batch.region_version };
    let kind = read_admin(admin)?;
    if !kind.versions().contains(&batch.version) {
        return Err(format!("it holds {kind:?}, which version {} does not have", batch.version));
    }
    check_context(context, kind.command())?;
    Ok(Content::Admin(AdminCommand { epoch, kind }))
}

/// A mark that is missing would let the entry's commit go unrecorded (D1): damage, as much as one too many.
fn check_context(context: &[u8], command: CommandKind) -> Result<(), String> {
    let expected = context_of(command);
    if context == expected {
        return Ok(());
    }
    Err(format!("its context is {context:02x?} where {expected:02x?} belongs"))
}

fn read_admin(admin: Admin) -> Result<AdminKind, String> {
    match admin.kind {
        Some(admin::Kind::CompactLog(compact)) => Ok(AdminKind::CompactLog(compact)),
        Some(admin::Kind::Split(split)) => Ok(AdminKind::Split(split.into())),
        Some(admin::Kind::Freeze(freeze)) => {
            let epoch = RegionEpoch { conf_ver: freeze.target_conf_ver, version: freeze.target_version };
            Ok(AdminKind::Freeze(RegionId(freeze.target_id), epoch))
        }
        Some(admin::Kind::Thaw(thaw)) => Ok(AdminKind::Thaw(LogIndex(thaw.index))),
        Some(admin::Kind::Absorb(absorb)) => {
            let frozen = FrozenRegion::try_from(absorb).map_err(|error| error.to_string())?;
            Ok(AdminKind::Absorb(frozen))
        }
        Some(admin::Kind::ComputeHash(_)) => Ok(AdminKind::ComputeHash),
        Some(admin::Kind::VerifyHash(verify)) => Ok(AdminKind::VerifyHash(verify)),
        None => Err("it holds a store's command that this build does not know".to_owned()),
    }
}

/// A change of members is told by the entry's context. Its data is the same for raft alone, and the peer's machine
/// checks that raft made the same of it.
fn read_members(context: Bytes) -> Result<Content, String> {
    let change = ChangeMembers::decode(context).map_err(|error| error.to_string())?;
    check_version(change.version, ENTRY_VERSION)?;
    let epoch = RegionEpoch { conf_ver: change.conf_ver, version: change.region_version };
    let changes: Result<Vec<_>, ConvertError> = change.changes.into_iter().map(MemberChange::try_from).collect();
    let kind = AdminKind::ChangeMembers(changes.map_err(|error| error.to_string())?);
    Ok(Content::Admin(AdminCommand { epoch, kind }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

            #[test]
            fn commands_are_seen_behind_any_numbers(version: u32, region_version: u64, count in 0..3_usize, cut in 0..24_usize) {
                let commands = vec![Command::default(); count];
                let admin = (count == 0).then(Admin::default);
                let data = EntryBatch { version, region_version, commands, admin }.encode_to_vec();
                let mut entry = Entry { data: data.into(), ..Entry::default() };
                prop_assert_eq!(holds_commands(&entry), count > 0);
                entry.data.truncate(cut);
                prop_assert!(!holds_commands(&entry) || count > 0);
            }
    }
}
