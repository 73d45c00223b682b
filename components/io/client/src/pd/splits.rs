//! Ids and places for the regions that a split makes.

use proto::pdpb;
pub use proto::pdpb::SplitReason;
use types::{NewRegionIds, RegionDescriptor, RegionId};

use crate::pd::answer::call;
use crate::pd::client::PdClient;
use crate::pd::error::PdError;

impl PdClient {
    /// Asks the coordinator to move a new region to other stores than its neighbours have. Does not wait for the move.
    ///
    /// # Errors
    /// [`PdError::Refused`] when the region cannot move now.
    pub async fn scatter(&self, region: RegionId) -> Result<(), PdError> {
        let request = pdpb::ScatterRegionRequest { regions_id: vec![region.0], ..Default::default() };
        call!(self, "ScatterRegion", scatter_region, request).await?;
        Ok(())
    }

    /// Takes ids for the regions that a split of `region` makes: `count` of them.
    ///
    /// # Errors
    /// [`PdError::Refused`] when the coordinator knows the region at a later epoch, or forbids splits.
    pub async fn ask_batch_split(
        &self,
        region: &RegionDescriptor,
        count: u32,
        reason: SplitReason,
    ) -> Result<Vec<NewRegionIds>, PdError> {
        const CALL: &str = "AskBatchSplit";
        let request = pdpb::AskBatchSplitRequest {
            header: None,
            region: Some(region.into()),
            split_count: count,
            reason: reason.into(),
        };
        let answer = call!(self, CALL, ask_batch_split, request).await?;
        let whole = |ids: &pdpb::SplitId| ids.new_region_id != 0 && ids.new_peer_ids.len() == region.peers.len();
        if answer.ids.len() != count as usize || !answer.ids.iter().all(whole) {
            let members = region.peers.len();
            let problem =
                format!("ids of {count} regions with {members} peers were asked for, it has {:?}", answer.ids);
            return Err(PdError::Answer { call: CALL, problem });
        }
        Ok(answer.ids.into_iter().map(Into::into).collect())
    }
}
