//! Asking the coordinator and the stores.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use net::Security;
use overview::answers::{CoordinatorNow, Region, Store, Stores};
use overview::hosting::{Hosting, Mode};
use overview::poll::Settings;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;
use types::frozen_words::NO_PATH;
pub use types::frozen_words::NOT_HOSTED;
use types::range::{HexKey, ReadableKey};
use types::{RegionId, StoreId};

use super::error::{AskError, Whom};
use crate::http::{HttpError, Method, Receiver, request_for};
use crate::seeds::{self, Chosen, MixedSeeds};

/// Where the coordinator has its paths for people.
const PD_PREFIX: &str = "/pd/api/v1";

/// How often a region's leader is looked for before a command to it is given up.
const COMMAND_ATTEMPTS: usize = 10;

/// The pause between two attempts.
const COMMAND_PAUSE: Duration = Duration::from_millis(300);

/// Most regions that are asked for at a time.
const PAGE_REGIONS: usize = 1024;

/// Longest text of a refusal that is shown.
const MAX_MESSAGE_BYTES: usize = 2048;

/// A running cluster, over HTTP; cheap to clone.
#[derive(Clone, Debug)]
pub struct AdminClient {
    /// The coordinator's addresses; the first that answers is asked.
    pub(super) pd: Vec<String>,
    pub(super) timeout: Duration,
    pub(super) security: Security,
    /// From the first answer about the kind. All clones share it.
    pub(super) is_limited: Arc<OnceLock<bool>>,
    /// The cluster that the seeds have chosen, or that the first address has named. All clones share it.
    pub(super) first_cluster: Arc<OnceLock<u64>>,
}

impl AdminClient {
    /// The cluster of the coordinator at one of these addresses. Each request has this timeout.
    pub fn new(pd: Vec<String>, timeout: Duration) -> Self {
        Self { pd, timeout, security: Security::plain(), is_limited: Arc::default(), first_cluster: Arc::default() }
    }

    /// The same, with connections protected in this way.
    #[must_use]
    pub fn secured(self, security: Security) -> Self {
        Self { security, is_limited: Arc::default(), ..self }
    }

    /// The same, for the cluster that its addresses mean: see [`seeds`]. Without this the first address is trusted.
    ///
    /// # Errors
    /// When they belong to several clusters.
    pub async fn of_seeds(self) -> Result<Self, MixedSeeds> {
        let Chosen { cluster, addresses } = seeds::choose(&self.pd, &self.security).await?;
        Ok(Self { pd: addresses, first_cluster: Arc::new(cluster.map(OnceLock::from).unwrap_or_default()), ..self })
    }

    /// The coordinator's addresses, in the order in which they are asked.
    pub fn addresses(&self) -> &[String] {
        &self.pd
    }

    /// The same with another timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Asks the coordinator for one of its paths for people.
    ///
    /// # Errors
    /// When no address can be reached, or it refuses.
    pub async fn pd(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, AskError> {
        self.at_pd(method, &format!("{PD_PREFIX}{path}"), body).await
    }

    pub(super) async fn at_pd(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, AskError> {
        let mut failure = None;
        let mut of_store = None;
        let mut unanswered = Vec::new();
        let mut cluster = self.first_cluster.get().copied();
        for (place, address) in self.pd.iter().enumerate() {
            // A server of another cluster may have taken the address. It must not answer in the place of ours.
            if let Some(own) = cluster.filter(|_| place > 0) {
                match self.hosting_at(address).await {
                    Ok(view) if view.cluster_id.is_some_and(|other| other != own) => {
                        let cause = "a server of another cluster answers".to_owned();
                        unanswered.push(HttpError::Unreachable { address: address.clone(), cause, listens: false });
                        continue;
                    }
                    Err(error) if error.unanswered().is_some() => {
                        unanswered.extend(error.unanswered().cloned());
                        continue;
                    }
                    _ => {}
                }
            }
            let answer = self.ask(Receiver::default(), address, method, path, body.as_ref()).await;
            if let Some(failure) = answer.as_ref().err().and_then(AskError::unanswered) {
                unanswered.push(failure.clone());
                continue;
            }
            match answer {
                Err(AskError::Refused { who, status, message }) if message == NOT_HOSTED => {
                    of_store = Some(AskError::Refused { who, status, message });
                }
                // A store lacks some paths that a single coordinator at a later address has.
                Err(error @ AskError::Stranger { .. }) => failure = Some(error),
                // A command may have been carried out: another address must not get it, too.
                Err(error @ AskError::Refused { status: 503, .. }) if method == Method::Get => {
                    failure = failure.or(Some(error));
                    if cluster.is_none() && place + 1 < self.pd.len() {
                        cluster = self.hosting_at(address).await.ok().as_ref().and_then(hosted_cluster);
                    }
                }
                answer => return answer,
            }
        }
        // A process that answers says more than an address without an answer.
        Err(failure.or(AskError::of_addresses(unanswered)).or(of_store).unwrap_or(AskError::NoPd))
    }

    /// Asks a store's status port.
    ///
    /// # Errors
    /// When it cannot be reached, or refuses.
    pub async fn at_store(
        &self,
        store: &Store,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, AskError> {
        let address = &store.store.status_address;
        if address.is_empty() {
            return Err(AskError::NoStatusAddress(store.id()));
        }
        let receiver = Receiver { cluster: store.store.cluster_id, store: Some(store.store.id) };
        self.ask(receiver, address, method, path, body).await
    }

    /// A receiver without a store's id is the coordinator.
    pub(super) async fn ask(
        &self,
        receiver: Receiver,
        address: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, AskError> {
        let who = receiver.store.map_or(Whom::Pd, |store| Whom::Store(store.into()));
        let body = body.map(|body| Bytes::from(body.to_string()));
        let asked = request_for(receiver, address, method, path, body, self.timeout, &self.security).await;
        let answer = asked.map_err(|error: HttpError| AskError::http(who, error, method != Method::Get))?;
        let read = serde_json::from_slice(&answer.body);
        if (200..300).contains(&answer.status) {
            return read.map_err(|error| AskError::Answer { who, problem: error.to_string() });
        }
        let message = message(read.ok(), &answer.body);
        if answer.status == 404 && message == NO_PATH {
            return Err(AskError::Stranger { who, address: address.to_owned() });
        }
        if answer.status == 421 {
            let source = HttpError::Misdirected { address: address.to_owned(), cause: message };
            return Err(AskError::Unreachable { who, source });
        }
        Err(AskError::Refused { who, status: answer.status, message })
    }

    /// The stores that belong to the cluster.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn stores(&self) -> Result<Vec<Store>, AskError> {
        let Stores { mut stores, .. } = read(Whom::Pd, self.pd(Method::Get, "/stores", None).await?)?;
        self.add_cluster_id(&mut stores).await?;
        Ok(stores)
    }

    /// The stores that were removed from the cluster.
    pub(super) async fn removed_stores(&self) -> Result<Vec<Store>, AskError> {
        let Some(answer) = self.pd_if_known("/stores?state=2").await? else { return Ok(Vec::new()) };
        let Stores { stores, .. } = read(Whom::Pd, answer)?;
        Ok(stores)
    }

    /// pd-server and earlier releases list stores without the id of their cluster.
    pub(super) async fn add_cluster_id(&self, stores: &mut [Store]) -> Result<(), AskError> {
        if stores.iter().any(|store| store.store.cluster_id.is_none()) {
            let id = self.pd_if_known("/cluster").await?.and_then(|cluster| cluster["id"].as_u64());
            stores.iter_mut().for_each(|store| store.store.cluster_id = id);
        }
        Ok(())
    }

    /// The settings of placement that matter for health.
    pub(super) async fn settings(&self) -> Result<Settings, AskError> {
        Ok(settings(&self.pd(Method::Get, "/config", None).await?))
    }

    /// How the coordinator's process is.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn coordinator(&self) -> Result<CoordinatorNow, AskError> {
        match self.at_pd(Method::Get, "/status", None).await {
            // An earlier release does not tell that on this port.
            Err(AskError::Stranger { .. } | AskError::Refused { status: 404, .. }) => Ok(CoordinatorNow::default()),
            answer => read(Whom::Pd, answer?),
        }
    }

    /// A store.
    ///
    /// # Errors
    /// See [`pd`](Self::pd); there may be none with this id.
    pub async fn store(&self, store: StoreId) -> Result<Store, AskError> {
        let mut store = read(Whom::Pd, self.pd(Method::Get, &format!("/store/{store}"), None).await?)?;
        self.add_cluster_id(std::slice::from_mut(&mut store)).await?;
        Ok(store)
    }

    /// A region.
    ///
    /// # Errors
    /// See [`pd`](Self::pd); there may be none with this id.
    pub async fn region(&self, region: RegionId) -> Result<Region, AskError> {
        let answer: Option<Region> = read(Whom::Pd, self.region_json(region).await?)?;
        answer.ok_or(AskError::UnknownRegion(region))
    }

    /// A region as JSON, or null.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn region_json(&self, region: RegionId) -> Result<Value, AskError> {
        self.pd(Method::Get, &format!("/region/id/{region}"), None).await.map(known_region)
    }

    /// The region that holds a key as JSON, or null.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn region_at_json(&self, key: &[u8]) -> Result<Value, AskError> {
        if key.is_empty() {
            // An empty part of a path is none: the first region is the first of the list.
            return Ok(self.regions_json(key, 1).await?.pop().unwrap_or_default());
        }
        self.pd(Method::Get, &format!("/region/key/{}?format=hex", HexKey(key)), None).await.map(known_region)
    }

    /// The region that holds a key.
    ///
    /// # Errors
    /// See [`pd`](Self::pd); there may be none just now.
    pub async fn region_at(&self, key: &[u8]) -> Result<Region, AskError> {
        let answer: Option<Region> = read(Whom::Pd, self.region_at_json(key).await?)?;
        answer.ok_or_else(|| AskError::NoRegion(ReadableKey(key).to_string()))
    }

    /// The first `limit` regions by key, from the one that holds `from` on, as JSON.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn regions_json(&self, from: &[u8], limit: usize) -> Result<Vec<Value>, AskError> {
        self.regions_as(from, limit, Ok).await
    }

    /// The same as values.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn regions(&self, from: &[u8], limit: usize) -> Result<Vec<Region>, AskError> {
        self.regions_as(from, limit, |region| read(Whom::Pd, region)).await
    }

    /// The same in another form. Each page is converted at once, because JSON takes many times the memory.
    pub(super) async fn regions_as<T>(
        &self,
        from: &[u8],
        limit: usize,
        convert: impl Fn(Value) -> Result<T, AskError>,
    ) -> Result<Vec<T>, AskError> {
        let mut regions: Vec<T> = Vec::new();
        let mut from = HexKey(from).to_string();
        while regions.len() < limit {
            let rest = limit - regions.len();
            let mut page = self.regions_page(&from, rest.min(PAGE_REGIONS)).await?;
            let Some(page) = page["regions"].as_array_mut().filter(|page| !page.is_empty()) else { break };
            let end = page.last().and_then(|region| region["end_key"].as_str()).unwrap_or_default().to_owned();
            for region in page.drain(..) {
                regions.push(convert(region)?);
            }
            // Behind the last there is nothing; and a list that does not go on would never end.
            if end.is_empty() || end <= from {
                break;
            }
            from = end;
        }
        Ok(regions)
    }

    /// At most `limit` regions by key, from the one that holds `from` on, which is hex.
    async fn regions_page(&self, from: &str, limit: usize) -> Result<Value, AskError> {
        let query = format!("key={from}&limit={limit}&format=hex");
        match self.pd(Method::Get, &format!("/regions/key?{query}"), None).await {
            // An earlier release has this list under `/regions` alone, where TiKV's `pd-server` tells all regions at
            // once.
            Err(AskError::Stranger { .. }) => self.pd(Method::Get, &format!("/regions?{query}"), None).await,
            answer => answer,
        }
    }

    /// Asks the coordinator for an operator.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn add_operator(&self, operator: Value) -> Result<Value, AskError> {
        self.pd(Method::Post, "/operators", Some(operator)).await
    }

    /// Sends a command for a region to the store that leads it, and looks for its leader again when that is another by
    /// then.
    ///
    /// # Errors
    /// When it is not led, or its leader refuses.
    pub async fn command(&self, region: RegionId, command: &str, body: Option<Value>) -> Result<Value, AskError> {
        let path = format!("/regions/{region}/{command}");
        let mut attempt = 0;
        loop {
            attempt += 1;
            match self.command_once(region, &path, body.as_ref()).await {
                Err(error) if error.may_pass() && attempt < COMMAND_ATTEMPTS => sleep(COMMAND_PAUSE).await,
                answer => return answer,
            }
        }
    }

    async fn command_once(&self, region: RegionId, path: &str, body: Option<&Value>) -> Result<Value, AskError> {
        let leader = self.region(region).await?.leader_store().ok_or(AskError::NoLeader(region))?;
        self.at_store(&self.store(leader).await?, Method::Post, path, body).await
    }

    /// Cuts regions at keys, wherever those lie. Gives the regions that there are then around them, as JSON.
    ///
    /// # Errors
    /// When a key's region is not led, or its leader refuses. Regions may have been cut at other keys by then.
    pub async fn split(&self, keys: &[Bytes]) -> Result<Vec<Value>, AskError> {
        let mut rest: Vec<&Bytes> = keys.iter().collect();
        let mut made: Vec<Value> = Vec::new();
        let mut attempt: usize = 0;
        while let Some(key) = rest.first() {
            attempt += 1;
            match self.split_at(key, &rest).await {
                Ok((regions, region)) => {
                    let is_done = |key: &Bytes| holds(&region, key);
                    rest.retain(|key| !is_done(key));
                    made.extend(regions);
                    attempt = 0;
                }
                // What the coordinator knows of the region may be older than the region.
                Err(error) if attempt < COMMAND_ATTEMPTS && is_about_the_moment(&error) => sleep(COMMAND_PAUSE).await,
                Err(error) => return Err(error),
            }
        }
        Ok(made)
    }

    /// Cuts the region that holds `key` at all of the keys in it. Gives its parts, and the region before the cut.
    async fn split_at(&self, key: &Bytes, keys: &[&Bytes]) -> Result<(Vec<Value>, Region), AskError> {
        let region = self.region_at(key).await?;
        let leader = region.leader_store().ok_or(AskError::NoLeader(region.id()))?;
        let inside: Vec<String> =
            keys.iter().filter(|key| holds(&region, key)).map(|key| HexKey(key).to_string()).collect();
        let store = self.store(leader).await?;
        let path = format!("/regions/{}/split", region.id());
        let mut answer = self.at_store(&store, Method::Post, &path, Some(&json!({ "keys": inside }))).await?;
        let who = Whom::Store(leader);
        let parts = answer["regions"].as_array_mut().map(std::mem::take);
        let parts = parts.ok_or_else(|| AskError::Answer { who, problem: "it names no regions".to_owned() })?;
        Ok((parts, region))
    }
}

/// The cluster of a server, if its stores host the coordinator.
pub(super) fn hosted_cluster(view: &Hosting) -> Option<u64> {
    view.cluster_id.filter(|_| view.mode == Mode::Hosted)
}

fn settings(config: &Value) -> Settings {
    let schedule = &config["schedule"];
    // TiKV's `pd-server` writes switches as text.
    let halted_by = if schedule["halt-scheduling"] == true || schedule["halt-scheduling"] == "true" {
        Some("schedule.halt-scheduling")
    } else {
        (schedule["replica-schedule-limit"] == 0).then_some("schedule.replica-schedule-limit")
    };
    let replication = &config["replication"];
    let text = |name: &str| replication[name].as_str().unwrap_or_default();
    Settings {
        replicas: replication["max-replicas"].as_u64().map(|count| count as usize),
        halted_by,
        low_space_ratio: schedule["low-space-ratio"].as_f64(),
        location_labels: text("location-labels")
            .split(',')
            .filter(|label| !label.is_empty())
            .map(str::to_owned)
            .collect(),
        isolation_level: text("isolation-level").to_owned(),
    }
}

/// A region, or null. TiKV's `pd-server` tells one without an id where there is none.
fn known_region(answer: Value) -> Value {
    if answer["id"] == 0 { Value::Null } else { answer }
}

fn is_about_the_moment(error: &AskError) -> bool {
    error.may_pass() || matches!(error, AskError::Refused { status: 400, .. })
}

fn holds(region: &Region, key: &[u8]) -> bool {
    types::KeyRange::new(region.start_key.0.clone(), region.end_key.0.clone()).contains(key)
}

/// Decodes an answer.
///
/// # Errors
/// When the answer has another form.
pub fn read<T: DeserializeOwned>(who: Whom, answer: Value) -> Result<T, AskError> {
    serde_json::from_value(answer).map_err(|error| AskError::Answer { who, problem: error.to_string() })
}

/// The reason of a refusal: the coordinator says it as a text, a store as `{"error": …}`. A refused
/// change of the policy stays JSON.
fn message(answer: Option<Value>, body: &[u8]) -> String {
    let said = match &answer {
        Some(Value::String(text)) => Some(text.clone()),
        Some(other) => other["error"].as_str().map(str::to_owned).or(other.get("refused").map(Value::to_string)),
        None => None,
    };
    said.unwrap_or_else(|| String::from_utf8_lossy(&body[..body.len().min(MAX_MESSAGE_BYTES)]).trim().to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[test]
    fn refusals_are_told_in_the_words_of_who_refuses() {
        let poll = |body: &str| message(serde_json::from_str(body).ok(), body.as_bytes());
        assert_eq!(poll(r#""no store 9""#), "no store 9");
        assert_eq!(poll(r#"{"error": "not the leader", "leader": {}}"#), "not the leader");
        assert_eq!(poll("<html> "), "<html>");
        assert_eq!(poll(r#"{"other": 1}"#), r#"{"other": 1}"#);
        assert_eq!(poll(&"x".repeat(10_000)).len(), MAX_MESSAGE_BYTES);
    }

    /// Answers questions over HTTP by their paths, one after the other.
    async fn serve(listener: TcpListener, answer: impl Fn(&str) -> (u16, Value)) {
        while let Ok((mut socket, _)) = listener.accept().await {
            let mut question = Vec::new();
            while !question.ends_with(b"\r\n\r\n") {
                question.push(socket.read_u8().await.unwrap());
            }
            let question = String::from_utf8(question).unwrap();
            let (status, body) = answer(question.split(' ').nth(1).unwrap());
            let body = body.to_string();
            let head = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
            socket.write_all((head + &body).as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn regions_are_listed_by_every_placement_driver() {
        // TiKV's gives all regions for the other path, in no order.
        let tikv: fn(&str) -> (u16, Value) = |path| match path {
            "/pd/api/v1/regions/key?key=61&limit=2&format=hex" => {
                (200, json!({ "regions": [{ "id": 7, "end_key": "62" }] }))
            }
            "/pd/api/v1/regions/key?key=62&limit=1&format=hex" => {
                (200, json!({ "regions": [{ "id": 8, "end_key": "" }] }))
            }
            _ => (500, json!(path)),
        };
        let older: fn(&str) -> (u16, Value) = |path| match path {
            "/pd/api/v1/regions?key=61&limit=2&format=hex" => {
                (200, json!({ "regions": [{ "id": 7, "end_key": "62" }, { "id": 8, "end_key": "" }] }))
            }
            _ => (404, json!(NO_PATH)),
        };
        for answer in [tikv, older] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let cluster = AdminClient::new(vec![listener.local_addr().unwrap().to_string()], Duration::from_secs(30));
            let server = tokio::spawn(serve(listener, answer));
            let regions = cluster.regions_json(b"a", 2).await.unwrap();
            assert_eq!(regions.iter().map(|region| region["id"].as_u64()).collect::<Vec<_>>(), [Some(7), Some(8)]);
            server.abort();
        }
    }

    #[tokio::test]
    async fn another_cluster_does_not_answer_for_one_without_a_quorum() {
        let server = async |cluster_id: u64, serves: bool| {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let view = json!({ "mode": "hosted", "cluster_id": cluster_id, "serving": serves.then(|| json!({})) });
            tokio::spawn(serve(listener, move |path| match path {
                "/raftyard/coordinator" => (200, view.clone()),
                _ if serves => (200, json!(cluster_id)),
                _ => (503, json!("not leader")),
            }));
            address
        };
        let [leaderless, foreign, ours] = [server(7, false).await, server(8, true).await, server(7, true).await];
        let client = |addresses: &[&String]| {
            AdminClient::new(addresses.iter().copied().cloned().collect(), Duration::from_secs(30))
        };
        let cluster = client(&[&leaderless, &foreign]);
        // Before and after the client has noted the cluster of its first address.
        for _ in 0..2 {
            let answer = cluster.pd(Method::Get, "/stores", None).await;
            assert!(matches!(answer, Err(AskError::Refused { status: 503, .. })), "{answer:?}");
            assert_eq!(cluster.hosting().await.unwrap().cluster_id, Some(7));
        }
        assert_eq!(client(&[&leaderless, &foreign, &ours]).pd(Method::Get, "/stores", None).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_store_that_has_moved_since_the_last_poll_is_asked_at_its_new_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let watch = crate::admin::Watch::new(&AdminClient::new(vec![address.clone()], Duration::ZERO), Vec::new);
        tokio::spawn(serve(listener, move |path| match path {
            "/pd/api/v1/stores" => (200, json!({ "stores": [{ "store": { "id": 1, "status_address": address } }] })),
            _ => released(path),
        }));
        let old = json!({ "store": { "id": 1, "status_address": testkit::ports::free_address() } });
        let poll = watch.poller.poll(&mut vec![serde_json::from_value(old).unwrap()]).await;
        assert!(poll.probes.answers.contains_key(&StoreId(1)) && poll.probes.unanswered.is_empty());
    }

    /// A cluster of one store and one region, whose processes answer as this function says.
    async fn kinds(answer: fn(&str) -> (u16, Value)) -> Vec<&'static str> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let own = address.clone();
        let server = tokio::spawn(serve(listener, move |path| match path {
            "/pd/api/v1/stores" => (200, json!({ "stores": [{ "store": { "id": 1, "status_address": address } }] })),
            _ => answer(path),
        }));
        let watch = crate::admin::Watch::new(&AdminClient::new(vec![own], Duration::ZERO), Vec::new);
        let overview = overview::Overview::new(&watch.poller.poll(&mut Vec::new()).await, 0);
        server.abort();
        overview.problems.iter().map(|problem| problem.kind.name()).collect()
    }

    fn released(path: &str) -> (u16, Value) {
        match path.split('?').next().unwrap() {
            "/pd/api/v1/regions/key" => (200, json!({ "regions": [{ "id": 7, "peers": [{ "store_id": 1 }] }] })),
            "/pd/api/v1/operators" => (200, json!([])),
            "/pd/api/v1/config" => (200, json!({ "replication": { "max-replicas": 1 } })),
            "/status" if path.ends_with("vitals") => (200, json!({ "store_id": 1, "state": "serving" })),
            _ => (404, json!(NO_PATH)),
        }
    }

    #[tokio::test]
    async fn an_earlier_release_is_well_and_a_question_without_an_answer_is_not() {
        assert_eq!(kinds(released).await, [""; 0]);
        let no_operators = |path: &str| if path.contains("operators") { (500, json!("no")) } else { released(path) };
        assert_eq!(kinds(no_operators).await, ["not-checked"]);
        let no_removed = |path: &str| if path.contains("state=2") { (500, json!("no")) } else { released(path) };
        assert_eq!(kinds(no_removed).await, ["not-checked"]);
        let no_sense = |path: &str| if path.contains("vitals") { (200, json!({ "state": 1 })) } else { released(path) };
        assert_eq!(kinds(no_sense).await, ["status-silent"]);
        let other = |path: &str| if path.contains("vitals") { (200, json!({ "store_id": 2 })) } else { released(path) };
        assert_eq!(kinds(other).await, ["status-silent"]);
        let of_another_cluster = |path: &str| match path {
            "/pd/api/v1/cluster" => (200, json!({ "id": 7 })),
            "/status?vitals" => (200, json!({ "cluster_id": 8, "store_id": 1, "state": "serving" })),
            _ => released(path),
        };
        assert_eq!(kinds(of_another_cluster).await, ["status-silent"]);
    }

    #[tokio::test]
    async fn other_coordinators_serve_no_schedulers() {
        for (refusal, is_served) in [(NO_PATH, false), ("404 page not found", false), ("there is no store 4", true)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let cluster = AdminClient::new(vec![listener.local_addr().unwrap().to_string()], Duration::from_secs(30));
            let server = tokio::spawn(serve(listener, move |_| (404, json!(refusal))));
            let error = cluster.evict(StoreId(4)).await.unwrap_err();
            assert_eq!(matches!(error, AskError::NotServed), !is_served, "{error}");
            server.abort();
        }
        let broken = |path: &str| if path.contains("balance") { (500, json!("no")) } else { released(path) };
        assert_eq!(kinds(broken).await, ["not-checked"]);
    }

    #[tokio::test]
    async fn the_stores_name_the_kind_where_the_coordinator_does_not() {
        let store = |kind: Value| json!({ "store_id": 1, "kind": kind });
        for (of_coordinator, of_store, expected) in [
            (json!({ "id": 7, "kind": "open" }), store("txn".into()), "open"),
            (json!({ "id": 7 }), store("txn".into()), "txn"),
            (json!({ "id": 7 }), store(Value::Null), "raw"),
        ] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let cluster = AdminClient::new(vec![address.clone()], Duration::from_secs(30));
            let stores =
                json!({ "stores": [{ "store": { "id": 2 } }, { "store": { "id": 1, "status_address": address } }] });
            let server = tokio::spawn(serve(listener, move |path| match path {
                "/pd/api/v1/cluster" => (200, of_coordinator.clone()),
                "/pd/api/v1/stores" => (200, stores.clone()),
                _ => (200, of_store.clone()),
            }));
            assert_eq!(cluster.kind().await.unwrap().name(), expected);
            server.abort();
        }
    }

    #[tokio::test]
    async fn a_refused_caller_sees_no_outage() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let cluster = AdminClient::new(vec![listener.local_addr().unwrap().to_string()], Duration::from_secs(30));
        let server = tokio::spawn(serve(listener, |_| (403, json!("permission denied: no role"))));
        let overview = crate::admin::Watch::new(&cluster, Vec::new).overview().await;
        let texts = Vec::from_iter(overview.problems.iter().map(|problem| problem.finding.as_str()));
        assert_eq!(
            texts,
            ["The caller may not examine the cluster: permission denied: no role. It needs the role raftyard:monitor."]
        );
        server.abort();
    }

    #[test]
    fn settings_that_stop_repairs_are_noticed() {
        let halted_by = |schedule: Value| settings(&json!({ "schedule": schedule })).halted_by;
        assert_eq!(halted_by(json!({ "halt-scheduling": false, "replica-schedule-limit": 64 })), None);
        assert_eq!(halted_by(json!({ "halt-scheduling": true })), Some("schedule.halt-scheduling"));
        assert_eq!(halted_by(json!({ "replica-schedule-limit": 0 })), Some("schedule.replica-schedule-limit"));
    }

    #[test]
    fn a_region_without_an_id_is_none() {
        assert_eq!(known_region(json!({ "id": 0, "start_key": "" })), Value::Null);
        let region = json!({ "id": 7, "start_key": "" });
        assert_eq!(known_region(region.clone()), region);
    }

    #[test]
    fn an_answer_of_another_kind_is_said_to_be_one() {
        let error = read::<Stores>(Whom::Pd, json!([1])).map(drop);
        assert!(matches!(error, Err(AskError::Answer { .. })), "{error:?}");
    }
}
