//! The coordinator's schedulers, evictions and rules.

use std::time::Duration;

use overview::balance::{Balance, Rule};
use serde_json::{Value, json};
use types::StoreId;

use super::cluster::{AdminClient, read};
use super::error::{AskError, Whom};
use crate::http::Method;

/// The answer of TiKV's `pd-server` for an unknown path.
const PD_SERVER_NO_PATH: &str = "404 page not found";

impl AdminClient {
    /// What the schedulers do, the stores' scores, and the rules.
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn balance(&self) -> Result<Balance, AskError> {
        read(Whom::Pd, self.balance_json().await?)
    }

    /// The same as JSON.
    ///
    /// # Errors
    /// [`AskError::NotServed`] from a coordinator without schedulers; see also [`pd`](Self::pd).
    pub async fn balance_json(&self) -> Result<Value, AskError> {
        self.at_balance(Method::Get, "", None).await
    }

    /// The same for health, which does without it under a coordinator that has no schedulers.
    pub(super) async fn balance_if_served(&self) -> Result<Balance, AskError> {
        match self.balance().await {
            Err(AskError::NotServed) => Ok(Balance::default()),
            answer => answer,
        }
    }

    /// Pauses a scheduler, or "all": for whole seconds, rounded up, or until [`resume`](Self::resume).
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn pause(&self, scheduler: &str, duration: Option<Duration>) -> Result<Value, AskError> {
        let seconds =
            duration.map(|duration| duration.as_secs().saturating_add(u64::from(duration.subsec_nanos() > 0)));
        self.at_balance(Method::Post, &format!("/pauses/{}", segment(scheduler)), Some(json!({ "seconds": seconds })))
            .await
    }

    /// Ends the pause of a scheduler, or of "all".
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn resume(&self, scheduler: &str) -> Result<Value, AskError> {
        self.at_balance(Method::Delete, &format!("/pauses/{}", segment(scheduler)), None).await
    }

    /// Lets a store lead no region. The answer comes before its leaders have left.
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn evict(&self, store: StoreId) -> Result<Value, AskError> {
        self.at_balance(Method::Post, &format!("/evictions/{store}"), None).await
    }

    /// Lets an evicted store lead again.
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn unevict(&self, store: StoreId) -> Result<Value, AskError> {
        self.at_balance(Method::Delete, &format!("/evictions/{store}"), None).await
    }

    /// All rules, by key.
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn rules(&self) -> Result<Vec<Rule>, AskError> {
        read(Whom::Pd, self.at_balance(Method::Get, "/rules", None).await?)
    }

    /// Adds rules, or replaces those with the same ids: all of them or none.
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn set_rules(&self, rules: &[Rule]) -> Result<Value, AskError> {
        self.at_balance(Method::Post, "/rules", Some(json!(rules))).await
    }

    /// Removes a rule.
    ///
    /// # Errors
    /// See [`balance_json`](Self::balance_json).
    pub async fn remove_rule(&self, id: &str) -> Result<Value, AskError> {
        self.at_balance(Method::Delete, &format!("/rules/{}", segment(id)), None).await
    }

    async fn at_balance(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, AskError> {
        self.pd(method, &format!("/balance{path}"), body).await.map_err(|error| match error {
            AskError::Stranger { .. } => AskError::NotServed,
            AskError::Refused { status: 404, message, .. } if message == PD_SERVER_NO_PATH => AskError::NotServed,
            error => error,
        })
    }
}

/// A text as one part of a path.
fn segment(text: &str) -> String {
    let encoded =
        |byte: u8| if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(encoded).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_part_of_a_path() {
        assert_eq!(segment("a/../b?c ü"), "a%2F%2E%2E%2Fb%3Fc%20%C3%BC");
    }
}
