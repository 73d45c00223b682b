//! Refuses requests that are meant for another store. Addresses change their owners, and each cluster has a store 1.

use axum::http::{HeaderMap, StatusCode};
use client::http::{CLUSTER_ID_HEADER, STORE_ID_HEADER};
use types::{ClusterId, StoreId};

use crate::http::error::{HttpError, refuse};

/// Whose status port this is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity {
    pub(super) cluster: ClusterId,
    /// `None` for a separate coordinator.
    pub(super) store: Option<StoreId>,
}

impl Identity {
    /// Compares the ids that a request names. It may name none.
    pub(super) fn check(self, headers: &HeaderMap) -> Result<(), HttpError> {
        let cluster = named(headers, CLUSTER_ID_HEADER)?.map(ClusterId);
        let store = named(headers, STORE_ID_HEADER)?.map(StoreId);
        let owner = match self.store {
            _ if cluster.is_some_and(|named| named != self.cluster) => {
                format!("a server of another cluster ({})", self.cluster)
            }
            own if store.is_none() || store == own => return Ok(()),
            Some(own) => format!("store {own}"),
            None => "the coordinator".to_owned(),
        };
        Err(refuse(StatusCode::MISDIRECTED_REQUEST, format!("{owner} answers at its address")))
    }
}

fn named(headers: &HeaderMap, name: &str) -> Result<Option<u64>, HttpError> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    let id = value.to_str().ok().and_then(|id| id.parse().ok());
    id.map(Some).ok_or_else(|| refuse(StatusCode::BAD_REQUEST, format!("the header {name} has no id: give a number")))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn status(own: Option<u64>, cluster: Option<&str>, store: Option<&str>) -> u16 {
        let headers = [(CLUSTER_ID_HEADER, cluster), (STORE_ID_HEADER, store)].into_iter();
        let headers = headers.filter_map(|(name, id)| Some((name.parse().unwrap(), id?.parse().unwrap()))).collect();
        let identity = Identity { cluster: ClusterId(7), store: own.map(StoreId) };
        identity.check(&headers).map_or_else(|refusal| refusal.status.as_u16(), |()| 200)
    }

    #[test]
    fn each_id_that_is_named_must_be_right() {
        for (cluster, store, expected) in [
            (None, None, 200),
            (Some("7"), None, 200),
            (None, Some("1"), 200),
            (Some("7"), Some("1"), 200),
            (Some("8"), Some("1"), 421),
            (Some("7"), Some("2"), 421),
            (Some("7"), Some("one"), 400),
        ] {
            assert_eq!(status(Some(1), cluster, store), expected, "{cluster:?} {store:?}");
        }
        assert_eq!([status(None, Some("7"), None), status(None, Some("7"), Some("1"))], [200, 421]);
    }
}
