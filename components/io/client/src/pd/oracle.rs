//! The coordinator as the timestamp oracle (TSO) of transactions.

use std::time::Duration;

use bytes::Bytes;
use layer::Reply;
use txn::Oracle;
use types::{ClusterRole, RoleChange, SafePoints, Timestamp};

use crate::pd::client::PdClient;

impl Oracle for PdClient {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        let pd = self.clone();
        Box::pin(async move { Ok(Self::timestamps(&pd, count).await?) })
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        let pd = self.clone();
        Box::pin(async move { Ok(Self::safe_points(&pd).await?) })
    }

    fn birth(&self) -> Reply<Timestamp> {
        let pd = self.clone();
        Box::pin(async move { Ok(Self::birth(&pd).await?) })
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        let pd = self.clone();
        Box::pin(async move { Ok(pd.advance_safe_points(to).await?) })
    }

    fn advance_history(&self, to: Timestamp) -> Reply<()> {
        let pd = self.clone();
        Box::pin(async move { Ok(Self::advance_history(&pd, to).await?) })
    }

    fn change_role(&self, change: RoleChange) -> Reply<ClusterRole> {
        let pd = self.clone();
        Box::pin(async move { Ok(Self::change_role(&pd, change).await?) })
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        let pd = self.clone();
        Box::pin(async move { Ok(pd.set_barrier(&name, at, ttl).await?) })
    }

    fn renew_barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<Option<bool>> {
        let pd = self.clone();
        Box::pin(async move { Ok(Self::renew_barrier(&pd, &name, at, ttl).await?) })
    }
}
