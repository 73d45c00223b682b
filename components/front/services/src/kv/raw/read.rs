//! Raw requests that read single keys. `RawCoprocessor` is here too, and is always refused.

use std::time::Duration;

use bytes::Bytes;
use node::serve::Response;
use proto::kvrpcpb::{
    KvPair, RawBatchGetRequest, RawBatchGetResponse, RawCoprocessorRequest, RawCoprocessorResponse,
    RawGetKeyTtlRequest, RawGetKeyTtlResponse, RawGetRequest, RawGetResponse,
};
use store::Query;
use types::limits::{MAX_BATCH_OPERATIONS, MAX_KEY_BYTES};
use types::{ColumnFamily, RequestError};

use super::plan::{Plan, RawRequest, Target, column_family, invalid};

impl RawRequest for RawGetRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawGetResponse>, RequestError> {
        let family = column_family(&self.cf)?;
        check_key(&self.key)?;
        Ok(Plan::read(Query::Get { family, key: self.key }, |response| {
            let value = response.into_found().into_value();
            let not_found = value.is_none();
            RawGetResponse { value: value.unwrap_or_default(), not_found, ..RawGetResponse::default() }
        }))
    }
}

impl RawRequest for RawBatchGetRequest {
    /// The answer has the pairs that were found, in the order of the request's keys.
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawBatchGetResponse>, RequestError> {
        let family = column_family(&self.cf)?;
        if self.keys.len() > MAX_BATCH_OPERATIONS {
            let keys = self.keys.len();
            return Err(invalid(format!("{keys} keys are more than the limit of {MAX_BATCH_OPERATIONS}: split them")));
        }
        self.keys.iter().try_for_each(check_key)?;
        Ok(Plan::read(Query::MultiGet { family, keys: self.keys }, |response| RawBatchGetResponse {
            pairs: kv_pairs(response),
            ..RawBatchGetResponse::default()
        }))
    }
}

/// Converts the pairs of a region's response into the protocol's `KvPair`s.
pub(crate) fn kv_pairs(response: Response) -> Vec<KvPair> {
    let (pairs, _) = response.into_found().into_pairs();
    pairs.into_iter().map(|(key, value)| KvPair { key, value, ..KvPair::default() }).collect()
}

/// Refuses a key that is too long. No such key can have been written, and an answer that repeats it would be larger
/// than the request.
fn check_key(key: &Bytes) -> Result<(), RequestError> {
    if key.len() > MAX_KEY_BYTES {
        return Err(invalid(format!("a key of {} bytes is longer than the limit of {MAX_KEY_BYTES}", key.len())));
    }
    Ok(())
}

impl RawRequest for RawGetKeyTtlRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawGetKeyTtlResponse>, RequestError> {
        let family = column_family(&self.cf)?;
        if family != ColumnFamily::Default {
            return Err(invalid(format!("keys of column family {family} cannot have a TTL: use default")));
        }
        check_key(&self.key)?;
        Ok(Plan::read(Query::Ttl { key: self.key }, |response| {
            let ttl = response.into_found().into_ttl().in_units(Duration::from_secs(1));
            RawGetKeyTtlResponse { ttl: ttl.unwrap_or(0), not_found: ttl.is_none(), ..RawGetKeyTtlResponse::default() }
        }))
    }
}

impl RawRequest for RawCoprocessorRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawCoprocessorResponse>, RequestError> {
        Err(invalid(format!("raw coprocessor {:?} is not known: this store has no coprocessors", self.copr_name)))
    }
}
