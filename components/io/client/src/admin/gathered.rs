//! One question to many stores.

use overview::answers::Store;
use serde_json::Value;
use tokio::task::JoinSet;
use types::StoreId;

use super::cluster::AdminClient;
use super::error::AskError;
use crate::http::Method;

/// Most stores that are asked for something at a time. Silent ones take seconds each, and the status page waits for
/// all.
const ASKED_AT_ONCE: usize = 256;

/// Most stores that carry out a command at a time, which may be hard work.
const COMMANDED_AT_ONCE: usize = 32;

/// Answers of many stores, in the order of their ids, and those that gave none.
pub struct Gathered {
    /// Those that answered.
    pub answers: Vec<(StoreId, Value)>,
    /// Those that did not, and why.
    pub failed: Vec<(StoreId, AskError)>,
}

impl Gathered {
    /// Asks each of the stores the same, side by side.
    pub async fn ask(cluster: &AdminClient, stores: Vec<Store>, method: Method, path: &str) -> Self {
        let mut gathered = Self { answers: Vec::new(), failed: Vec::new() };
        let at_once = if method == Method::Get { ASKED_AT_ONCE } else { COMMANDED_AT_ONCE };
        let mut waiting = stores.into_iter();
        let mut asked = JoinSet::new();
        loop {
            while asked.len() < at_once
                && let Some(store) = waiting.next()
            {
                let cluster = cluster.clone();
                let path = path.to_owned();
                asked.spawn(async move { (store.id(), cluster.at_store(&store, method, &path, None).await) });
            }
            let Some(answer) = asked.join_next().await else { break };
            match answer.expect("a question does not panic and is not cancelled") {
                (store, Ok(answer)) => gathered.answers.push((store, answer)),
                (store, Err(error)) => gathered.failed.push((store, error)),
            }
        }
        gathered.answers.sort_by_key(|(store, _)| *store);
        gathered.failed.sort_by_key(|(store, _)| *store);
        gathered
    }

    /// Whether no store was asked.
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty() && self.failed.is_empty()
    }

    /// Everything that lists of the stores hold, each with its store.
    pub fn joined(&self, list: impl Fn(&Value) -> &Value) -> Value {
        let of_store = |(store, answer): &(StoreId, Value)| {
            let items = list(answer).as_array().cloned().unwrap_or_default();
            items.into_iter().map(|item| signed(*store, item)).collect::<Vec<_>>()
        };
        Value::Array(self.answers.iter().flat_map(of_store).collect())
    }

    /// Checks that all stores have answered.
    ///
    /// # Errors
    /// The first of those that have not.
    pub fn check(mut self) -> Result<(), AskError> {
        if self.failed.is_empty() {
            return Ok(());
        }
        let missing = self.failed.len();
        let all = self.answers.len() + self.failed.len();
        let (_, first) = self.failed.swap_remove(0);
        Err(AskError::Partly { missing, all, first: Box::new(first) })
    }
}

/// Puts a store's id into its answer.
pub fn signed(store: StoreId, mut answer: Value) -> Value {
    if let Some(fields) = answer.as_object_mut() {
        fields.insert("store_id".to_owned(), store.0.into());
    }
    answer
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    #[test]
    fn answers_are_signed() {
        assert_eq!(signed(StoreId(2), json!({"a": 1})), json!({"a": 1, "store_id": 2}));
    }

    #[test]
    fn who_does_not_answer_is_said_behind_what_the_others_say() {
        let failed = (StoreId(2), AskError::NoStatusAddress(StoreId(2)));
        let gathered = Gathered { answers: vec![(StoreId(1), json!([{"a": 1}]))], failed: vec![failed] };
        assert_eq!(gathered.joined(|answer| answer), json!([{"a": 1, "store_id": 1}]));
        let error = gathered.check().unwrap_err().to_string();
        assert!(error.starts_with("1 of 2 stores did not answer") && error.contains("store 2"), "{error}");
    }
}
