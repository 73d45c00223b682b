//! Free ports that stay free while their server restarts, although many test processes run at once.
//!
//! A process takes ports in blocks. It listens on the first port of each of its blocks until it ends, and so keeps
//! other test processes out of the block.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;

use tokio::net::TcpSocket;

use crate::wait::until;

/// Below the ports that the system gives to outgoing connections, so no client takes the port of a server that is down.
const PORTS: Range<u16> = 12_000..20_000;
const BLOCK: u16 = 32;

/// The blocks of one process.
#[derive(Default)]
struct Blocks {
    claims: Vec<TcpListener>,
    /// What is left of the newest block.
    unused: Range<u16>,
}

impl Blocks {
    fn take(&mut self) -> u16 {
        loop {
            for port in self.unused.by_ref() {
                if probe(([127, 0, 0, 1], port).into()).is_ok() {
                    return port;
                }
            }
            // Processes that follow each other begin at different blocks: a killed test's servers may linger for a
            // moment.
            let blocks = PORTS.step_by(BLOCK.into());
            let count = blocks.len();
            let mut claimed = None;
            for first in blocks.cycle().skip(std::process::id() as usize % count).take(count) {
                if let Some(claim) = listen(first) {
                    claimed = Some((first, claim));
                    break;
                }
            }
            let (first, claim) = claimed.unwrap_or_else(|| panic!("no block of ports in {PORTS:?} is free"));
            self.claims.push(claim);
            self.unused = first + 1..first + BLOCK;
        }
    }
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}

/// Fails if a server listens at the address. The probe does not listen itself: a child process that another thread
/// starts at this moment gets a copy of the socket, and would keep the address from its server.
fn probe(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

/// A port without a listener on the loopback interface. No running test process has got it before.
pub fn free_port() -> u16 {
    static BLOCKS: Mutex<Blocks> = Mutex::new(Blocks { claims: Vec::new(), unused: 0..0 });
    BLOCKS.lock().expect("a free port was found each time").take()
}

/// [`free_port`] at 127.0.0.1.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Gives an IPv4 address back when no server listens there. A member that was dropped listens until its last job has
/// ended, and such a job may wait for a slow disk.
#[track_caller]
pub fn when_free(address: String) -> String {
    let parsed = address.parse().expect("a test listens at an IP address");
    until(&format!("the end of the server at {address}"), || probe(parsed));
    address
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_processes_never_get_the_same_port() {
        let mut processes = [Blocks::default(), Blocks::default()];
        let ports: BTreeSet<u16> = (0..200).map(|turn| processes[turn % 2].take()).collect();
        assert_eq!(ports.len(), 200);
    }

    #[test]
    fn a_probe_finds_a_server_and_keeps_none_away() {
        let address: SocketAddr = free_address().parse().unwrap();
        let _copy_in_a_child = probe(address).unwrap();
        let server = TcpListener::bind(address).unwrap();
        assert_eq!(probe(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        drop(server);
        assert_eq!(when_free(address.to_string()), address.to_string());
    }
}
