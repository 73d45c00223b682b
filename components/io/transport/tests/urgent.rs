//! Liveness messages, raft heartbeats and votes have a connection of their own, to the stores that know it.

use lease::{Life, LivenessHeartbeat, Signal, SignalKind};
use prost::Message as _;
use proto::transport::{Batch, Hello, Welcome};
use region::{MessageType, RegionMessage};
use testkit::wait::eventually;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use transport::{Protocols, TransportConfig};
use types::Uptime;

use crate::common::{Addresses, Node, hello, instance, message, quick, soon, travelling};
use crate::frames::{MESSAGE, PURPOSE, Raw, batch, frame, message as framed};

const FOR_MESSAGES: u8 = 1;
const FOR_URGENT: u8 = 4;
/// Merges, frames and liveness heartbeats: the last release without urgent connections.
const OLD_FEATURES: u64 = 7;
const FEATURES: u64 = 15;

fn heartbeat(sent: u64) -> Signal {
    let heartbeat = LivenessHeartbeat {
        reach: lease::Reach::default(),
        life: Life(1),
        sent: Uptime(sent),
        hears_you: true,
        needs_you: true,
        questions: Vec::new(),
        synced_to: 0,
        window_bytes: 0,
        room: None,
    };
    Signal { from: 1.into(), to: 2.into(), kind: SignalKind::Heartbeat(heartbeat) }
}

fn framed_heartbeat(sent: u64) -> Vec<u8> {
    framed(&Batch { beat: Some(proto::transport::Beat { sent, ..Default::default() }), ..Batch::default() })
}

fn send(node: &Node, kind: MessageType, bytes: usize) {
    let mut message = message(1, 2, 0);
    message.raft.set_msg_type(kind);
    message.raft.context = vec![0; bytes].into();
    assert!(node.transport.send(message));
    node.transport.flush();
}

/// Store 1, and the port of a store 2 that the test plays.
async fn sender() -> (Node, TcpListener) {
    let addresses = Addresses::default();
    let node = Node::start_with(1, &addresses, TransportConfig { protocols: Protocols::Frames, ..quick() }).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    addresses.set(2, listener.local_addr().unwrap().to_string());
    (node, listener)
}

/// Takes the next connection up to its Hello.
async fn accept(listener: &TcpListener, purpose: u8) -> Raw {
    let mut raw = Raw(soon(listener.accept()).await.unwrap().0);
    soon(raw.0.read_exact(&mut [0; 8])).await.unwrap();
    assert_eq!(raw.hear().await, Some((PURPOSE, vec![purpose])));
    raw.hear().await.expect("a Hello comes");
    raw
}

async fn welcome(listener: &TcpListener, purpose: u8, features: u64) -> Raw {
    let mut raw = accept(listener, purpose).await;
    raw.say(&[framed(&Welcome { store_id: 2, instance: instance(2), features, ..Welcome::default() })]).await;
    raw
}

async fn next_batch(raw: &mut Raw) -> Batch {
    loop {
        if let (MESSAGE, content) = raw.hear().await.expect("the connection is open") {
            return Batch::decode(&content[..]).unwrap();
        }
    }
}

async fn next_types(raw: &mut Raw) -> Vec<MessageType> {
    let type_of = |raft: &[u8]| RegionMessage::parse_raft(raft).unwrap().get_msg_type();
    next_batch(raw).await.messages.iter().map(|message| type_of(&message.raft)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn beats_heartbeats_and_votes_overtake_an_append_that_is_stuck() {
    let (node, listener) = sender().await;
    // More than the sockets hold, and the test reads none of it.
    send(&node, MessageType::MsgAppend, 16 << 20);
    let _stream = welcome(&listener, FOR_MESSAGES, FEATURES).await;
    let mut urgent = welcome(&listener, FOR_URGENT, FEATURES).await;
    eventually("it is open", || node.transport.metrics().urgent_connections.get() == 1).await;
    assert!(node.transport.signal(heartbeat(7)));
    assert_eq!(next_batch(&mut urgent).await.beat.unwrap().sent, 7);
    for kind in [
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
    ] {
        // An empty append must stay behind the entries: the follower would refuse it.
        send(&node, MessageType::MsgAppend, 0);
        send(&node, kind, 0);
        assert_eq!(next_types(&mut urgent).await, [kind]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn beats_use_the_stream_while_the_urgent_connection_is_away() {
    let (node, listener) = sender().await;
    node.transport.signal(heartbeat(1));
    let mut stream = welcome(&listener, FOR_MESSAGES, FEATURES).await;
    assert_eq!(next_batch(&mut stream).await.beat.unwrap().sent, 1);
    let urgent = welcome(&listener, FOR_URGENT, FEATURES).await;
    eventually("it is open", || node.transport.metrics().urgent_connections.get() == 1).await;
    node.transport.signal(heartbeat(2));
    assert_eq!(next_batch(&mut stream).await, Batch::default(), "the idle stream shows that it works");
    drop(urgent);
    let _unanswered = accept(&listener, FOR_URGENT).await;
    node.transport.signal(heartbeat(3));
    assert_eq!(next_batch(&mut stream).await.beat.unwrap().sent, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_store_that_understands_packed_frames_gets_them() {
    const PACKED: u8 = 6;
    let (node, listener) = sender().await;
    for (features, kind) in [(OLD_FEATURES | 16, PACKED), (OLD_FEATURES, MESSAGE)] {
        send(&node, MessageType::MsgAppend, 0);
        let mut stream = welcome(&listener, FOR_MESSAGES, features).await;
        assert_eq!(stream.hear().await.unwrap().0, kind);
        drop(stream);
        eventually("the loss is reported", || kind == MESSAGE || !node.inbox.unreachable.lock().is_empty()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_earlier_release_gets_everything_on_the_stream() {
    let (node, listener) = sender().await;
    for sent in 0..2 {
        node.transport.signal(heartbeat(sent));
        // The second time too, the next connection is a stream: no urgent one has come in between.
        let mut stream = welcome(&listener, FOR_MESSAGES, OLD_FEATURES).await;
        assert_eq!(next_batch(&mut stream).await.beat.unwrap().sent, sent);
        send(&node, MessageType::MsgHeartbeat, 0);
        assert_eq!(next_types(&mut stream).await, [MessageType::MsgHeartbeat]);
        if sent == 0 {
            drop(stream);
            eventually("the loss is reported", || !node.inbox.unreachable.lock().is_empty()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_beats_of_an_earlier_release_are_taken_from_its_stream() {
    let node = Node::start(2, &Addresses::default()).await;
    let mut raw = Raw::open(&node, &[framed(&Hello { features: OLD_FEATURES, ..hello(1, 2) })]).await;
    raw.say(&Vec::from_iter((0..50).map(framed_heartbeat))).await;
    eventually("all have arrived", || node.inbox.signals.lock().len() == 50).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beats_count_only_while_the_stream_delivers() {
    let node = Node::start(2, &Addresses::default()).await;
    let counts = || (node.inbox.signals.lock().len() as u64, node.transport.metrics().refused("stream_stalled"));
    let mut urgent = Raw::open_for(FOR_URGENT, &node, &[framed(&hello(1, 2)), framed_heartbeat(0)]).await;
    eventually("a liveness heartbeat without a stream is refused", || counts() == (0, 1)).await;

    let mut stream = Raw::open(&node, &[framed(&hello(1, 2))]).await;
    stream.hear().await.expect("it is welcome");
    urgent.say(&Vec::from_iter((0..20).map(framed_heartbeat))).await;
    urgent.say(&[batch(vec![travelling(1, 2, 7)])]).await;
    eventually("the later liveness heartbeats and the message are refused", || counts() == (12, 10)).await;
    assert!(node.inbox.numbers().is_empty());

    // A large frame on a slow network is progress long before its end.
    stream.say(&[frame(MESSAGE, &[0; 1000])[..100].to_vec()]).await;
    soon(async {
        while counts().0 == 12 {
            let before = counts();
            urgent.say(&[framed_heartbeat(0)]).await;
            eventually("the liveness heartbeat is judged", || counts() != before).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn beats_between_two_stores_go_on_beside_an_idle_stream() {
    let addresses = Addresses::default();
    let (a, b) = (Node::start(1, &addresses).await, Node::start(2, &addresses).await);
    assert!(a.send(2, 0));
    eventually("it is open", || a.transport.metrics().urgent_connections.get() == 1).await;
    eventually("far more liveness heartbeats arrive than a stalled stream allows", || {
        a.transport.signal(heartbeat(0));
        b.inbox.signals.lock().len() > 30
    })
    .await;
}
