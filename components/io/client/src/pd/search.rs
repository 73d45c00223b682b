//! Asks addresses who leads the coordinator.

use std::error::Error;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use net::{DialError, grpc, host_and_port};
use proto::pdpb::pd_client::PdClient as Stub;
use proto::pdpb::{GetMembersRequest, GetMembersResponse};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};
use types::causes::with_causes;

use crate::denial;
use crate::pd::answer::checked;
use crate::pd::config::PdConfig;
use crate::pd::error::PdError;

/// A member of a hosted coordinator has this name, followed by the id of its store.
pub const NAME_PREFIX: &str = "store-";

/// Most addresses of members that are remembered beside the configured endpoints.
pub(super) const MAX_LEARNED: usize = 32;

/// After so long without an answer, the next address is asked too.
const HEAD_START: Duration = Duration::from_millis(100);

const CALL: &str = "GetMembers";

/// The leader, as a member has named it.
pub(super) struct Found {
    pub(super) channel: Channel,
    /// Where the channel leads.
    pub(super) address: String,
    pub(super) cluster_id: u64,
    /// The addresses of all members.
    pub(super) members: Vec<String>,
    /// Whether the stores host the coordinator. Each store then names the leader (C9).
    pub(super) is_hosted: bool,
}

/// Connects to the leader that the first answer names. The leader of another cluster than `expected` is skipped: an
/// address may have a new owner (C7).
///
/// Without `expected`, the order of the addresses chooses the cluster, so they are asked one after the other.
pub(super) async fn find(config: &PdConfig, addresses: &[String], expected: Option<u64>) -> Result<Found, PdError> {
    let mut waiting = addresses.iter();
    let mut asked = FuturesUnordered::new();
    let mut last = None;
    loop {
        asked.extend(waiting.next().map(|address| ask(config, address, expected)));
        let found = tokio::select! {
            biased;
            found = asked.next() => found,
            () = sleep(HEAD_START), if expected.is_some() && waiting.len() > 0 => continue,
        };
        match found {
            None => break,
            Some(Ok(found)) => return Ok(found),
            Some(Err(PdError::BadEndpoint(bad))) if config.endpoints.contains(&bad) => {
                return Err(PdError::BadEndpoint(bad));
            }
            Some(Err(error)) if error.is_denied() && expected.is_none() => return Err(error),
            // A denial says most. But it may be another cluster's, so the search goes on.
            Some(Err(_)) if last.as_ref().is_some_and(PdError::is_denied) => {}
            // A coordinator that is silent may come back.
            Some(Err(PdError::NoPd(_) | PdError::OtherCluster { .. })) if last.is_some() => {}
            Some(Err(error)) => last = Some(error),
        }
    }
    Err(match last {
        Some(PdError::Unreachable { call, cause, .. }) => {
            PdError::Unreachable { call, cause, endpoints: config.endpoints.clone() }
        }
        other => other.unwrap_or(PdError::NoEndpoints),
    })
}

async fn ask(config: &PdConfig, address: &str, expected: Option<u64>) -> Result<Found, PdError> {
    ask_over(config, connect(config, address).await?, address, expected).await
}

/// Asks one address, to which `channel` leads.
pub(super) async fn ask_over(
    config: &PdConfig,
    channel: Channel,
    address: &str,
    expected: Option<u64>,
) -> Result<Found, PdError> {
    let answer = members_over(config, channel.clone(), address).await?;
    let cluster_id = answer.header.map_or(0, |header| header.cluster_id);
    if let Some(expected) = expected.filter(|expected| *expected != cluster_id) {
        return Err(PdError::OtherCluster { expected, found: cluster_id });
    }
    let here = Found { channel, address: address.to_owned(), cluster_id, members: Vec::new(), is_hosted: false };
    if config.one_address {
        return Ok(here);
    }
    let leader = answer.leader.unwrap_or_default();
    let members = answer.members.into_iter().flat_map(|member| member.client_urls).take(MAX_LEARNED).collect();
    let here = Found { members, is_hosted: leader.name == format!("{NAME_PREFIX}{}", leader.member_id), ..here };
    if leader.client_urls.iter().any(|url| host_and_port(url) == host_and_port(address)) {
        return Ok(here);
    }
    for url in leader.client_urls {
        if let Ok(channel) = connect(config, &url).await {
            return Ok(Found { channel, address: url, ..here });
        }
    }
    Err(unreachable("its leader cannot be reached, or there is none".to_owned(), address))
}

/// A client's first question, at one address.
pub(crate) async fn members_at(config: &PdConfig, address: &str) -> Result<GetMembersResponse, PdError> {
    members_over(config, connect(config, address).await?, address).await
}

async fn members_over(config: &PdConfig, channel: Channel, address: &str) -> Result<GetMembersResponse, PdError> {
    let members = match get_members(channel, config.attempt_timeout).await {
        Err(status) if is_stranger(&status) => return Err(PdError::NoPd(address.to_owned())),
        Err(status) if denial(&status).is_some() && !config.retries_denials => return Err(refusal(CALL, &status)),
        members => checked(CALL, members.map_err(|status| unreachable(told(&status), address))?),
    };
    // A member that is about to begin or to end refuses even this.
    members.map_err(|error| unreachable(error.to_string(), address))
}

/// Whether a process does not know the coordinator's service. A status port answers 404 with a body, and tonic reports
/// that only in the words of a protocol error.
fn is_stranger(status: &Status) -> bool {
    status.code() == Code::Unimplemented || status.message().ends_with("status: 404 Not Found")
}

async fn get_members(channel: Channel, limit: Duration) -> Result<GetMembersResponse, Status> {
    let mut stub = Stub::new(channel);
    let answer = timeout(limit, stub.get_members(GetMembersRequest::default())).await;
    Ok(answer.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
}

pub(super) fn refusal(call: &'static str, status: &Status) -> PdError {
    PdError::Status {
        call,
        code: status.code(),
        message: denial(status).unwrap_or_else(|| status.message().to_owned()),
    }
}

/// A status with its causes: a port that refuses a connection says there why.
pub(super) fn told(status: &Status) -> String {
    let causes = status.source().map(|cause| format!(": {}", with_causes(cause))).unwrap_or_default();
    format!("{:?}: {}{causes}", status.code(), status.message())
}

async fn connect(config: &PdConfig, address: &str) -> Result<Channel, PdError> {
    let connected = grpc::connect(address, config.connect_timeout, &config.security).await;
    connected.map_err(|error| match error {
        DialError::Address(address) => PdError::BadEndpoint(address),
        other => unreachable(other.to_string(), address),
    })
}

fn unreachable(cause: String, address: &str) -> PdError {
    PdError::Unreachable { call: CALL, cause, endpoints: vec![address.to_owned()] }
}
