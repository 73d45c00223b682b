//! A port, with a client that writes the frames of HTTP/2 by hand.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use futures::StreamExt;
use futures::channel::oneshot;
use net::{Bounds, Port, Security};
use observe::{ConnectionMetrics, discard_logger};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{self, JoinHandle};
use tokio::time::timeout;

use super::tasks::MAX_BATCH;
use super::*;

/// Kinds of frames.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

const END_STREAM_AND_HEADERS: u8 = 5;
const CANCEL: u32 = 8;
const PATIENCE: Duration = Duration::from_secs(30);

/// Paths that the shortcut takes, and one of the router.
const SHORT: &str = "/short";
const LONG: &str = "/long";
const ROUTED: &str = "/routed";

fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), content].concat()
}

fn call(stream: u32, path: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    // `POST` and `http`, by their numbers in HPACK's table.
    let mut block = vec![0x83, 0x86];
    for (name, value) in [(":path", path)].iter().chain(headers) {
        block.extend([&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat());
    }
    frame(HEADERS, END_STREAM_AND_HEADERS, stream, &block)
}

fn reset(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes())
}

/// A call that has begun. It answers when `finish` is dropped.
struct Begun {
    task: task::Id,
    finish: oneshot::Sender<()>,
}

struct Scene {
    client: TcpStream,
    begun: mpsc::UnboundedReceiver<Begun>,
    stop: Option<oneshot::Sender<()>>,
    serving: JoinHandle<io::Result<()>>,
}

impl Scene {
    /// The port begins after the client has written `said`, so it finds all of it at once, as after a stall.
    async fn new(said: &[u8]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let opening = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[]), said].concat();
        client.write_all(&opening).await.unwrap();
        let (begin, begun) = mpsc::unbounded_channel();
        let answer = move |request: Request| {
            let (begin, is_long) = (begin.clone(), request.uri().path() == LONG);
            async move {
                if is_long {
                    own_task().await;
                }
                let (finish, finished) = oneshot::channel();
                let _ = begin.send(Begun { task: task::id(), finish });
                let _ = finished.await;
                Response::default()
            }
        };
        let router = Router::new().fallback(answer.clone());
        let shortcut: Shortcut = Arc::new(move |request| match request.uri().path() {
            SHORT | LONG => Ok(answer(request).boxed()),
            _ => Err(Box::new(request)),
        });
        let (stop, stopped) = oneshot::channel();
        let metrics = ConnectionMetrics::default();
        let port = Port::new(listener, Bounds::clients(), Security::plain(), metrics, discard_logger());
        let settings = Settings { shortcut: Some(shortcut), ..Settings::default() };
        let serving = tokio::spawn(serve(settings, router.into(), port.into_stream().take_until(stopped).boxed()));
        Self { client, begun, stop: Some(stop), serving }
    }

    async fn begin(&mut self, stream: u32, path: &str) -> Begun {
        self.client.write_all(&call(stream, path, &[])).await.unwrap();
        self.next_begun().await
    }

    async fn next_begun(&mut self) -> Begun {
        timeout(PATIENCE, self.begun.recv()).await.unwrap().unwrap()
    }

    /// Reads up to a frame of this kind and stream. An earlier `GOAWAY` fails the test.
    async fn expect(&mut self, kind: u8, stream: u32) {
        loop {
            let mut head = [0; 9];
            timeout(PATIENCE, self.client.read_exact(&mut head)).await.unwrap().unwrap();
            let mut content = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.client.read_exact(&mut content).await.unwrap();
            if head[3] == kind && head[5..] == stream.to_be_bytes() {
                return;
            }
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&content));
        }
    }
}

async fn ends(mut call: Begun) {
    timeout(PATIENCE, call.finish.cancellation()).await.expect("the call still runs");
}

#[tokio::test]
async fn a_connection_survives_many_cancelled_calls_and_the_patient_call_is_answered() {
    let patient = 2_001;
    let cancelled = (1..patient).step_by(2).flat_map(|stream| [call(stream, ROUTED, &[]), reset(stream)]);
    let said: Vec<u8> = cancelled.chain([call(patient, ROUTED, &[])]).flatten().collect();
    let mut scene = Scene::new(&said).await;
    // So each call answers at once.
    scene.begun = mpsc::unbounded_channel().1;
    scene.expect(HEADERS, patient).await;
}

#[tokio::test]
async fn only_short_calls_share_the_task_of_their_connection() {
    let mut scene = Scene::new(&[]).await;
    let mut calls = Vec::new();
    for (stream, path) in (1..).step_by(2).zip([SHORT, SHORT, LONG, LONG, ROUTED, ROUTED]) {
        calls.push(scene.begin(stream, path).await);
    }
    assert_eq!(calls[0].task, calls[1].task);
    assert_eq!(calls.iter().map(|call| call.task).collect::<BTreeSet<_>>().len(), 5);
    // The last call ends first: none waits for another.
    while let Some(call) = calls.pop() {
        drop(call);
        scene.expect(HEADERS, 2 * calls.len() as u32 + 1).await;
    }
}

#[tokio::test]
async fn a_backlog_gets_further_tasks() {
    let count = MAX_BATCH + 10;
    let said: Vec<u8> = (1..).step_by(2).take(count).flat_map(|stream| call(stream, SHORT, &[])).collect();
    let mut scene = Scene::new(&said).await;
    let mut tasks = BTreeSet::new();
    for _ in 0..count {
        tasks.insert(scene.next_begun().await.task);
    }
    assert_eq!(tasks.len(), 1 + 10);
}

#[tokio::test]
async fn a_call_ends_with_its_reset_its_timeout_and_its_connection() {
    for path in [SHORT, LONG, ROUTED] {
        let mut scene = Scene::new(&[]).await;
        let (cancelled, left) = (scene.begin(1, path).await, scene.begin(3, path).await);
        scene.client.write_all(&reset(1)).await.unwrap();
        ends(cancelled).await;

        scene.client.write_all(&call(5, path, &[("grpc-timeout", "50m")])).await.unwrap();
        ends(scene.next_begun().await).await;
        scene.expect(HEADERS, 5).await;

        assert!(!left.finish.is_canceled(), "{path}");
        drop(scene.client);
        ends(left).await;
    }
}

#[tokio::test]
async fn a_stop_waits_for_the_calls_that_are_under_way() {
    for path in [SHORT, ROUTED] {
        let mut scene = Scene::new(&[]).await;
        let running = scene.begin(1, path).await;
        scene.stop = None;
        scene.expect(GOAWAY, 0).await;
        assert!(!scene.serving.is_finished() && !running.finish.is_canceled());
        drop(running);
        scene.expect(HEADERS, 1).await;
        drop(scene.client);
        timeout(PATIENCE, scene.serving).await.unwrap().unwrap().unwrap();
    }
}
