//! Tests of a port, with a client that writes the HTTP/2 frames itself.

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

/// The types of HTTP/2 frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const ACK: u8 = 1;
const CANCEL: u32 = 8;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The shortcut takes the first two paths, and the router takes the third. `LONG` asks for a task of its own.
const SHORT: &str = "/short";
const LONG: &str = "/long";
const ROUTED: &str = "/routed";

fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), content].concat()
}

/// A call without a body.
fn call(stream: u32, path: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    head(END_STREAM | END_HEADERS, stream, path, headers)
}

fn head(flags: u8, stream: u32, path: &str, headers: &[(&str, &str)]) -> Vec<u8> {
    // `POST` and `http`, by their numbers in HPACK's table.
    let mut block = vec![0x83, 0x86];
    for (name, value) in [(":path", path)].iter().chain(headers) {
        block.extend([&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat());
    }
    frame(HEADERS, flags, stream, &block)
}

fn reset(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes())
}

/// A call that has begun. It answers when `finish` is dropped.
struct Begun {
    task: task::Id,
    body: Body,
    finish: oneshot::Sender<()>,
}

struct Received {
    kind: u8,
    stream: u32,
    content: Vec<u8>,
}

struct Scene {
    client: TcpStream,
    begun: mpsc::UnboundedReceiver<Begun>,
    stop: Option<oneshot::Sender<()>>,
    serving: JoinHandle<io::Result<()>>,
}

impl Scene {
    /// Starts the port after the client has written `said`. So the server finds all of it at once, as after a stall.
    async fn new(said: &[u8]) -> Self {
        Self::with(Settings::default(), said).await
    }

    async fn with(settings: Settings, said: &[u8]) -> Self {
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
                let _ = begin.send(Begun { task: task::id(), body: request.into_body(), finish });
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
        let settings = Settings { shortcut: Some(shortcut), ..settings };
        let serving = tokio::spawn(serve(settings, router.into(), port.into_stream().take_until(stopped).boxed()));
        Self { client, begun, stop: Some(stop), serving }
    }

    async fn begin(&mut self, stream: u32, path: &str) -> Begun {
        self.client.write_all(&call(stream, path, &[])).await.unwrap();
        self.next_begun().await
    }

    async fn next_begun(&mut self) -> Begun {
        timeout(TIMEOUT, self.begun.recv()).await.unwrap().unwrap()
    }

    /// Sends frames, and waits until the port has read them all. Returns the frames that have come meanwhile.
    async fn send(&mut self, frames: &[u8]) -> Vec<Received> {
        self.client.write_all(&[frames, &frame(PING, 0, 0, &[0; 8])].concat()).await.unwrap();
        self.expect(PING, 0).await
    }

    /// Reads up to a frame of this kind and stream, and returns all frames. An earlier `GOAWAY` fails the test.
    async fn expect(&mut self, kind: u8, stream: u32) -> Vec<Received> {
        let mut frames = Vec::new();
        loop {
            let mut head = [0; 9];
            timeout(TIMEOUT, self.client.read_exact(&mut head)).await.unwrap().unwrap();
            let mut content = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.client.read_exact(&mut content).await.unwrap();
            assert!(kind == GOAWAY || head[3] != GOAWAY, "{}", String::from_utf8_lossy(&content));
            let found = (head[3], u32::from_be_bytes([head[5], head[6], head[7], head[8]]));
            frames.push(Received { kind: found.0, stream: found.1, content });
            if found == (kind, stream) {
                return frames;
            }
        }
    }
}

async fn ends(mut call: Begun) {
    timeout(TIMEOUT, call.finish.cancellation()).await.expect("the call still runs");
}

#[tokio::test]
async fn a_connection_survives_many_cancelled_calls_and_the_patient_call_is_answered() {
    let patient = 2_001;
    let cancelled = (1..patient).step_by(2).flat_map(|stream| [call(stream, ROUTED, &[]), reset(stream)]);
    let said: Vec<u8> = cancelled.chain([call(patient, ROUTED, &[])]).flatten().collect();
    let mut scene = Scene::new(&said).await;
    // Without a receiver, each call's `finish` is dropped, so the call answers at once.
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
    // Finish the calls in reverse order, to show that none waits for an earlier one.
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
        timeout(TIMEOUT, scene.serving).await.unwrap().unwrap().unwrap();
    }
}

/// A stream then has a window of 512 KiB.
fn small_windows() -> Settings {
    Settings { window_bytes: 1 << 20, ..Settings::default() }
}

/// Begins a call, and fills the stream's window with frames of eight bytes. Returns the frames and their bytes.
fn burst(stream: u32, path: &str) -> (Vec<u8>, Vec<u8>) {
    let sent = Vec::from_iter((0..1_u64 << 16).flat_map(u64::to_be_bytes));
    let frames = sent.chunks(8).flat_map(|part| frame(DATA, 0, stream, part));
    (head(END_HEADERS, stream, path, &[]).into_iter().chain(frames).collect(), sent)
}

#[tokio::test]
async fn a_burst_of_small_frames_waits_for_its_call_and_gets_no_window_meanwhile() {
    for path in [SHORT, ROUTED] {
        let mut scene = Scene::with(small_windows(), &frame(SETTINGS, ACK, 0, &[])).await;
        scene.send(&[]).await;
        scene.send(&[]).await;
        let (frames, sent) = burst(1, path);
        let mut received = scene.send(&frames).await;
        let slow = scene.next_begun().await;
        // Another call is served meanwhile.
        drop(scene.begin(3, path).await);
        received.extend(scene.expect(HEADERS, 3).await);
        assert!(received.iter().all(|frame| frame.kind != WINDOW_UPDATE));

        let mut parts = slow.body.into_data_stream();
        let mut read = Vec::new();
        let mut count = 0;
        while read.len() < sent.len() {
            read.extend(parts.next().await.unwrap().unwrap());
            count += 1;
        }
        assert!(read == sent);
        assert!(count < 2000, "{count} of 65,536 frames have waited one by one, and each one costs 256 bytes");
        scene.expect(WINDOW_UPDATE, 1).await;

        // A call that waits for its body is woken by the next burst, and sees its end.
        let rest = tokio::spawn(parts.fold(0, async |bytes, part| bytes + part.unwrap().len()));
        scene.send(&frame(DATA, 0, 1, b"x").repeat(5000)).await;
        scene.send(&frame(DATA, END_STREAM, 1, &[])).await;
        assert_eq!(timeout(TIMEOUT, rest).await.unwrap().unwrap(), 5000);
    }
}

#[tokio::test]
async fn a_dropped_body_gives_the_window_of_its_burst_back_to_the_connection() {
    let mut scene = Scene::with(small_windows(), &frame(SETTINGS, ACK, 0, &[])).await;
    scene.send(&[]).await;
    scene.send(&[]).await;
    let (frames, sent) = burst(1, SHORT);
    scene.send(&frames).await;
    let Begun { body, finish: _goes_on, .. } = scene.next_begun().await;
    drop(body);
    let update = scene.expect(WINDOW_UPDATE, 0).await.pop().unwrap();
    assert_eq!((update.stream, update.content), (0, (sent.len() as u32).to_be_bytes().to_vec()));
}

#[tokio::test]
async fn empty_frames_do_not_end_a_connection() {
    let mut scene = Scene::new(&[]).await;
    for stream in (1..600).step_by(2) {
        let frames = [frame(DATA, 0, stream, &[]), frame(DATA, END_STREAM, stream, b"x")].concat();
        scene.send(&[head(END_HEADERS, stream, SHORT, &[]), frames].concat()).await;
        let call = scene.next_begun().await;
        assert_eq!(axum::body::to_bytes(call.body, 9).await.unwrap(), "x");
    }
}

#[tokio::test]
async fn a_silent_client_gets_pings_and_loses_its_connection_without_an_answer() {
    let (ping_interval, ping_timeout) = (Duration::from_millis(20), Duration::from_secs(2));
    let mut scene = Scene::with(Settings { ping_interval, ping_timeout, ..Settings::default() }, &[]).await;
    let running = scene.begin(1, SHORT).await;
    for _ in 0..3 {
        let ping = scene.expect(PING, 0).await.pop().unwrap();
        scene.client.write_all(&frame(PING, ACK, 0, &ping.content)).await.unwrap();
    }
    scene.expect(PING, 0).await;
    assert!(!running.finish.is_canceled());
    ends(running).await;
}
