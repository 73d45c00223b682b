//! Every server answers for the hosted coordinator (C9).

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use futures::stream;
use observe::Registry;
use proto::pdpb::pd_client::PdClient;
use proto::pdpb::{GetMembersRequest, GetMembersResponse, RequestHeader, TsoRequest};
use server::StoreNode;
use testkit::ports::free_address;
use testkit::wait::until;
use tokio::runtime::Runtime;
use tonic::{Code, Request, Status};

use super::cluster::{logger, store_config};

struct Client<'a>(&'a Runtime, PdClient);

impl<'a> Client<'a> {
    fn of(node: &StoreNode, runtime: &'a Runtime) -> Self {
        Self(runtime, runtime.block_on(PdClient::connect(format!("http://{}", node.address()))).unwrap())
    }

    /// `forwarded` names the cluster of a server that has forwarded the call.
    fn members(&self, forwarded: Option<u64>) -> Result<GetMembersResponse, Status> {
        let mut request = Request::new(GetMembersRequest::default());
        if let Some(cluster) = forwarded {
            request.metadata_mut().insert("raftyard-forwarded", cluster.into());
        }
        Ok(self.0.block_on(self.1.clone().get_members(request))?.into_inner())
    }

    /// Two timestamps from one stream.
    fn timestamps(&self, cluster_id: u64) -> Result<[(i64, i64); 2], Status> {
        let header = Some(RequestHeader { cluster_id, ..RequestHeader::default() });
        let requests = stream::iter(vec![TsoRequest { header, count: 1, ..TsoRequest::default() }; 2]);
        let mut answers = self.0.block_on(self.1.clone().tso(requests))?.into_inner();
        let mut next = || {
            let timestamp = self.0.block_on(answers.message())?.unwrap().timestamp.unwrap();
            Ok::<_, Status>((timestamp.physical, timestamp.logical))
        };
        Ok([next()?, next()?])
    }
}

/// The status line of the answer to a POST.
fn post(node: &StoreNode, path: &str, headers: &str) -> String {
    let (mut socket, mut answer) = (TcpStream::connect(node.address()).unwrap(), String::new());
    let host = node.address();
    write!(socket, "POST {path} HTTP/1.1\r\nhost: {host}\r\n{headers}connection: close\r\n\r\n").unwrap();
    socket.read_to_string(&mut answer).unwrap();
    answer.lines().next().unwrap().to_owned()
}

#[test]
fn a_follower_answers_for_the_leader_and_waits_for_one() {
    let (data, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    // No server runs at the last seed.
    let seeds: Vec<String> = (0..4).map(|_| free_address()).collect();
    let start = |at: usize| {
        let mut config = store_config(&data.path().join(at.to_string()), "", &seeds[at]);
        (config.server.pd_endpoints, config.server.founds) = (seeds.clone(), at == 0);
        StoreNode::start(&config, &Registry::new(), &logger()).unwrap()
    };
    let mut nodes: Vec<StoreNode> = (0..3).map(start).collect();
    let cluster = nodes[0].handle().ident().cluster.0;

    let (mut members, last) = (GetMembersResponse::default(), Client::of(&nodes[2], &runtime));
    until("three voters", || {
        members = last.members(None).unwrap_or_default();
        members.members.len() == 3 && nodes.iter().all(|node| node.hosted().status().voters.len() == 3)
    });
    let leader = members.leader.unwrap();
    let entry = members.members.iter().find(|member| member.member_id == leader.member_id).unwrap();
    assert_eq!(entry.client_urls, [leader.client_urls[0].clone(), format!("http://{}", seeds[3])]);

    nodes.sort_by_key(|node| node.store_id().0 == leader.member_id);
    let (follower, first_leader) = (Client::of(&nodes[0], &runtime), Client::of(&nodes[2], &runtime));
    assert_eq!(follower.members(Some(cluster)).unwrap_err().code(), Code::Unavailable, "one hop at most");
    assert_eq!(first_leader.members(Some(cluster + 1)).unwrap_err().code(), Code::Unavailable, "within the cluster");
    assert_eq!(follower.timestamps(cluster + 1).unwrap_err().code(), Code::FailedPrecondition);
    assert!(post(&nodes[0], "/pd/api/v1/leader/resign", "origin: http://foreign.example\r\n").contains("403"));

    let mut given = Vec::new();
    let mut take = |client: &Client<'_>| {
        until("timestamps", || client.timestamps(cluster).map(|two| given.extend(two)).is_ok());
    };
    [&follower, &first_leader, &follower].into_iter().for_each(&mut take);
    until("the leader resigns", || post(&nodes[0], "/pd/api/v1/leader/resign", "").contains("200"));
    [&first_leader, &follower].into_iter().for_each(&mut take);
    assert!(given.is_sorted_by(|earlier, later| earlier < later), "{given:?}");

    nodes.drain(1..).for_each(StoreNode::kill);
    until("the leader is gone", || follower.members(None).is_err() && nodes[0].hosted().leader().is_none());
    let began = Instant::now();
    let refusal = follower.timestamps(cluster).unwrap_err();
    assert!(refusal.code() == Code::Unavailable && refusal.message().contains("not leader"), "{refusal}");
    assert!(began.elapsed() >= Duration::from_millis(1500), "the request has not waited for a leader");
}

#[test]
fn a_server_that_has_just_joined_does_not_deny_the_hosted_coordinator() {
    let data = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let seed = free_address();
    let start = |name: &str, address: &str| {
        let mut config = store_config(&data.path().join(name), &seed, address);
        config.server.founds = address == seed;
        StoreNode::start(&config, &Registry::new(), &logger()).unwrap()
    };
    let _founder = start("founder", &seed);
    // It is no seed, so no member calls it before it has joined.
    let joiner = start("joiner", &free_address());
    let client = Client::of(&joiner, &runtime);
    until("the new server answers for the coordinator", || {
        let Err(refusal) = client.members(None) else { return true };
        assert_ne!(refusal.code(), Code::Unimplemented, "{refusal}");
        false
    });
}
