//! The id of a new server (C16).

use client::{PdClient, PdError};
use metadata::allocate::ids::BLOCK;
use node::agent::{CallErrorKind, JoinError};
use proto::pdpb::ErrorType;
use services::pd::member::NAME_PREFIX;
use types::StoreId;

/// An id to register with. Another server may choose the same one, and then the coordinator refuses one of the two.
pub(super) async fn choose(pd: &PdClient) -> Result<u64, PdError> {
    let leader = pd.get_members().await?.leader.unwrap_or_default();
    // Only a hosted coordinator commits the instance with the id (C8).
    if leader.name != format!("{NAME_PREFIX}{}", leader.member_id) {
        return pd.alloc_id().await;
    }
    let known = pd.list_stores(false).await?.iter().map(|store| store.id).collect();
    // After the list: a small id of the counter shows that no recovery has come before the list.
    Ok(next(known, pd.alloc_id().await?))
}

/// `known` has the ids of all stores, the removed ones too. `counted` is a new id of the counter.
fn next(mut known: Vec<u64>, counted: u64) -> u64 {
    known.sort_unstable();
    let count = known.len() as u64;
    // After a loss the counter goes on in a later block, and the records may lack a store.
    let has_all_records = counted < BLOCK;
    if has_all_records && known.into_iter().eq(1..=count) { counted.min(count + 1) } else { counted }
}

/// Whether a registration has failed because a server at another address has got the id first.
pub(super) async fn is_taken(pd: &PdClient, error: &JoinError, id: StoreId, address: &str) -> bool {
    let is_conflict =
        matches!(error, JoinError::Call(error) if error.kind == CallErrorKind::Refused(ErrorType::Unknown));
    is_conflict && pd.get_store(id).await.is_ok_and(|holder| holder.address != address)
}

#[cfg(test)]
mod tests {
    use metadata::allocate::ids::blocks_behind;

    use super::*;

    #[test]
    fn stores_are_numbered_only_while_no_record_can_be_missing() {
        assert_eq!(next(vec![1], 38), 2);
        assert_eq!(next(vec![3, 1, 2], 2000), 4);
        assert_eq!(next(vec![1, 38, 39], 2000), 2000, "a cluster of an earlier release");
        assert_eq!(next(vec![1, 2, 3, 110], 2000), 2000, "a server of an earlier release has joined");
        let after_loss = blocks_behind(0, 1) + 1;
        assert_eq!(next(vec![1, 2, 3], after_loss), after_loss, "store 4 may exist");
    }
}
