//! Raw requests that read single keys, and the two that this store never serves.

use bytes::Bytes;
use node::serve::Response;
use proto::kvrpcpb::{
    KvPair, RawBatchGetRequest, RawBatchGetResponse, RawCoprocessorRequest, RawCoprocessorResponse,
    RawGetKeyTtlRequest, RawGetKeyTtlResponse, RawGetRequest, RawGetResponse,
};
use store::Query;
use types::RequestError;
use types::limits::{MAX_BATCH_OPERATIONS, MAX_KEY_BYTES};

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
    /// The pairs that were found, in the order of the keys.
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

/// Pairs as answers have them.
pub(crate) fn kv_pairs(response: Response) -> Vec<KvPair> {
    let (pairs, _) = response.into_found().into_pairs();
    pairs.into_iter().map(|(key, value)| KvPair { key, value, ..KvPair::default() }).collect()
}

/// No such key can have been written, and an answer that repeats it would be larger than the request.
fn check_key(key: &Bytes) -> Result<(), RequestError> {
    if key.len() > MAX_KEY_BYTES {
        return Err(invalid(format!("a key of {} bytes is longer than the limit of {MAX_KEY_BYTES}", key.len())));
    }
    Ok(())
}

impl RawRequest for RawGetKeyTtlRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawGetKeyTtlResponse>, RequestError> {
        Err(invalid(
            "ttl is not enabled, keys have no ttl to get: Raftyard has no keys that expire, and no setting for them",
        ))
    }
}

impl RawRequest for RawCoprocessorRequest {
    fn plan(self, _: &Target<'_>) -> Result<Plan<RawCoprocessorResponse>, RequestError> {
        Err(invalid(format!("raw coprocessor {:?} is not known: this store has no coprocessors", self.copr_name)))
    }
}
