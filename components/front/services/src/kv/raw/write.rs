//! Raw requests that write. Each becomes one raft command, so it is atomic within its region.

use std::iter::{once, repeat_n};

use bytes::Bytes;
use node::serve::Response;
use proto::kvrpcpb::{
    RawBatchDeleteRequest, RawBatchDeleteResponse, RawBatchPutRequest, RawBatchPutResponse, RawCasRequest,
    RawCasResponse, RawDeleteRangeRequest, RawDeleteRangeResponse, RawDeleteRequest, RawDeleteResponse, RawPutRequest,
    RawPutResponse,
};
use proto::log::Command;
use types::{CommandOutput, KeyRange, RequestError};

use super::plan::{Plan, RawRequest, Target, column_family, invalid};

/// Adds TTLs to a write. `seconds` has one number for each put, and 0 means that the key does not expire.
fn with_ttls(write: Command, seconds: impl Iterator<Item = u64> + Clone) -> Command {
    if seconds.clone().all(|ttl| ttl == 0) {
        return write;
    }
    apply::build::with_ttls(write, seconds.map(|ttl| ttl.saturating_mul(1000)).collect())
}

fn total(parts: impl Iterator<Item = usize>) -> usize {
    parts.fold(0, usize::saturating_add)
}

// The field `for_cas` is ignored. It asks for a write that is ordered with compare-and-swaps, and the region's log
// orders every write.

impl RawRequest for RawPutRequest {
    fn write_bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    fn plan(self, _: &Target<'_>) -> Result<Plan<RawPutResponse>, RequestError> {
        let put = apply::build::put(column_family(&self.cf)?, self.key, self.value);
        Ok(Plan::write(with_ttls(apply::build::batch(vec![put]), once(self.ttl)), |_| RawPutResponse::default()))
    }
}

impl RawRequest for RawBatchPutRequest {
    fn write_bytes(&self) -> usize {
        total(self.pairs.iter().map(|pair| pair.key.len() + pair.value.len()))
    }

    fn plan(self, _: &Target<'_>) -> Result<Plan<RawBatchPutResponse>, RequestError> {
        let count = self.pairs.len();
        let family = column_family(&self.cf)?;
        let puts = self.pairs.into_iter().map(|pair| apply::build::put(family, pair.key, pair.value));
        let write = apply::build::batch(puts.collect());
        // client-go fills in both `ttl` and `ttls`. client-java sends one element in `ttls` for all pairs. Old clients
        // send only `ttl`.
        let command = match self.ttls[..] {
            [] => with_ttls(write, repeat_n(self.ttl, count)),
            _ if self.ttls.iter().all(|ttl| *ttl == 0) => with_ttls(write, repeat_n(0, count)),
            [ttl] => with_ttls(write, repeat_n(ttl, count)),
            _ if self.ttls.len() == count => with_ttls(write, self.ttls.iter().copied()),
            _ => {
                return Err(invalid(format!(
                    "{} TTLs came for {count} pairs: give one, or one for each",
                    self.ttls.len()
                )));
            }
        };
        Ok(Plan::write(command, |_| RawBatchPutResponse::default()))
    }
}

impl RawRequest for RawDeleteRequest {
    fn write_bytes(&self) -> usize {
        self.key.len()
    }

    fn plan(self, _: &Target<'_>) -> Result<Plan<RawDeleteResponse>, RequestError> {
        let delete = apply::build::delete(column_family(&self.cf)?, self.key);
        Ok(Plan::write(apply::build::batch(vec![delete]), |_| RawDeleteResponse::default()))
    }
}

impl RawRequest for RawBatchDeleteRequest {
    fn write_bytes(&self) -> usize {
        total(self.keys.iter().map(Bytes::len))
    }

    fn plan(self, _: &Target<'_>) -> Result<Plan<RawBatchDeleteResponse>, RequestError> {
        let family = column_family(&self.cf)?;
        let deletes = self.keys.into_iter().map(|key| apply::build::delete(family, key));
        Ok(Plan::write(apply::build::batch(deletes.collect()), |_| RawBatchDeleteResponse::default()))
    }
}

impl RawRequest for RawDeleteRangeRequest {
    fn write_bytes(&self) -> usize {
        self.start_key.len() + self.end_key.len()
    }

    /// An open end means the end of the region. If the store has another version of the region than the client, the end
    /// stays open, and the region refuses the request for its epoch.
    fn plan(self, target: &Target<'_>) -> Result<Plan<RawDeleteRangeResponse>, RequestError> {
        let family = column_family(&self.cf)?;
        let mut range = KeyRange::new(self.start_key, self.end_key);
        if range.end.is_empty()
            && let Some(region) = target.range()
        {
            range.end = region.end;
        }
        let delete = apply::build::delete_range(family, range);
        Ok(Plan::write(apply::build::batch(vec![delete]), |_| RawDeleteRangeResponse::default()))
    }
}

impl RawRequest for RawCasRequest {
    fn write_bytes(&self) -> usize {
        self.key.len() + self.value.len() + self.previous_value.len()
    }

    fn is_conflict(response: &RawCasResponse) -> bool {
        !response.succeed
    }

    fn plan(self, _: &Target<'_>) -> Result<Plan<RawCasResponse>, RequestError> {
        let expected = (!self.previous_not_exist).then_some(self.previous_value);
        let value = (!self.delete).then_some(self.value);
        let command = apply::build::compare_and_swap(column_family(&self.cf)?, self.key, expected, value);
        let command = if self.delete { command } else { with_ttls(command, once(self.ttl)) };
        Ok(Plan::write(command, compared))
    }
}

/// Builds the answer to a compare-and-swap.
///
/// # Panics
/// When the region's response is of another type. No answer can be trusted after such a bug.
fn compared(response: Response) -> RawCasResponse {
    let Response::Written(CommandOutput::Compared { swapped, previous }) = response else {
        panic!("a compare-and-swap was answered as {response:?}");
    };
    RawCasResponse {
        succeed: swapped,
        previous_not_exist: previous.is_none(),
        previous_value: previous.unwrap_or_default(),
        ..RawCasResponse::default()
    }
}
