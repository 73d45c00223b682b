//! A network with a delay: relays on the loopback interface.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

#[path = "../../tests/system/chaos/sockets.rs"]
mod sockets;

/// Pieces of [`PIECE_BYTES`] that are under way between far stores at the most: 256 MiB.
const PIECES_UNDER_WAY: usize = 4096;
const PIECE_BYTES: usize = 64 << 10;

/// Passes the listener's connections on to a target, with a round trip of this length. The connections of the process
/// `near` have no delay, because a server also calls itself.
pub async fn relay(listener: TcpListener, target: String, round_trip: Duration, near: Option<u32>) {
    while let Ok((caller, address)) = listener.accept().await {
        let Ok(there) = TcpStream::connect(&target).await else { continue };
        let socket = caller.local_addr().ok().and_then(|own| sockets::inode(address, own));
        let is_near = near.zip(socket).is_some_and(|(process, socket)| sockets::has_socket(process, socket));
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
            sleep_until(moment).await;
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
