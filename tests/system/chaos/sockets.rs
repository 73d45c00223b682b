//! Finds the process at the other end of a connection.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::fd::FromRawFd;

/// The inode of the socket at the `own` end of a connection over the loopback interface. Both ends are compared: the
/// kernel gives one port to several connections when they lead to different places.
pub fn inode(own: SocketAddr, other: SocketAddr) -> Option<u64> {
    // The table takes 10 ms to read. At that cost for each connection, the proxies would never catch up with callers
    // that give up and connect anew.
    ask_kernel(own, other).or_else(|| search_table(own, other))
}

/// One question of `sock_diag(7)`, which a kernel may lack.
fn ask_kernel(own: SocketAddr, other: SocketAddr) -> Option<u64> {
    const BY_FAMILY: u16 = 20;
    const QUESTION_BYTES: u32 = 72;
    const INODE_OFFSET: usize = 84;
    let loopback = [127, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let (flags, any) = (libc::NLM_F_REQUEST as u16, u32::MAX.to_ne_bytes());
    let header: [&[u8]; 4] = [&QUESTION_BYTES.to_ne_bytes(), &BY_FAMILY.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8]];
    // The kind and the states of the socket; both ports and addresses; any interface and cookie.
    let kind: [&[u8]; 2] = [&[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0], &any];
    let id: [&[u8]; 7] =
        [&own.port().to_be_bytes(), &other.port().to_be_bytes(), &loopback, &loopback, &[0; 4], &any, &any];

    // SAFETY: the call takes no pointer.
    let socket =
        unsafe { libc::socket(libc::AF_NETLINK, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, libc::NETLINK_SOCK_DIAG) };
    // SAFETY: the descriptor is new, and has no other owner.
    let mut socket = (socket >= 0).then(|| unsafe { File::from_raw_fd(socket) })?;
    socket.write_all(&[header.concat(), kind.concat(), id.concat()].concat()).ok()?;
    let mut answer = [0; 1024];
    let length = socket.read(&mut answer).ok()?;
    let inode =
        answer[..length].get(INODE_OFFSET..INODE_OFFSET + 4).filter(|_| answer[4..6] == BY_FAMILY.to_ne_bytes())?;
    Some(u32::from_ne_bytes(inode.try_into().ok()?).into())
}

fn search_table(own: SocketAddr, other: SocketAddr) -> Option<u64> {
    let wanted = [own, other].map(|address| format!("0100007F:{:04X}", address.port()));
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    table.lines().find_map(|line| {
        let columns: Vec<_> = line.split_whitespace().collect();
        (columns.get(1..3)? == wanted).then(|| columns.get(9)?.parse().ok()).flatten()
    })
}

/// Whether a process has the socket open.
pub fn has_socket(process: u32, inode: u64) -> bool {
    let Ok(files) = fs::read_dir(format!("/proc/{process}/fd")) else { return false };
    let name = format!("socket:[{inode}]");
    files.flatten().any(|file| fs::read_link(file.path()).is_ok_and(|link| link.as_os_str() == name.as_str()))
}
