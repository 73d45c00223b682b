//! Network namespaces without a name outside of the test, each with an interface on one bridge. When the test and its
//! processes have ended, in any way, the kernel takes all of it down.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc;

use runtime::spawn::{Spawner, ThreadSpawner};

use crate::support::process::{enter_namespace, start_spawner};

/// A namespace and its interface.
pub struct Namespace {
    pub name: String,
    /// Keeps the namespace alive.
    pub file: Arc<File>,
    pub address: String,
    /// What the namespace calls its interface to the bridge.
    pub interface: &'static str,
}

impl Namespace {
    /// Runs a command in the namespace.
    pub fn run(&self, line: &str) -> Result<(), String> {
        let (program, arguments) = line.split_once(' ').expect("a command has arguments");
        let namespace = self.file.as_raw_fd();
        let mut command = Command::new(program);
        command.args(arguments.split(' '));
        // SAFETY: the closure makes one system call, with a file that is open for longer than the command runs.
        unsafe { command.pre_exec(move || enter_namespace(namespace)) };
        let output = command.output().map_err(|error| format!("{program}: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(format!("`{line}` at {}: {}", self.name, String::from_utf8_lossy(&output.stderr).trim()))
    }

    pub fn do_now(&self, line: &str) {
        self.run(line).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// Moves the calling thread, and those that it starts from now on, into a namespace with a bridge. The thread cannot go
/// back: it should be one that ends with the test.
///
/// # Errors
/// What is missing on this machine, or must not be done here.
pub fn enter_bridge(address: &str) -> Result<Namespace, String> {
    // Processes of other tests must not start in here.
    start_spawner();
    leave_namespace().map_err(|error| format!("a network namespace cannot be made: {error}"))?;
    let own = File::open("/proc/thread-self/ns/net").map_err(|error| error.to_string())?;
    let (name, address) = ("clients".to_owned(), address.to_owned());
    let bridge = Namespace { name, file: Arc::new(own), address, interface: "bridge" };
    bridge.run("ip link set lo up")?;
    bridge.run("ip link add bridge type bridge")?;
    bridge.run(&format!("ip addr add {}/24 dev bridge", bridge.address))?;
    bridge.run("ip link set bridge up")?;
    Ok(bridge)
}

/// Makes a namespace with a link to the bridge.
pub fn connect(bridge: &Namespace, name: &str, address: &str) -> Result<Namespace, String> {
    let file = Arc::new(new_namespace().map_err(|error| format!("a network namespace cannot be made: {error}"))?);
    let namespace = Namespace { name: name.to_owned(), file, address: address.to_owned(), interface: "eth0" };
    let path = format!("/proc/{}/fd/{}", std::process::id(), namespace.file.as_raw_fd());
    bridge.run(&format!("ip link add {name} type veth peer name eth0"))?;
    bridge.run(&format!("ip link set eth0 netns {path}"))?;
    bridge.run(&format!("ip link set {name} master bridge up"))?;
    namespace.run("ip link set lo up")?;
    namespace.run(&format!("ip addr add {address}/24 dev eth0"))?;
    namespace.run("ip link set eth0 up")?;
    Ok(namespace)
}

/// Makes a namespace that lives as long as the file is open.
fn new_namespace() -> io::Result<File> {
    let (sender, made) = mpsc::channel();
    // A thread of its own, since the caller shall stay where it is.
    let make = move || {
        let file = leave_namespace().and_then(|()| File::open("/proc/thread-self/ns/net"));
        let _ = sender.send(file);
    };
    let _ = ThreadSpawner.spawn("namespace", Box::new(make))?.join();
    made.recv().map_err(io::Error::other)?
}

/// Moves the calling thread into a fresh network namespace.
fn leave_namespace() -> io::Result<()> {
    // SAFETY: a plain system call that concerns the calling thread alone.
    let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
