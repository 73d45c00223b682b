//! Calls of etcd's API in either protocol. Requests and answers are JSON in the gateway's form, so that tests need only
//! one of each.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::stream::{self, BoxStream, StreamExt};
use net::Security;
use prost::Message;
use proto::etcdserverpb as pb;
use serde_json::{Value, json};
use services::etcd::json::{FromJson, ToJson};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::support::http;
use crate::support::wait::TIMEOUT;
use crate::support::wait::until;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire {
    Grpc,
    Json,
}

pub fn base64(text: impl AsRef<[u8]>) -> String {
    STANDARD.encode(text)
}

/// A number of an answer. An absent one is zero.
pub fn number(value: &Value) -> i64 {
    value.as_str().map_or(0, |text| text.parse().unwrap())
}

/// The fields of a request for the keys with a prefix.
pub fn with_prefix(prefix: &str) -> Value {
    json!({ "key": base64(prefix), "range_end": base64(types::KeyRange::prefix(prefix).end) })
}

pub fn revision(answer: &Value) -> i64 {
    number(&answer["header"]["revision"])
}

/// The answers of a call. An error is `{"code": …, "error": …}`.
pub type Answers = BoxStream<'static, Value>;

/// Merges the pieces of a RangeStream. Only the last one may have more than pairs.
pub fn merge(mut pieces: Vec<Value>) -> Value {
    let mut last = pieces.pop().unwrap();
    let Some(mut merged) = last.get_mut("range_response").map(Value::take) else { return last };
    let mut pairs = Vec::new();
    for piece in &pieces {
        let fields = piece["range_response"].as_object().unwrap();
        assert!(fields.keys().eq(["kvs"]), "an early piece has {:?}", Vec::from_iter(fields.keys()));
        pairs.extend(fields["kvs"].as_array().unwrap().iter().cloned());
    }
    pairs.extend(merged["kvs"].as_array().into_iter().flatten().cloned());
    if !pairs.is_empty() {
        merged["kvs"] = pairs.into();
    }
    merged
}

type Header = (&'static str, String);

pub struct Endpoint {
    address: String,
    /// `None` for the gateway.
    channel: Option<Channel>,
    header: Option<Header>,
}

impl Endpoint {
    pub fn new(address: &str, wire: Wire) -> Self {
        let endpoint = Self::secured(address, &Security::plain());
        Self { channel: endpoint.channel.filter(|_| wire == Wire::Grpc), ..endpoint }
    }

    pub fn secured(address: &str, security: &Security) -> Self {
        let channel = net::grpc::connect_lazily(address, TIMEOUT, security);
        Self { address: address.to_owned(), channel, header: None }
    }

    /// The same client, with one more header in each call.
    pub fn showing(&self, name: &'static str, value: &str) -> Self {
        Self { address: self.address.clone(), channel: self.channel.clone(), header: Some((name, value.to_owned())) }
    }

    /// A client of the gateway that has logged in.
    pub async fn logged_in(address: &str, name: &str, password: &str) -> Self {
        let endpoint = Self::new(address, Wire::Json);
        let answer = endpoint.call("auth/authenticate", json!({ "name": name, "password": password })).await;
        let token = answer["token"].as_str().unwrap_or_else(|| panic!("{answer}"));
        endpoint.showing("authorization", token)
    }

    pub async fn health(&self) -> Result<(), String> {
        let answer = http::json(&self.address, "/health").await?;
        if answer["health"] == "true" { Ok(()) } else { Err(answer.to_string()) }
    }

    /// The first answer of a call. `path` is the gateway's, behind `/v3/`.
    pub async fn call(&self, path: &str, request: Value) -> Value {
        self.stream(path, &[request]).await.next().await.unwrap()
    }

    /// The pieces of a RangeStream as one answer of a Range, or the stream's error. Only gRPC has this call.
    pub async fn range_stream(&self, request: Value) -> Value {
        merge(self.stream("kv/rangestream", &[request]).await.collect().await)
    }

    /// Puts a key until the port acknowledges it.
    pub async fn insist(&self, key: &str, value: &str) {
        until("the port takes a put", async || {
            let put = self.call("kv/put", json!({ "key": base64(key), "value": base64(value) }));
            let answer = tokio::time::timeout(Duration::from_secs(10), put).await.map_err(|error| error.to_string())?;
            if answer["error"].is_null() { Ok(()) } else { Err(answer.to_string()) }
        })
        .await;
    }

    /// The pairs with a prefix.
    pub async fn pairs(&self, prefix: &str) -> Vec<Value> {
        until("the port answers a range", async || {
            let answer = self.call("kv/range", with_prefix(prefix)).await;
            let pairs = answer["kvs"].as_array().cloned().unwrap_or_default();
            if answer["error"].is_null() { Ok(pairs) } else { Err(answer.to_string()) }
        })
        .await
    }

    /// Puts a key, and gives its revision.
    pub async fn put(&self, key: &str, value: &str) -> i64 {
        let answer = self.call("kv/put", json!({ "key": base64(key), "value": base64(value) })).await;
        assert!(answer["error"].is_null(), "{answer}");
        revision(&answer)
    }

    pub async fn stream(&self, path: &str, requests: &[Value]) -> Answers {
        let Some(channel) = self.channel.clone() else { return self.post(path, requests).await };
        macro_rules! calls {
            ($($path:literal $method:literal $request:ident $answer:ident)*) => {
                match path {
                    $($path => grpc::<pb::$request, pb::$answer>(channel, $method, self.header.clone(), requests).await,)*
                    _ => panic!("{path} is unknown"),
                }
            };
        }
        calls! {
            "kv/range" "/etcdserverpb.KV/Range" RangeRequest RangeResponse
            "kv/rangestream" "/etcdserverpb.KV/RangeStream" RangeRequest RangeStreamResponse
            "kv/put" "/etcdserverpb.KV/Put" PutRequest PutResponse
            "kv/deleterange" "/etcdserverpb.KV/DeleteRange" DeleteRangeRequest DeleteRangeResponse
            "kv/txn" "/etcdserverpb.KV/Txn" TxnRequest TxnResponse
            "kv/compaction" "/etcdserverpb.KV/Compact" CompactionRequest CompactionResponse
            "watch" "/etcdserverpb.Watch/Watch" WatchRequest WatchResponse
            "lease/grant" "/etcdserverpb.Lease/LeaseGrant" LeaseGrantRequest LeaseGrantResponse
            "lease/revoke" "/etcdserverpb.Lease/LeaseRevoke" LeaseRevokeRequest LeaseRevokeResponse
            "lease/keepalive" "/etcdserverpb.Lease/LeaseKeepAlive" LeaseKeepAliveRequest LeaseKeepAliveResponse
            "lease/timetolive" "/etcdserverpb.Lease/LeaseTimeToLive" LeaseTimeToLiveRequest LeaseTimeToLiveResponse
            "lease/leases" "/etcdserverpb.Lease/LeaseLeases" LeaseLeasesRequest LeaseLeasesResponse
            "maintenance/snapshot" "/etcdserverpb.Maintenance/Snapshot" SnapshotRequest SnapshotResponse
            "maintenance/hash" "/etcdserverpb.Maintenance/Hash" StatusRequest HeaderResponse
            "maintenance/alarm" "/etcdserverpb.Maintenance/Alarm" AlarmRequest AlarmResponse
            "auth/authenticate" "/etcdserverpb.Auth/Authenticate" AuthenticateRequest AuthenticateResponse
            "auth/user/changepw" "/etcdserverpb.Auth/UserChangePassword" AuthUserChangePasswordRequest HeaderResponse
            "lock/lock" "/v3lockpb.Lock/Lock" LockRequest LockResponse
            "lock/unlock" "/v3lockpb.Lock/Unlock" UnlockRequest HeaderResponse
            "election/campaign" "/v3electionpb.Election/Campaign" CampaignRequest CampaignResponse
            "election/proclaim" "/v3electionpb.Election/Proclaim" ProclaimRequest HeaderResponse
            "election/leader" "/v3electionpb.Election/Leader" LeaderRequest LeaderResponse
            "election/observe" "/v3electionpb.Election/Observe" LeaderRequest LeaderResponse
            "election/resign" "/v3electionpb.Election/Resign" ResignRequest HeaderResponse
        }
    }

    /// In HTTP/1.0 a stream has no chunks.
    async fn post(&self, path: &str, requests: &[Value]) -> Answers {
        let body: String = requests.iter().map(Value::to_string).collect();
        let mut socket = TcpStream::connect(&self.address).await.unwrap();
        let header = self.header.as_ref().map(|(name, value)| format!("{name}: {value}\r\n")).unwrap_or_default();
        let request = format!(
            "POST /v3/{path} HTTP/1.0\r\nHost: {}\r\n{header}Content-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        );
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut lines = BufReader::new(socket).lines();
        let status = lines.next_line().await.unwrap().unwrap().split(' ').nth(1).unwrap().to_owned();
        while lines.next_line().await.unwrap().is_some_and(|header| !header.is_empty()) {}
        let answers = stream::unfold(lines, async |mut lines| Some((lines.next_line().await.unwrap()?, lines)));
        let unwrapped = move |line: String| {
            let mut answer: Value = serde_json::from_str(&line).unwrap_or_else(|_| panic!("no JSON: {line}"));
            if status != "200" {
                answer["status"] = status.as_str().into();
            }
            answer.get_mut("result").map(Value::take).unwrap_or(answer)
        };
        answers.map(unwrapped).boxed()
    }
}

async fn grpc<Q, A>(channel: Channel, method: &'static str, header: Option<Header>, requests: &[Value]) -> Answers
where
    Q: Message + FromJson + 'static,
    A: Message + Default + ToJson + 'static,
{
    let requests: Vec<Q> = requests.iter().map(|request| Q::from_json(request).unwrap()).collect();
    let mut client = tonic::client::Grpc::new(channel).max_decoding_message_size(usize::MAX);
    client.ready().await.unwrap();
    let mut request = Request::new(stream::iter(requests));
    if let Some((name, value)) = header {
        request.metadata_mut().insert(name, value.parse().unwrap());
    }
    let call = client.streaming(request, method.parse().unwrap(), ProstCodec::<Q, A>::default());
    let shown = |answer: Result<A, Status>| match answer {
        Ok(answer) => {
            let mut text = String::new();
            answer.write_json(&mut text);
            serde_json::from_str(&text).unwrap()
        }
        Err(status) => json!({ "code": status.code() as i32, "error": status.message() }),
    };
    match call.await {
        Ok(answers) => answers.into_inner().map(shown).boxed(),
        Err(status) => stream::iter([shown(Err(status))]).boxed(),
    }
}
