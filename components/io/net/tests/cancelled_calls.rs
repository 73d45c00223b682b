//! A client that has cancelled many calls while the server stalled.

use std::time::Duration;

use net::{Bounds, Port, Security, grpc};
use observe::{ConnectionMetrics, discard_logger};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::service::Routes;

/// Kinds of frames of HTTP/2.
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

const END_HEADERS: u8 = 4;
const CANCEL: u32 = 8;

/// `POST`, `http` and `/`, by their numbers in HPACK's table.
const REQUEST: [u8; 3] = [0x83, 0x86, 0x84];

fn frame(kind: u8, flags: u8, stream: u32, content: &[u8]) -> Vec<u8> {
    [&(content.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), content].concat()
}

#[tokio::test]
async fn the_connection_survives_and_the_patient_call_is_answered() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let patient = 2_001;
    let mut said = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (1..patient).step_by(2) {
        said.extend(frame(HEADERS, END_HEADERS, stream, &REQUEST));
        said.extend(frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes()));
    }
    said.extend(frame(HEADERS, END_HEADERS, patient, &REQUEST));
    client.write_all(&said).await.unwrap();

    // The server begins only now, so it finds all of this at once, as after a stall.
    let port =
        Port::new(listener, Bounds::clients(), Security::plain(), ConnectionMetrics::default(), discard_logger());
    tokio::spawn(grpc::server().add_routes(Routes::default()).serve_with_incoming(port.into_stream()));
    let answered = async {
        loop {
            let mut head = [0; 9];
            client.read_exact(&mut head).await.unwrap();
            let mut content = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            client.read_exact(&mut content).await.unwrap();
            assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&content));
            if head[3] == HEADERS && head[5..] == patient.to_be_bytes() {
                return;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(30), answered).await.unwrap();
}
