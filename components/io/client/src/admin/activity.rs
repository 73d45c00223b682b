//! The slow requests and the load of all stores, for `raftyard ctl` and the status page.

use overview::activity::{Missing, Slow, Top};
use serde::de::DeserializeOwned;

use super::cluster::read;
use super::error::{AskError, Whom};
use super::gathered::Gathered;

impl Gathered {
    /// Takes the answers to `/slow`, and gives the newest `limit` requests.
    pub fn slow(&mut self, limit: usize) -> Slow {
        let mut slow = Slow::default();
        let missing = self.take_each(|store, answer| {
            slow.add(store, answer);
            slow.requests.truncate(limit);
        });
        Slow { missing, ..slow }
    }

    /// Takes the answers to `/top`, and gives their sum with `limit` rows in each list.
    pub fn top(&mut self, limit: usize) -> Top {
        let mut top = Top::default();
        let missing = self.take_each(|_, answer| top.add(answer));
        top.group(limit);
        Top { missing, ..top }
    }

    /// Hands each valid answer to `take`, and names all other stores.
    pub(super) fn take_each<T: DeserializeOwned>(&mut self, mut take: impl FnMut(u64, T)) -> Vec<Missing> {
        self.answers.retain_mut(|(store, answer)| {
            let taken = read(Whom::Store(*store), answer.take()).map(|answer| take(store.0, answer));
            taken.map_err(|error| self.failed.push((*store, error))).is_ok()
        });
        let cause = |error: &AskError| match error {
            AskError::Stranger { .. } => "its release keeps no such figures: upgrade it".to_owned(),
            error => error.cause(),
        };
        self.failed.iter().map(|(store, error)| Missing { store_id: store.0, cause: cause(error) }).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use types::StoreId;

    use super::*;

    #[test]
    fn the_newest_requests_stay_and_each_store_without_an_answer_is_named() {
        let at = |unix_ms: u64| json!({ "requests": [{ "unix_ms": unix_ms }] });
        let old = AskError::Stranger { who: Whom::Store(StoreId(3)), address: String::new() };
        let answers = vec![(StoreId(1), at(5)), (StoreId(2), at(6)), (StoreId(4), json!(7))];
        let slow = Gathered { answers, failed: vec![(StoreId(3), old)] }.slow(1);
        assert_eq!(Vec::from_iter(slow.requests.iter().map(|slow| slow.store_id)), [Some(2)]);
        assert_eq!(Vec::from_iter(slow.missing.iter().map(|missing| missing.store_id)), [3, 4]);
        assert!(slow.missing[0].cause.contains("upgrade"));
    }
}
