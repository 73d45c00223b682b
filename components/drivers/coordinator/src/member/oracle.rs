//! A member's coordinator as the timestamp oracle (TSO) of its transactions.

use std::future::ready;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use layer::Reply;
use node::agent::CallErrorKind;
use proto::remote;
use proto::remote::request::Kind as Request;
use proto::remote::response::Kind as Response;
use txn::Oracle;
use types::{RequestError, SafePoints, Timestamp};

use super::link::Link;

const UNEXPECTED_RESPONSE: RequestError =
    RequestError::ServerIsBusy { reason: "the coordinator has given an unexpected response" };

#[derive(Clone)]
pub(super) struct MemberOracle {
    link: Weak<Link>,
}

impl MemberOracle {
    pub(super) fn new(link: Weak<Link>) -> Self {
        Self { link }
    }

    fn call(&self, request: Request) -> Reply<Response> {
        let Some(link) = self.link.upgrade() else {
            return Box::pin(ready(Err(RequestError::closed("open it again"))));
        };
        let reason = match link.hosted.membership_list() {
            Some(_) => "the coordinator does not serve: check that most of its voters run",
            None => "the cluster has no coordinator yet: all first members must run, and ask for replicas",
        };
        Box::pin(link.call(request).map(move |response| {
            response.map_err(|error| match error.kind {
                CallErrorKind::Refused(_) => RequestError::Invalid { reason: error.to_string() },
                _ => RequestError::ServerIsBusy { reason },
            })
        }))
    }
}

impl Oracle for MemberOracle {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        Box::pin(self.call(Request::Timestamps(count)).map(|response| match response? {
            Response::Timestamp(last) => Ok(Timestamp(last)),
            _ => Err(UNEXPECTED_RESPONSE),
        }))
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        Box::pin(self.call(Request::SafePoints(remote::Nothing {})).map(|response| match response? {
            Response::SafePoints(remote::SafePoints { gc, txn, .. }) => {
                Ok(SafePoints { gc: Timestamp(gc), txn: Timestamp(txn), ..SafePoints::default() })
            }
            _ => Err(UNEXPECTED_RESPONSE),
        }))
    }

    fn birth(&self) -> Reply<Timestamp> {
        Box::pin(self.call(Request::SafePoints(remote::Nothing {})).map(|response| match response? {
            Response::SafePoints(points) => Ok(Timestamp(points.birth)),
            _ => Err(UNEXPECTED_RESPONSE),
        }))
    }

    fn has_chosen_id(&self) -> bool {
        true
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        let oracle = self.clone();
        Box::pin(async move {
            if to.txn > to.gc {
                oracle.call(Request::AdvanceTxn(to.txn.0)).await?;
            }
            // The txn safe point comes along.
            if to.gc > Timestamp::ZERO {
                oracle.call(Request::AdvanceGc(to.gc.0)).await?;
            }
            oracle.safe_points().await
        })
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        Box::pin(
            self.call(Request::Barrier(remote::Barrier { name, timestamp: at.0, ttl_ms }))
                .map(|response| response.map(drop)),
        )
    }
}
