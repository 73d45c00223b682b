//! A network with a delay: relays on the loopback interface.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::children::Process;

#[path = "../../tests/system/chaos/sockets.rs"]
mod sockets;

/// Pieces of [`PIECE_BYTES`] that are under way between far stores at the most: 256 MiB.
const PIECES_UNDER_WAY: usize = 4096;
const PIECE_BYTES: usize = 64 << 10;

/// The ids of the processes that are near a relay's target. A server is among them, because it also calls itself.
#[derive(Clone, Default)]
pub struct Neighbours(Arc<Mutex<Vec<u32>>>);

impl Neighbours {
    /// One process at first.
    pub fn of(process: u32) -> Self {
        Self(Arc::new(Mutex::new(vec![process])))
    }

    /// Starts one more process.
    pub fn start(&self, start: impl FnOnce() -> Result<Process, String>) -> Result<Process, String> {
        // The lock keeps a relay from judging the first connection of the process before its id is known.
        let mut ids = self.0.lock();
        start().inspect(|process| ids.push(process.for_what().1))
    }

    fn have(&self, socket: u64) -> bool {
        self.0.lock().iter().any(|process| sockets::has_socket(*process, socket))
    }
}

/// Passes the listener's connections on to a target, with a round trip of this length. The connections of `near` have
/// no delay.
pub async fn relay(listener: TcpListener, target: String, round_trip: Duration, near: Neighbours) {
    while let Ok((caller, address)) = listener.accept().await {
        let Ok(there) = TcpStream::connect(&target).await else { continue };
        let socket = caller.local_addr().ok().and_then(|own| sockets::inode(address, own));
        let is_near = socket.is_some_and(|socket| near.have(socket));
        let delay = if is_near { Duration::ZERO } else { round_trip / 2 };
        if caller.set_nodelay(true).and(there.set_nodelay(true)).is_ok() {
            let ((from_caller, to_caller), (from_there, to_there)) = (caller.into_split(), there.into_split());
            tokio::spawn(late(from_caller, to_there, delay));
            tokio::spawn(late(from_there, to_caller, delay));
        }
    }
}

/// Passes on what comes, so much later. Ends with either side.
async fn late(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (pieces, mut under_way) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_UNDER_WAY);
    tokio::spawn(async move {
        while let Some((moment, piece)) = under_way.recv().await {
            // A timer would round up to its next millisecond, also for a piece without a delay.
            if moment > Instant::now() {
                sleep_until(moment).await;
            }
            if to.write_all(&piece).await.is_err() {
                break;
            }
        }
    });
    let mut buffer = vec![0; PIECE_BYTES];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if pieces.send((Instant::now() + delay, buffer[..count].to_vec())).await.is_err() {
            break;
        }
    }
}
