//! Finds out whether the standby follows: a key and a user are made at the primary, and must arrive at the standby.

use std::time::Duration;

use serde_json::json;

use super::advice::answer_in;
use super::probe::Sight;
use super::site::Site;
use super::survey::View;
use crate::etcd::calls::base64;

const KEY: &str = "marker";

/// New markers are made so often, also if the last ones have not arrived: a recovery may have lost those.
const PERIOD: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Markers {
    /// How many tries to make markers have begun.
    tries: u64,
    /// The number of the newest try that has succeeded. It is the value of the key, and the end of the user's name.
    planted: Option<u64>,
    next_due: Duration,
    /// Whether the newest markers have arrived.
    have_arrived: bool,
}

fn user(number: u64) -> String {
    format!("{KEY}-{number}")
}

impl Markers {
    /// Returns why the standby may not be following.
    pub async fn look(&mut self, primary: &Site, standby: &Site, view: &View) -> Option<&'static str> {
        // New markers come last, so that they have the time until the next look.
        let doubt = if self.have_arrived { None } else { self.search(standby, &view[standby.side]).await };
        self.have_arrived = doubt.is_none();
        if self.next_due <= primary.clock.now() && self.plant(primary, &view[primary.side]).await.is_none() {
            return Some("the primary takes no markers");
        }
        doubt
    }

    async fn search(&self, standby: &Site, sight: &Sight) -> Option<&'static str> {
        let Some(number) = self.planted else { return Some("there are no markers yet") };
        if sight.role.is_none() {
            return Some("the standby does not answer");
        }
        let said = standby.ctl(&["--etcd", "--json", "kv", "get", KEY]).await.unwrap_or_default();
        // A try that has failed may have written a higher number.
        if answer_in(&said)["value"].as_str().and_then(|value| value.parse().ok()) < Some(number) {
            return Some("the marker key does not reach the standby");
        }
        let policy = standby.ask("/raftyard/auth").await.unwrap_or_default()["policy"].take();
        policy["users"][user(number)].is_null().then_some("the marker user does not reach the standby")
    }

    async fn plant(&mut self, primary: &Site, sight: &Sight) -> Option<()> {
        let machine = &primary.machines[*sight.serving.first()?];
        self.tries += 1;
        let key = json!({ "key": base64(KEY), "value": base64(self.tries.to_string()) });
        primary.http.post(&machine.etcd_address, "/v3/kv/put", key.to_string()).await.ok()?;
        let user = json!({ "add-user": { "user": user(self.tries), "roles": [] } });
        primary.http.post(&machine.process.address, "/raftyard/auth", user.to_string()).await.ok()?;
        (self.planted, self.have_arrived) = (Some(self.tries), false);
        self.next_due = primary.clock.now() + PERIOD;
        Some(())
    }
}
