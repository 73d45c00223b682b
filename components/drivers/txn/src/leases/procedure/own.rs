//! The stored procedures that grant, renew and revoke a lease at the leader of its records (N1). A call of one is a
//! *command*. Each number in an argument or an answer has 8 big-endian bytes.

use std::time::Duration;

use bytes::Bytes;
use proto::txn::CommandRequest;
use types::planted;

use super::{Answering, Procedure};
use crate::error::Error;
use crate::lease_records::{LeaseId, Records};
use crate::leases::Leases;
use crate::leases::revoke::MAX_KEYS_AT_ONCE;
use crate::transaction::Transaction;

/// Grants a lease. The argument is the id, the time to live in milliseconds, and then the name of the user who owns the
/// lease, if there is one (J15).
pub const GRANT: Procedure = Procedure { number: 1, adds_no_data: false, run: grant };
/// Renews a lease (a keep-alive). The argument is the id. The answer is the time to live in milliseconds.
pub const RENEW: Procedure = Procedure { number: 2, adds_no_data: true, run: renew::<false> };
/// Like `RENEW`, but stores a minute of extra time, the *TTL slack*. The leader then answers the next keep-alives from
/// memory (X13).
pub const RENEW_WITH_TTL_SLACK: Procedure = Procedure { number: 5, adds_no_data: true, run: renew::<true> };
/// Revokes a lease whose keys fit one transaction. The argument is the id. The answer is 1 if the lease was alive, and
/// otherwise 0.
pub const REVOKE: Procedure = Procedure { number: 3, adds_no_data: true, run: revoke };

impl Procedure {
    /// Returns whether a command is a keep-alive without TTL slack, and declares exactly the one record that it reads
    /// and writes. The authorizer can then check the command by that key (J13).
    pub fn is_plain_renewal(command: &CommandRequest) -> bool {
        let Ok([id]) = decode::<1>(&command.argument) else { return false };
        let record = Records::new(command.lease_prefix.clone()).countdown(LeaseId(id));
        let is_plain = command.is_renewal && !command.has_credit && command.mutations.is_empty();
        command.procedure == RENEW.number && is_plain && command.keys == [record]
    }
}

pub fn encode<const N: usize>(numbers: [u64; N]) -> Bytes {
    numbers.map(u64::to_be_bytes).concat().into()
}

pub fn decode<const N: usize>(bytes: &[u8]) -> Result<[u64; N], Error> {
    match <[[u8; 8]; N]>::try_from(bytes.as_chunks().0) {
        Ok(numbers) if bytes.len() == 8 * N => Ok(numbers.map(u64::from_be_bytes)),
        _ => Err(Error::aborted("a command of a lease is malformed")),
    }
}

fn grant<'a>(_: &'a Leases, txn: &'a Transaction, argument: Bytes) -> Answering<'a> {
    Box::pin(async move {
        let (numbers, owner) = argument.split_at(argument.len().min(size_of::<[u64; 2]>()));
        let [id, ttl_ms] = decode(numbers)?;
        txn.grant_to(LeaseId(id), Duration::from_millis(ttl_ms), owner).await?;
        Ok(Bytes::new())
    })
}

fn renew<'a, const HAS_TTL_SLACK: bool>(leases: &'a Leases, txn: &'a Transaction, argument: Bytes) -> Answering<'a> {
    Box::pin(async move {
        let [id] = decode(&argument)?;
        let ttl_slack = if HAS_TTL_SLACK && !planted!("credit-not-stored") { mvcc::TTL_SLACK } else { Duration::ZERO };
        Ok(encode([leases.renew_in(txn, LeaseId(id), ttl_slack).await?.as_millis() as u64]))
    })
}

fn revoke<'a>(leases: &'a Leases, txn: &'a Transaction, argument: Bytes) -> Answering<'a> {
    Box::pin(async move {
        let [id] = decode(&argument)?.map(LeaseId);
        let found = leases.countdown(txn, id).await?;
        let is_living = found.is_some_and(|countdown| !countdown.has_ended());
        let is_done = leases.delete(txn, id, found, MAX_KEYS_AT_ONCE).await?;
        if is_done { Ok(encode([is_living.into()])) } else { Err(Error::aborted("the revoke needs several steps")) }
    })
}
