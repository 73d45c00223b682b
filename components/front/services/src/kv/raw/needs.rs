//! Checks the keys and ranges of a raw request against the caller's rights (J3, J11).

use node::serve::Request;
use proto::log::{Command, Delete, Put, command, operation};
use rights::{Keys, Need, Refusal, Rights};
use store::Query;
use types::KeyRange;

use crate::access::Access;

/// Authorizes the request in the form in which it will run. A scan is [confined](confine) first, which may change its
/// ranges.
pub(in crate::kv) fn authorize(access: &Access, request: &mut Request) -> Result<(), Refusal> {
    let read = |keys: Keys<'_>| access.authorize(Need::Read(keys));
    match request {
        Request::Write(command) => authorize_write(access, command),
        Request::Read(Query::Get { key, .. } | Query::Ttl { key }) => read(Keys::One(key)),
        Request::Read(Query::MultiGet { keys, .. }) => keys.iter().try_for_each(|key| read(Keys::One(key))),
        Request::Read(Query::Scan(scan) | Query::EncodedScan(scan)) => scan.ranges.iter_mut().try_for_each(|range| {
            confine(access.rights(), range);
            read(Keys::from(&*range))
        }),
        Request::Read(Query::Checksum { ranges }) => ranges.iter().try_for_each(|range| read(range.into())),
        Request::Read(Query::Export(export)) => read(Keys::Range(&export.start, &export.end)),
        Request::Read(Query::Snapshot) | Request::Admin(_) | Request::Layer { .. } => access.authorize(Need::Root),
    }
}

fn authorize_write(access: &Access, command: &Command) -> Result<(), Refusal> {
    use command::Kind::{CompareAndSwap, Expire, Guarded, Records, Timed, Write};
    let write = |keys: Keys<'_>| access.authorize(Need::Write(keys));
    match &command.kind {
        Some(Write(batch)) => {
            batch.operations.iter().filter_map(|it| it.kind.as_ref()).try_for_each(|kind| match kind {
                operation::Kind::Put(Put { key, .. }) | operation::Kind::Delete(Delete { key, .. }) => {
                    write(Keys::One(key))
                }
                operation::Kind::DeleteRange(range) => write(Keys::Range(&range.start, &range.end)),
            })
        }
        Some(CompareAndSwap(swap)) => write(Keys::One(&swap.key)),
        Some(Timed(timed)) => timed.write.iter().try_for_each(|command| authorize_write(access, command)),
        Some(Guarded(_) | Records(_) | Expire(_)) | None => access.authorize(Need::Root),
    }
}

/// An administrator can *confine* a user to one prefix. This function cuts such a user's scan to that prefix, if the
/// scan has an open bound. This is for clients such as client-java, whose scans have no end and would always be refused
/// (J11). A scan outside of the prefix becomes an empty range at the prefix, so it still needs a right there.
pub(in crate::kv) fn confine(rights: &Rights, range: &mut KeyRange) {
    if let Some(prefix) = rights.confinement()
        && (range.start.is_empty() || range.end.is_empty())
    {
        let cut = range.intersect(prefix);
        *range = if cut.is_empty() { KeyRange::new(prefix.start.clone(), prefix.start.clone()) } else { cut };
    }
}
