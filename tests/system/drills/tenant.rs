//! A second application, whose prefix at the etcd port has a quota. It fills that quota right before the first fault.
//!
//! The tenant knows only the error of its refused put, and has no other rights than to put and delete its own keys.
//! Nobody compacts the history in such a drill, because that takes root.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::json;

use super::judge::{Failure, Oracle};
use super::machine::State;
use super::plan::Plan;
use super::site::Site;
use super::words::Feature;
use crate::etcd::calls::{base64, with_prefix};
use crate::support::noise::noise;
use crate::support::wait::until;

const PREFIX: &str = "shop/";
const QUOTA: &str = "1MiB";
/// What root gives to a tenant who asks for more.
const LARGER_QUOTA: &str = "64MiB";
const VALUE_BYTES: usize = 32 << 10;
const FILL_PAUSE: Duration = Duration::from_millis(100);

/// Begins the refusal of a put.
const REFUSAL: &str = "quota exceeded: ";

#[derive(Default)]
struct Memory {
    has_keys: bool,
    has_followed_advice: bool,
    /// The error of the last put that has got a clear answer, if the quota has refused it.
    refusal: Option<String>,
}

/// Clones are the same tenant.
#[derive(Clone)]
pub struct Tenant {
    habit: Feature,
    memory: Arc<Mutex<Memory>>,
}

impl Tenant {
    pub fn of(plan: &Plan) -> Option<Self> {
        let habit = Feature::TENANTS.into_iter().find(|habit| plan.has(*habit))?;
        Some(Self { habit, memory: Arc::default() })
    }

    /// Whether the problems of quotas are the operator's. Otherwise the operator would hide an error's bad advice.
    pub fn needs_operator(&self) -> bool {
        self.habit == Feature::IdleTenant
    }

    pub fn has_keys(&self) -> bool {
        self.memory.lock().unwrap().has_keys
    }

    /// Gets a quota, and writes until a put is refused.
    pub async fn fill(&self, site: &Site) {
        site.insist(&["quota", "set", "--etcd", "--prefix", PREFIX, QUOTA]).await;
        self.memory.lock().unwrap().has_keys = true;
        let mut number = 0;
        until("the tenant has filled its quota", async || {
            number += 1;
            self.put(site, &format!("{PREFIX}{number}"), &noise(number, VALUE_BYTES)).await;
            site.clock.sleep(FILL_PAUSE).await;
            self.refusal().ok_or(format!("it has written {number} values"))
        })
        .await;
        site.clock.tell("the tenant has filled its quota");
    }

    /// Tries a put. Returns a flaw if the quota refuses it.
    pub async fn look(&self, site: &Site) -> Option<String> {
        self.put(site, &format!("{PREFIX}state"), b"open").await;
        self.refusal().map(|_| "the tenant's quota refuses its puts".to_owned())
    }

    /// Does what the error says, once. A step that the cluster does not take is tried again with the next call.
    pub async fn follow_advice(&self, site: &Site) -> Result<(), Failure> {
        let Some(error) = self.refusal().filter(|_| !self.memory.lock().unwrap().has_followed_advice) else {
            return Ok(());
        };
        let no_step = || Failure::new(Oracle::AdviceWorks, "the error of a full quota names no step", &error);
        let outcome = match self.habit {
            Feature::TidyTenant if error.contains("delete keys there") => self.delete(site, PREFIX).await,
            Feature::AskingTenant => {
                let (_, rest) = error.split_once("`raftyard ctl ").ok_or_else(no_step)?;
                let (command, _) = rest.split_once('`').ok_or_else(no_step)?;
                let command = command.replace("PREFIX", PREFIX).replace("SIZE", LARGER_QUOTA);
                site.ctl(&Vec::from_iter(command.split(' '))).await.map(drop)
            }
            Feature::IdleTenant => return Ok(()),
            _ => return Err(no_step()),
        };
        site.clock.tell(format_args!("TENANT follows \"{error}\": {outcome:?}"));
        self.memory.lock().unwrap().has_followed_advice = outcome.is_ok();
        Ok(())
    }

    /// A recovery or a failover may lose the larger quota, or the deletes. The tenant then follows the advice again.
    pub fn note_loss(&self) {
        self.memory.lock().unwrap().has_followed_advice = false;
    }

    /// Deletes the keys of the etcd port with a prefix.
    pub async fn delete(&self, site: &Site, prefix: &str) -> Result<(), String> {
        post(site, "/v3/kv/deleterange", with_prefix(prefix).to_string()).await?;
        self.memory.lock().unwrap().has_keys &= prefix != PREFIX;
        Ok(())
    }

    fn refusal(&self) -> Option<String> {
        self.memory.lock().unwrap().refusal.clone()
    }

    async fn put(&self, site: &Site, key: &str, value: &[u8]) {
        let outcome = post(site, "/v3/kv/put", json!({ "key": base64(key), "value": base64(value) }).to_string()).await;
        let refusal = &mut self.memory.lock().unwrap().refusal;
        match outcome {
            Ok(()) => *refusal = None,
            Err(error) if error.contains(REFUSAL) => *refusal = Some(error),
            // The probe judges the ports.
            Err(_) => {}
        }
    }
}

/// Tries the running servers in turn, until one takes the request or its quota refuses it.
async fn post(site: &Site, path: &str, body: String) -> Result<(), String> {
    let mut last_error = "no server runs".to_owned();
    for machine in site.in_use().filter(|machine| machine.state == State::Running) {
        match site.http.post(&machine.etcd_address, path, body.clone()).await {
            Ok(_) => return Ok(()),
            Err(error) if error.contains(REFUSAL) => return Err(error),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
