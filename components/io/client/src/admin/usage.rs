//! What takes the space of a cluster.

use overview::usage::Usage;
use types::range::HexKey;

use super::cluster::AdminClient;
use super::error::AskError;
use super::gathered::Gathered;
use crate::http::Method;

impl AdminClient {
    /// The space below a prefix at all stores, and the stores' answers. Each store has `timeout` for its walk.
    ///
    /// # Errors
    /// When the coordinator does not list the stores.
    pub async fn usage(
        &self,
        prefix: &[u8],
        is_exact: bool,
        timeout: std::time::Duration,
    ) -> Result<(Usage, Gathered), AskError> {
        // A store that hangs must not take the long timeout of a walk.
        let mut stores = self.stores().await?;
        let silent = Gathered::ask(self, stores.clone(), Method::Get, "/livez").await.failed;
        stores.retain(|store| silent.iter().all(|(id, _)| *id != store.id()));
        let path = format!("/du?prefix={}&exact={is_exact}", HexKey(prefix));
        let mut gathered = Gathered::ask(&self.with_timeout(timeout), stores, Method::Get, &path).await;
        gathered.failed.extend(silent);
        let mut answers = Vec::new();
        let missing = gathered.take_each(|_, answer: Usage| answers.push(answer));
        Ok((Usage { missing, ..Usage::sum(answers) }, gathered))
    }
}
