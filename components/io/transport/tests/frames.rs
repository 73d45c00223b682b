//! Frames at a store's port, written by hand: those of strangers, of damaged stores, and beside stores that know gRPC
//! alone.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::Message;
use proto::transport::{Batch, Hello, RegionMessage, Welcome};
use testkit::wait::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;
use transport::{CallError, Protocols, TransportConfig};
use types::seed::Rng;

use crate::common::{Addresses, Node, hello, quick, soon, travelling};

pub const PURPOSE: u8 = 1;
pub const MESSAGE: u8 = 2;
const PROBE: u8 = 3;
const HERE: u8 = 4;
const END: u8 = 5;

pub fn frame(kind: u8, content: &[u8]) -> Vec<u8> {
    let checked = [&[kind], content].concat();
    let length = content.len() as u32;
    [&length.to_be_bytes(), &crc32fast::hash(&checked).to_be_bytes(), &checked[..]].concat()
}

pub fn message(message: &impl Message) -> Vec<u8> {
    frame(MESSAGE, &message.encode_to_vec())
}

pub fn batch(messages: Vec<RegionMessage>) -> Vec<u8> {
    message(&Batch { messages, ..Batch::default() })
}

/// A connection for messages that says what it is told.
pub struct Raw(pub TcpStream);

impl Raw {
    pub async fn open(node: &Node, frames: &[Vec<u8>]) -> Self {
        Self::open_for(1, node, frames).await
    }

    pub async fn open_for(purpose: u8, node: &Node, frames: &[Vec<u8>]) -> Self {
        let mut raw = Self(TcpStream::connect(&node.address).await.expect("the store listens"));
        raw.say(&[b"RAFTYARD".to_vec(), frame(PURPOSE, &[purpose])]).await;
        raw.say(frames).await;
        raw
    }

    pub async fn say(&mut self, frames: &[Vec<u8>]) {
        // A store that has heard enough may have hung up.
        let _ = self.0.write_all(&frames.concat()).await;
    }

    /// The next frame, or nothing when the store hung up.
    pub async fn hear(&mut self) -> Option<(u8, Vec<u8>)> {
        let mut head = [0; 9];
        soon(self.0.read_exact(&mut head)).await.ok()?;
        let length = u32::from_be_bytes([head[0], head[1], head[2], head[3]]);
        let mut content = vec![0; length as usize];
        soon(self.0.read_exact(&mut content)).await.ok()?;
        assert_eq!(frame(head[8], &content), [&head[..], &content].concat(), "the checksum is right");
        Some((head[8], content))
    }

    /// Why the store ends the connection.
    async fn end(&mut self) -> (Code, String) {
        loop {
            let (kind, content) = self.hear().await.expect("the store says why");
            if kind == END {
                let (code, reason) = content.split_first_chunk::<4>().expect("a code is there");
                return (Code::from(i32::from_be_bytes(*code)), String::from_utf8_lossy(reason).into_owned());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_good_hello_is_answered_and_messages_are_taken() {
    let node = Node::start(2, &Addresses::default()).await;
    let mut raw = Raw::open(&node, &[message(&hello(1, 2)), batch(vec![travelling(1, 2, 7)])]).await;
    let (kind, content) = raw.hear().await.expect("it is welcome");
    let welcome = Welcome::decode(&content[..]).expect("it is a Welcome");
    assert_eq!((kind, welcome.store_id, welcome.instance), (MESSAGE, 2, crate::common::instance(2)));
    assert_eq!(welcome.features, 31, "merges, frames, liveness heartbeats, urgent connections and packed frames");
    raw.say(&[frame(PROBE, &[])]).await;
    assert_eq!(raw.hear().await, Some((HERE, Vec::new())));
    raw.say(&[batch(vec![travelling(1, 2, 8)])]).await;
    eventually("both have arrived", || node.inbox.numbers() == [7, 8]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_wrong_beginning_is_told_why() {
    let node = Node::start(2, &Addresses::default()).await;
    node.instances.know(1, 999);
    let mut damaged = message(&hello(3, 2));
    damaged[12] ^= 1;
    let large = frame(MESSAGE, &[0; 17 << 10]);
    for (first, code, reason) in [
        (message(&Hello { cluster_id: 78, ..hello(3, 2) }), Code::FailedPrecondition, "cluster 77, not of 78"),
        (message(&hello(3, 4)), Code::FailedPrecondition, "this is store 2, not 4"),
        (message(&hello(1, 2)), Code::PermissionDenied, "known with 999"),
        (damaged, Code::DataLoss, "damaged on its way"),
        (large, Code::OutOfRange, "larger than"),
        (frame(9, &[]), Code::InvalidArgument, "unknown kind 9"),
        (frame(MESSAGE, &[0xFF; 9]), Code::InvalidArgument, ""),
        (frame(PURPOSE, &[1]), Code::InvalidArgument, "said once"),
    ] {
        let (found, said) = Raw::open(&node, &[first]).await.end().await;
        assert!(found == code && said.contains(reason), "{found:?}: {said}, not {code:?}: {reason}");
    }
    assert!(node.inbox.numbers().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_use_that_is_not_known_is_refused() {
    let node = Node::start(2, &Addresses::default()).await;
    for first in [frame(PURPOSE, &[99]), frame(PURPOSE, &[]), frame(PROBE, &[])] {
        let mut raw = Raw(TcpStream::connect(&node.address).await.expect("the store listens"));
        raw.say(&[b"RAFTYARD".to_vec(), first]).await;
        assert_eq!(raw.end().await.0, Code::Unimplemented);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_frames_that_make_no_sense_end_their_connection_alone() {
    let addresses = Addresses::default();
    let config = TransportConfig { max_frame_bytes: 64 << 10, ..quick() };
    let node = Node::start_with(2, &addresses, config).await;
    // A length alone gets no memory and no time.
    let promise = [&u32::MAX.to_be_bytes()[..], &[0; 5]].concat();
    for (later, code) in [(frame(MESSAGE, &[0; 65 << 10]), Code::OutOfRange), (promise, Code::OutOfRange)] {
        assert_eq!(Raw::open(&node, &[message(&hello(1, 2)), later]).await.end().await.0, code);
    }
    let damaged = RegionMessage { raft: vec![0xFF; 10].into(), ..travelling(1, 2, 0) };
    let frames = [message(&hello(1, 2)), batch(vec![travelling(1, 2, 1), damaged, travelling(3, 2, 0)])];
    let _raw = Raw::open(&node, &frames).await;
    eventually("the good one arrives", || node.inbox.numbers() == [1]).await;
    let other = Node::start(3, &addresses).await;
    assert!(other.send(2, 5));
    eventually("another store's message arrives", || node.inbox.numbers() == [1, 5]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_says_nothing_behind_the_preface_is_sent_away() {
    let config = TransportConfig { connect_timeout: Duration::from_millis(20), ..quick() };
    let node = Node::start_with(2, &Addresses::default(), config).await;
    let mut raw = Raw::open(&node, &[]).await;
    assert_eq!(raw.end().await.0, Code::DeadlineExceeded);
    let mut raw = Raw(TcpStream::connect(&node.address).await.expect("the store listens"));
    raw.say(&[b"RAFTYARD".to_vec()]).await;
    assert_eq!(raw.hear().await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_probes_and_does_not_listen_is_given_nothing_for_it() {
    let addresses = Addresses::default();
    let (a, node) = (Node::start(1, &addresses).await, Node::start(2, &addresses).await);
    let mut raw = Raw::open(&node, &[message(&hello(3, 2))]).await;
    // Answers to all of them would be some megabytes more than both sockets hold.
    let probes = frame(PROBE, &[]).repeat(100_000);
    for _ in 0..20 {
        raw.0.write_all(&probes).await.expect("the store goes on reading");
    }
    raw.say(&[batch(vec![travelling(3, 2, 7)])]).await;
    eventually("what follows arrives", || node.inbox.numbers() == [7]).await;
    assert!(a.send(2, 8));
    eventually("another store's message arrives", || node.inbox.numbers() == [7, 8]).await;
}

/// Questions to a store that says Welcome and then reads nothing any more wait up to a bound.
#[tokio::test(flavor = "multi_thread")]
async fn questions_that_are_not_taken_are_refused_in_the_end() {
    let addresses = Addresses::default();
    let node = Node::start(1, &addresses).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("loopback has free ports");
    addresses.set(2, listener.local_addr().expect("it is bound").to_string());
    let refused = Arc::new(AtomicU64::new(0));
    let ask = |bytes: usize| {
        let refused = Arc::clone(&refused);
        let answered = move |answer| {
            let not_sent = matches!(answer, Err(CallError::NotSent));
            refused.fetch_add(u64::from(not_sent), Ordering::Relaxed);
        };
        node.transport.call(2.into(), vec![0; bytes].into(), Box::new(answered));
    };
    ask(0);
    let (mut socket, _) = soon(listener.accept()).await.expect("it is called");
    let welcome = Welcome { store_id: 2, instance: crate::common::instance(2), features: 3, ..Welcome::default() };
    socket.write_all(&message(&welcome)).await.expect("it listens");
    (0..48).for_each(|_| ask(1 << 20));
    eventually("one is refused", || {
        ask(1);
        refused.load(Ordering::Relaxed) > 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_in_frames_hurts_nobody() {
    let addresses = Addresses::default();
    let (a, b) = (Node::start(1, &addresses).await, Node::start(2, &addresses).await);
    let mut rng = Rng::new(2);
    for round in 0..100 {
        let mut garbage: Vec<u8> = (0..rng.below(4096)).map(|_| rng.next_u64() as u8).collect();
        if round % 2 == 0 {
            // A good frame with a content that makes no sense, or a length that is near the truth.
            garbage = frame(rng.below(7) as u8, &garbage);
            garbage[3] ^= (round % 4) as u8;
        }
        let first = if round % 3 == 0 { vec![message(&hello(3, 2)), garbage] } else { vec![garbage] };
        let mut raw = Raw::open(&b, &first).await;
        let _ = raw.0.shutdown().await;
        while raw.hear().await.is_some() {}
    }
    assert!(a.send(2, 9));
    eventually("a message arrives", || b.inbox.numbers() == [9]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stores_of_both_kinds_understand_each_other_while_they_are_upgraded() {
    let addresses = Addresses::default();
    let old = TransportConfig { protocols: Protocols::Grpc, ..quick() };
    let (mut a, b) = (Node::start_with(1, &addresses, old).await, Node::start(2, &addresses).await);
    assert!(a.send(2, 1) && b.send(1, 2));
    eventually("both have arrived", || a.inbox.numbers() == [2] && b.inbox.numbers() == [1]).await;
    a.stop();
    // The older one comes back as a newer one, and then the other way round.
    for (config, number) in [(quick(), 3), (TransportConfig { protocols: Protocols::Grpc, ..quick() }, 4)] {
        let mut before = Node::start_with(1, &addresses, config).await;
        eventually("messages arrive again", || {
            b.send(1, number);
            before.inbox.numbers().contains(&number)
        })
        .await;
        before.stop();
    }
}
