//! The users and roles of a cluster (J5). Only root may see and change them.

use std::time::Duration;

use rights::{Change, ChangeError, Policy, QuotaUsage};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cluster::{AdminClient, read};
use super::error::{AskError, Whom};
use crate::http::Method;

/// The path at the main port.
pub const AUTH_PATH: &str = "/raftyard/auth";

/// The shortest wait for an answer. The leader itself waits for silent stores, before a change and after it (J6).
const MIN_TIMEOUT: Duration = Duration::from_secs(15);

/// The policy of a cluster, and how far it has spread.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct AuthState {
    /// Without secrets.
    pub policy: Policy,
    /// The stores that have not confirmed it. They may still enforce an earlier one.
    pub late_stores: Vec<u64>,
    /// Its quotas, with their last measurements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<QuotaUsage>,
}

impl AdminClient {
    /// The present policy.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn auth(&self) -> Result<AuthState, AskError> {
        read(Whom::Pd, self.at_auth(Method::Get, AUTH_PATH, None).await?)
    }

    /// The policy with the hashes of its passwords, for a backup (J23). A leader of release 0.4 gives empty hashes.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn auth_with_hashes(&self) -> Result<AuthState, AskError> {
        read(Whom::Pd, self.at_auth(Method::Get, &format!("{AUTH_PATH}?hashes=true"), None).await?)
    }

    /// Whether rights are on. Only a caller who is not root gets an answer.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn are_rights_on(&self) -> Result<Option<bool>, AskError> {
        Ok(self.pd_if_known("/cluster").await?.and_then(|cluster| cluster["are_rights_on"].as_bool()))
    }

    /// Changes the policy, and waits a few seconds for all stores. With the inner error, nothing has changed.
    ///
    /// # Errors
    /// See [`pd`](Self::pd). The change may have happened then, so do not repeat it unseen.
    pub async fn change_auth(&self, change: &Change) -> Result<Result<AuthState, ChangeError>, AskError> {
        self.change_auth_at(None, change).await
    }

    /// The same, but only if the policy still has a revision.
    ///
    /// # Errors
    /// The same. After the status 412 the policy has another revision, and nothing has changed.
    pub async fn change_auth_at(
        &self,
        revision: Option<u64>,
        change: &Change,
    ) -> Result<Result<AuthState, ChangeError>, AskError> {
        let path = revision.map_or(AUTH_PATH.to_owned(), |revision| format!("{AUTH_PATH}?revision={revision}"));
        match self.at_auth(Method::Post, &path, Some(json!(change))).await {
            Ok(answer) => read(Whom::Pd, answer).map(Ok),
            Err(AskError::Refused { status: 409 | 501, message, .. }) => {
                let error = serde_json::from_str::<ChangeError>(&message);
                Ok(Err(error.unwrap_or(ChangeError::Invalid(message))))
            }
            Err(error) => Err(error),
        }
    }

    async fn at_auth(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, AskError> {
        match self.with_timeout(self.timeout.max(MIN_TIMEOUT)).at_pd(method, path, body).await {
            Err(AskError::Stranger { .. } | AskError::Refused { status: 404, .. }) => {
                let sentence = "users, roles and quotas need a coordinator inside the stores, and this release at all of them: \
                                see `raftyard ctl coordinator move-in` and `raftyard ctl upgrade`";
                Err(AskError::Refused { who: Whom::Pd, status: 501, message: sentence.to_owned() })
            }
            answer => answer,
        }
    }
}
