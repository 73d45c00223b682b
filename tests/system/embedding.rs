//! An embedded cluster as docs/embedding.md makes it, over several machines: `examples/member.rs`, once in each network
//! namespace, with mutual TLS. One member is killed under a load, one is cut off, and one loses its disk and is
//! replaced. What the clients saw is linearizable, and nothing that was acknowledged is gone.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rcgen::CertificateParams;
use runtime::spawn::{Spawner, ThreadSpawner};
use tempfile::TempDir;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;
use types::seed::Rng;

use crate::support::certificates::Authority;
use crate::support::history::{History, check};
use crate::support::namespace::{Namespace, connect, enter_bridge};
use crate::support::process::enter_namespace;
use crate::support::run;
use crate::support::settings::seed;
use crate::support::wait::until;

const SUBNET: &str = "10.88.0";
const MEMBERS: u64 = 4;
const CLIENTS: u64 = 24;
/// Half of them on each side of the border between the two regions.
const KEYS: [&str; 6] = ["a", "f", "k", "p", "t", "z"];
/// Requests that are answered between two disturbances, and while a member is cut off: those at that member wait for
/// their time to end.
const MANY: u64 = 2000;
const FEW: u64 = 150;
/// Longer than an operation is tried.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The command for an example, which `make test` has built.
pub fn example(name: &str) -> Command {
    Command::new(Path::new(env!("CARGO_BIN_EXE_raftyard")).with_file_name("examples").join(name))
}

/// A member's process.
pub struct Member {
    child: Child,
    requests: Mutex<ChildStdin>,
    last: AtomicU64,
    answers: Arc<Mutex<BTreeMap<u64, oneshot::Sender<String>>>>,
}

impl Member {
    /// Starts a member in a namespace, and waits until it is open or says why it is not.
    async fn start(place: &Host, how: &str, members: &[u64]) -> Result<Self, String> {
        let mut command = example("member");
        let (id, data) = (place.id.to_string(), place.dir.join("data"));
        command.arg(format!("tls={}", place.dir.display())).args([&id, how]).arg(data);
        command.args(members.iter().map(|member| format!("{member}={}", address(*member))));
        let namespace = place.namespace.file.as_raw_fd();
        // SAFETY: the closure makes a system call alone, with a file that is open for longer than the command starts.
        unsafe { command.pre_exec(move || enter_namespace(namespace)) };
        Self::spawn(command).await
    }

    /// Starts an example that takes numbered requests, and waits until it is open or says why it is not.
    pub async fn spawn(mut command: Command) -> Result<Self, String> {
        let end_with_test = || {
            // SAFETY: a plain system call.
            unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
            Ok(())
        };
        // SAFETY: the closure makes a system call alone.
        unsafe { command.pre_exec(end_with_test) };
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = started.expect("`make test` builds the examples");
        let (requests, output) = (Mutex::new(child.stdin.take().unwrap()), child.stdout.take().unwrap());
        let answers = Arc::<Mutex<BTreeMap<u64, oneshot::Sender<String>>>>::default();
        let (opened, is_open) = oneshot::channel();
        let waiting = Arc::clone(&answers);
        tokio::task::spawn_blocking(move || {
            let mut lines = BufReader::new(output).lines().map_while(Result::ok);
            drop(opened.send(lines.next()));
            for line in lines {
                let (number, answer) = line.split_once(' ').unwrap();
                let asked = waiting.lock().unwrap().remove(&number.parse().unwrap());
                // The client may have stopped waiting.
                let _ = asked.map(|asked| asked.send(answer.to_owned()));
            }
            waiting.lock().unwrap().clear();
        });
        if timeout(TIMEOUT, is_open).await.unwrap().unwrap().is_some() {
            return Ok(Self { child, requests, last: AtomicU64::new(0), answers });
        }
        let output = child.wait_with_output().unwrap();
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Ends the process now, although a client may hold the member.
    pub fn kill(&self) {
        self.signal(libc::SIGKILL);
    }

    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: libc::c_int) {
        // SAFETY: a plain system call. The child was not waited for, so its id is still its own.
        unsafe { libc::kill(self.child.id() as libc::pid_t, signal) };
    }

    pub async fn ask(&self, request: &str) -> Result<String, String> {
        let (answered, answer) = oneshot::channel();
        let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        self.answers.lock().unwrap().insert(number, answered);
        let line = format!("{number} {request}\n");
        self.requests.lock().unwrap().write_all(line.as_bytes()).map_err(|error| error.to_string())?;
        let answer = timeout(TIMEOUT, answer).await.map_err(|_| "no answer".to_owned())?;
        let answer = answer.map_err(|_| "the member has ended".to_owned())?;
        if answer.starts_with("failed") { Err(answer) } else { Ok(answer) }
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // As a power cut ends it.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A machine: a namespace, and a directory with the member's certificate and data.
struct Host {
    id: u64,
    namespace: Namespace,
    dir: std::path::PathBuf,
}

fn host(member: u64) -> String {
    format!("{SUBNET}.{}", member + 1)
}

fn address(member: u64) -> String {
    format!("{}:7400", host(member))
}

fn places(bridge: &Namespace, dir: &Path) -> Result<Vec<Host>, String> {
    let authority = Authority::new("the members'");
    let place = |id: u64| {
        let (namespace, dir) = (connect(bridge, &format!("member-{id}"), &host(id))?, dir.join(id.to_string()));
        std::fs::create_dir(&dir).unwrap();
        let files = authority.issue(&dir, "member", |params| {
            params.subject_alt_names = CertificateParams::new(vec![host(id)]).unwrap().subject_alt_names;
        });
        for (file, name) in [(files.ca, "ca.pem"), (files.cert, "cert.pem"), (files.key, "key.pem")] {
            std::fs::rename(file, dir.join(name)).unwrap();
        }
        Ok(Host { id, namespace, dir })
    };
    (1..=MEMBERS).map(place).collect()
}

/// The members that run, and what their clients see.
#[derive(Default)]
struct Cluster {
    members: Mutex<BTreeMap<u64, Arc<Member>>>,
    history: History,
    answered: AtomicU64,
    is_over: AtomicBool,
}

impl Cluster {
    fn set(&self, id: u64, member: Option<Member>) {
        let mut members = self.members.lock().unwrap();
        let before = match member {
            Some(member) => members.insert(id, Arc::new(member)),
            None => members.remove(&id),
        };
        drop(members);
        if let Some(before) = before {
            before.kill();
        }
    }

    fn any(&self, rng: &mut Rng) -> Arc<Member> {
        let members = self.members.lock().unwrap();
        let at = rng.below(members.len() as u64) as usize;
        Arc::clone(members.values().nth(at).unwrap())
    }

    /// Writes and reads at any member, until it is over.
    async fn use_it(self: Arc<Self>, client: u64) {
        let mut rng = Rng::new(seed());
        for number in 0_u64.. {
            if self.is_over.load(Ordering::Relaxed) {
                break;
            }
            let (member, key) = (self.any(&mut rng), KEYS[rng.below(KEYS.len() as u64) as usize]);
            let begin = self.history.begin();
            let answer = if rng.below(2) == 0 {
                let value = format!("{client}.{number}");
                let answer = member.ask(&format!("put {key} {value}")).await;
                self.history.wrote(begin, [(key.to_owned(), value)], answer.is_ok());
                answer
            } else {
                let answer = member.ask(&format!("get {key}")).await;
                if let Ok(answer) = &answer {
                    self.history.read(begin, [(key.to_owned(), answer.strip_prefix("value ").map(str::to_owned))]);
                }
                answer
            };
            if answer.is_ok() {
                self.answered.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Waits until clients have got so many further answers.
    async fn goes_on(&self, what: &str, requests: u64) {
        let begin = Instant::now();
        let enough = self.answered.load(Ordering::Relaxed) + requests;
        until(what, async || {
            let answered = self.answered.load(Ordering::Relaxed);
            if answered >= enough { Ok(()) } else { Err(format!("{answered} of {enough} answers")) }
        })
        .await;
        println!("{what}: {requests} requests within {:?}", begin.elapsed());
    }
}

#[test]
fn three_machines_lose_a_process_a_cable_and_a_disk() {
    let work = || match enter_bridge(&format!("{SUBNET}.1")) {
        Ok(bridge) => run(disturb(&bridge)),
        Err(reason) => println!("skipped: {reason}"),
    };
    let inside = ThreadSpawner.spawn("in-namespaces", Box::new(work)).unwrap();
    assert!(inside.join().is_ok(), "the thread of the test has panicked");
}

async fn disturb(bridge: &Namespace) {
    let dir = TempDir::new().unwrap();
    let places = match places(bridge, dir.path()) {
        Ok(places) => places,
        Err(reason) => return println!("skipped: {reason}"),
    };
    let [one, two, three, four] = &places[..] else { panic!("there are four machines") };
    let cluster = Arc::<Cluster>::default();
    let (first, second, third) = tokio::join!(
        Member::start(one, "new", &[1, 2, 3]),
        Member::start(two, "new", &[1, 2, 3]),
        Member::start(three, "new", &[1, 2, 3])
    );
    for (id, member) in [(1, first), (2, second), (3, third)] {
        cluster.set(id, Some(member.unwrap()));
    }
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        clients.spawn(Arc::clone(&cluster).use_it(client));
    }
    cluster.goes_on("the new cluster serves", MANY).await;

    cluster.set(1, None);
    cluster.goes_on("two members serve without a killed one", MANY).await;
    cluster.set(1, Some(Member::start(one, "open", &[1, 2, 3]).await.unwrap()));
    cluster.goes_on("all three serve again", MANY).await;

    bridge.do_now("ip link set member-2 down");
    cluster.goes_on("two members serve without one that is cut off", FEW).await;
    bridge.do_now("ip link set member-2 up");
    let cut_off = Arc::clone(&cluster.members.lock().unwrap()[&2]);
    until("the member is back", async || cut_off.ask("get a").await).await;
    drop(cut_off);

    cluster.set(3, None);
    std::fs::remove_dir_all(three.dir.join("data")).unwrap();
    let refused = Member::start(three, "new", &[1, 2, 3]).await.err().unwrap();
    assert!(refused.contains("store 3 is refused by store"), "{refused}");
    cluster.set(4, Some(Member::start(four, "join", &[1, 2, 4]).await.unwrap()));
    let orderer = Arc::clone(&cluster.members.lock().unwrap()[&1]);
    until("member 4 has the place of member 3", async || orderer.ask("replace 3 4").await).await;
    drop(orderer);
    // From here on member 4 and one other are enough.
    cluster.set(1, None);
    cluster.goes_on("the new member and one other serve", MANY).await;

    // Each takes down what became of its last request.
    cluster.is_over.store(true, Ordering::Relaxed);
    clients.join_all().await;
    let last = Arc::clone(&cluster.members.lock().unwrap()[&4]);
    for key in KEYS {
        let begin = cluster.history.begin();
        let value = until("a last look", async || last.ask(&format!("get {key}")).await).await;
        cluster.history.read(begin, [(key.to_owned(), value.strip_prefix("value ").map(str::to_owned))]);
    }
    drop(last);
    let answered = cluster.answered.load(Ordering::Relaxed);
    cluster.members.lock().unwrap().clear();
    let history = Arc::into_inner(cluster).expect("no client is left").history.into_operations();
    let operations: usize = history.values().map(Vec::len).sum();
    println!("{answered} requests were answered, and {operations} judged");
    check(&history).unwrap_or_else(|found| panic!("the history is not linearizable:\n{found}"));
}
