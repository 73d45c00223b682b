//! A raw and a transactional client come to two stores of an open cluster (T21).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use layer::{Call, Links};
use mvcc::key;
use proto::kvrpcpb::GetRequest;
use routes::Seek;
use types::{RequestError, RequestHeader};

use super::user::User;

/// The longest pause between two races.
const PAUSE: Duration = Duration::from_millis(400);

impl User {
    /// Races until the kind is decided and the faults are over. The loser must never be served.
    pub(super) async fn race(self: Arc<Self>) {
        let is_over = || {
            let state = self.port.shared.state.lock();
            state.decided.is_some() && !state.is_disturbed
        };
        while !is_over() {
            self.rest(PAUSE).await;
            _ = join(self.run_to_store(true), self.run_to_store(false)).await;
        }
    }

    async fn run_to_store(&self, is_raw: bool) -> Result<(), RequestError> {
        // The transactional client is ahead more often, so that most open runs test transactions.
        self.rest(Duration::from_millis(if is_raw { 4 } else { 2 })).await;
        // The raw key lies below all keys of the raw workload, which follows if this client wins.
        let plain = Bytes::from(if is_raw { "!".to_owned() } else { format!("key{:04}", self.within(0, 9999)) });
        let row = key::encode(&plain);
        let (region, leader) = self.port.locate(Seek::At(&row)).await?;
        let store = leader.unwrap_or_else(|| self.pick(&region.peers)).store_id;
        let header = RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() };
        if is_raw {
            return self.port.put_raw(store, header, row).await;
        }
        let request = GetRequest { key: plain, version: u64::MAX, ..Default::default() }.into();
        self.port
            .send(store, Call { header, deadline: Some(self.deadline()), is_background: false, request })
            .await
            .map(drop)
    }
}
