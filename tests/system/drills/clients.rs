//! The application of a drill: what it writes at the etcd ports, and what it must find there afterwards.
//!
//! Each of four regions has *documents*, which never change, and *receipts*, which the application adds all the time.
//! The keys below `junk/` belong to another application, and are not wanted.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use types::Timestamp;

use super::clock::Clock;
use super::equipment::Equipment;
use super::http::Http;
use super::plan::Plan;
use super::site::Site;
use super::tenant::Tenant;
use super::words::Feature;
use crate::etcd::calls::{base64, revision, with_prefix};
use crate::support::noise::noise;
use crate::support::wait::until;

/// Each of these prefixes has a region of its own.
pub const PREFIXES: [&str; 4] = ["a/", "b/", "c/", "d/"];

/// With so many documents, a region has tables of its own.
const DOCUMENTS: u64 = 128;
const DOCUMENT_BYTES: usize = 16_000;
/// A young cluster has so many.
const FEW_DOCUMENTS: u64 = 4;
const DOCUMENTS_PER_TXN: usize = 32;

const RECEIPT_PAUSE: Duration = Duration::from_secs(2);
/// The application compacts the history so often, as Kubernetes does.
const COMPACTION_PAUSE: Duration = Duration::from_secs(30);

/// Long keys make large deletes.
const JUNK_KEY_BYTES: usize = 768;
const JUNK_VALUE_BYTES: usize = 6000;
const JUNK_PER_TXN: u64 = 120;
/// The flood of junk ends after so many refusals in a row.
const JUNK_REFUSALS: u32 = 10;
const JUNK_PAUSE: Duration = Duration::from_secs(2);
/// Each key of the junk begins with so many binary digits, so that a prefix can be divided into two halves.
const JUNK_DIGITS: usize = 12;
/// The operator begins with the 16 prefixes of so many digits. Each has about a thousand keys.
const FIRST_PART_DIGITS: usize = 4;

/// An acknowledged put.
#[derive(Clone)]
struct Receipt {
    key: String,
    revision: i64,
    /// The time of the answer.
    at: Duration,
}

#[derive(Default)]
struct Ledger {
    /// The etcd ports of the primary's first servers. The application knows no others.
    ports: Vec<String>,
    receipts_begun: u64,
    receipts: Vec<Receipt>,
    /// An accepted recovery may have lost what was acknowledged between these times.
    forgiven: Option<(Duration, Duration)>,
    /// The prefixes under which junk may exist.
    junk: BTreeSet<String>,
    has_flooded: bool,
}

#[derive(Clone)]
pub struct Clients {
    http: Http,
    clock: Clock,
    /// With rights on: a client that may use no key.
    stranger: Option<Http>,
    documents: u64,
    ledger: Arc<Mutex<Ledger>>,
    pub tenant: Option<Tenant>,
}

fn document(region: usize, number: u64) -> (String, Vec<u8>) {
    (format!("{}document/{number:03}", PREFIXES[region]), noise(number * 4 + region as u64, DOCUMENT_BYTES))
}

fn txn(pairs: impl Iterator<Item = (String, Vec<u8>)>) -> String {
    // Tests are not optimised, and `json!` would check each of these bytes for escapes.
    let put = |(key, value)| format!(r#"{{"requestPut":{{"key":"{}","value":"{}"}}}}"#, base64(key), base64(value));
    format!(r#"{{"success":[{}]}}"#, Vec::from_iter(pairs.map(put)).join(","))
}

fn pairs(answer: &Value) -> &[Value] {
    answer["kvs"].as_array().map_or(&[], Vec::as_slice)
}

/// A revision has the milliseconds since 2020, and 12 bits of the timestamp's logical part (E2).
fn revision_at(timestamp: Timestamp) -> i64 {
    const START_MS: u64 = 1_577_836_800_000;
    ((timestamp.physical_ms() - START_MS) << 12 | u64::from(timestamp.logical().min(0xfff))) as i64
}

fn all_junk() -> BTreeSet<String> {
    (0..1 << FIRST_PART_DIGITS).map(|part| format!("junk/{part:0FIRST_PART_DIGITS$b}")).collect()
}

impl Clients {
    pub fn new(equipment: &Equipment, plan: &Plan) -> Self {
        Self {
            http: equipment.http(),
            clock: equipment.clock,
            stranger: plan.has(Feature::Rights).then(|| equipment.stranger()),
            documents: if plan.has(Feature::Young) { FEW_DOCUMENTS } else { DOCUMENTS },
            ledger: Arc::default(),
            tenant: Tenant::of(plan),
        }
    }

    /// The application uses this site from now on.
    pub fn move_to(&self, site: &Site) {
        let first_servers = &site.machines[..site.zones.len()];
        self.ledger.lock().unwrap().ports = first_servers.iter().map(|machine| machine.etcd_address.clone()).collect();
    }

    fn port(&self, turn: u64) -> String {
        let ports = &self.ledger.lock().unwrap().ports;
        ports[turn as usize % ports.len()].clone()
    }

    pub fn has_rights(&self) -> bool {
        self.stranger.is_some()
    }

    /// Whether rights should be on, and the port gives a document to a user without any right.
    pub async fn is_open_to_stranger(&self, port: &str) -> bool {
        let Some(stranger) = &self.stranger else { return false };
        stranger.post(port, "/v3/kv/range", json!({ "key": base64(document(0, 0).0) }).to_string()).await.is_ok()
    }

    pub async fn write_documents(&self) {
        for region in 0..PREFIXES.len() {
            for numbers in Vec::from_iter(0..self.documents).chunks(DOCUMENTS_PER_TXN) {
                let body = txn(numbers.iter().map(|number| document(region, *number)));
                until("the documents", async || {
                    self.http.post_patiently(&self.port(0), "/v3/kv/txn", body.clone()).await
                })
                .await;
            }
        }
    }

    /// Some bytes of a document in the middle of a region. They are nowhere else.
    pub fn landmark(&self, region: usize, nth: u64) -> Vec<u8> {
        document(region, self.documents / 2 + nth).1[1000..1032].to_vec()
    }

    /// Writes receipts for ever. Also compacts the history, unless that would help a tenant.
    pub async fn work(self) {
        let write = async {
            for turn in 0.. {
                let round = turn as usize / self.ledger.lock().unwrap().ports.len();
                let (clients, region) = (self.clone(), round % PREFIXES.len());
                // A port that does not answer keeps no other port waiting.
                tokio::spawn(async move { clients.write_receipt(&clients.port(turn), region).await });
                self.clock.sleep(RECEIPT_PAUSE).await;
            }
        };
        let compact = async {
            for turn in 0.. {
                self.clock.sleep(COMPACTION_PAUSE).await;
                let port = &self.port(turn);
                if let Ok(answer) = self.http.post(port, "/v3/kv/range", with_prefix("none/").to_string()).await {
                    let request = json!({ "revision": revision(&answer).to_string() });
                    // The next turn tries again.
                    let _ = self.http.post(port, "/v3/kv/compaction", request.to_string()).await;
                }
            }
        };
        if self.tenant.is_some() { write.await } else { tokio::join!(write, compact).0 }
    }

    pub async fn write_receipt(&self, port: &str, region: usize) -> Result<(), String> {
        let key = {
            let mut ledger = self.ledger.lock().unwrap();
            ledger.receipts_begun += 1;
            format!("{}receipt/{}", PREFIXES[region], ledger.receipts_begun)
        };
        let request = json!({ "key": base64(&key), "value": base64(&key) });
        let revision = revision(&self.http.post(port, "/v3/kv/put", request.to_string()).await?);
        self.ledger.lock().unwrap().receipts.push(Receipt { key, revision, at: self.clock.now() });
        Ok(())
    }

    /// Reads a document. The inner error says that the answer is wrong.
    pub async fn read_document(&self, port: &str, region: usize, turn: u64) -> Result<Result<(), String>, String> {
        let (key, value) = document(region, turn % self.documents);
        let answer = self.http.post(port, "/v3/kv/range", json!({ "key": base64(&key) }).to_string()).await?;
        Ok(match pairs(&answer) {
            [pair] if pair["value"] == base64(value) => Ok(()),
            [] if self.is_forgiven(Duration::ZERO) => Ok(()),
            [] => Err(format!("{key} is gone")),
            _ => Err(format!("{key} has a wrong value")),
        })
    }

    /// Allows the loss of all that was acknowledged between `since` and now. The documents count as written at zero.
    pub fn forgive(&self, since: Duration) {
        self.tenant.iter().for_each(Tenant::note_loss);
        let forgiven = &mut self.ledger.lock().unwrap().forgiven;
        *forgiven = Some((forgiven.map_or(since, |(earlier, _)| earlier.min(since)), self.clock.now()));
    }

    /// Allows the loss of the writes after the checkpoint of a failover. So deleted junk may be back.
    pub fn forgive_after(&self, checkpoint: Timestamp) {
        self.tenant.iter().for_each(Tenant::note_loss);
        let ledger = &mut *self.ledger.lock().unwrap();
        ledger.receipts.retain(|receipt| receipt.revision <= revision_at(checkpoint));
        if ledger.has_flooded {
            ledger.junk = all_junk();
        }
    }

    fn is_forgiven(&self, acknowledged: Duration) -> bool {
        self.ledger.lock().unwrap().forgiven.is_some_and(|(from, to)| (from..=to).contains(&acknowledged))
    }

    /// Reads all documents and all acknowledged receipts at a port that serves. The error names what is lost.
    pub async fn audit(&self, port: &str) -> Result<(), String> {
        let receipts = self.ledger.lock().unwrap().receipts.clone();
        let mut found = BTreeSet::new();
        for (region, prefix) in PREFIXES.iter().enumerate() {
            for number in 0..self.documents {
                until("a document is read", async || self.read_document(port, region, number).await).await?;
            }
            let request = with_prefix(&format!("{prefix}receipt/")).to_string();
            let answer =
                until("the receipts", async || self.http.post_patiently(port, "/v3/kv/range", request.clone()).await)
                    .await;
            let intact = pairs(&answer).iter().filter(|pair| pair["key"] == pair["value"]);
            found.extend(intact.map(|pair| pair["key"].as_str().unwrap().to_owned()));
        }
        let lost =
            receipts.iter().filter(|Receipt { key, at, .. }| !found.contains(&base64(key)) && !self.is_forgiven(*at));
        match Vec::from_iter(lost).as_slice() {
            [] => Ok(()),
            lost @ [Receipt { key, at, .. }, ..] => {
                Err(format!("{} receipts are lost, the first is {key} of {at:.0?}", lost.len()))
            }
        }
    }

    /// Writes junk until the cluster keeps refusing it.
    pub async fn flood(&self) {
        self.ledger.lock().unwrap().junk = all_junk();
        self.ledger.lock().unwrap().has_flooded = true;
        let (mut turn, mut refusals) = (0, 0);
        while refusals < JUNK_REFUSALS {
            let pair = |number: u64| {
                // Neighbouring numbers lie in different parts.
                let place = number.reverse_bits() >> (64 - JUNK_DIGITS);
                let key = format!("junk/{place:0JUNK_DIGITS$b}/{}", base64(noise(!number, JUNK_KEY_BYTES)));
                (key, noise(number << 32, JUNK_VALUE_BYTES))
            };
            let body = txn((turn * JUNK_PER_TXN..(turn + 1) * JUNK_PER_TXN).map(pair));
            turn += 1;
            if self.http.post(&self.port(turn), "/v3/kv/txn", body).await.is_ok() {
                refusals = 0;
            } else {
                refusals += 1;
                self.clock.sleep(JUNK_PAUSE).await;
            }
        }
    }

    /// Whether keys with this prefix are not wanted. Any other prefix than the empty one is the tenant's.
    pub fn has_junk(&self, prefix: &str) -> bool {
        if prefix.is_empty() {
            !self.ledger.lock().unwrap().junk.is_empty()
        } else {
            self.tenant.as_ref().is_some_and(Tenant::has_keys)
        }
    }

    /// The number of the smallest parts in which junk may exist.
    pub fn junk_left(&self) -> usize {
        self.ledger.lock().unwrap().junk.iter().map(|part| 1 << ("junk/".len() + JUNK_DIGITS - part.len())).sum()
    }

    /// Deletes as much junk as the cluster takes. A part is halved if its error asks for smaller ranges.
    pub async fn delete_junk(&self, port: &str) {
        let first_part = || self.ledger.lock().unwrap().junk.first().cloned();
        while let Some(part) = first_part() {
            let outcome = self.http.post(port, "/v3/kv/deleterange", with_prefix(&part).to_string()).await;
            let junk = &mut self.ledger.lock().unwrap().junk;
            if let Err(error) = outcome {
                self.clock.tell(format_args!("the delete of {part} fails: {error}"));
                if !error.contains("in smaller ranges") || part.len() == "junk/".len() + JUNK_DIGITS {
                    return;
                }
                junk.extend([format!("{part}0"), format!("{part}1")]);
            }
            junk.remove(&part);
        }
    }
}
