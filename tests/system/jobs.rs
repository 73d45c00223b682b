//! The queue of `examples/jobs.rs` at three servers, while servers and workers are killed. Each worker is this test
//! in a process of its own.

#[expect(dead_code, reason = "its `main` runs as a program")]
#[path = "../../examples/jobs.rs"]
mod example;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::env;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use raftyard::watch::{Start, Watch};
use raftyard::{Consumer, Database, ErrorKind, Table, Timestamp, TxnError};
use testkit::wait::eventually_within;
use tokio::time::sleep;
use types::seed::Rng;

use self::example::{finish, submit, take, work};
use crate::support::program::Program;
use crate::support::settings::seed;
use crate::support::wait::TIMEOUT;
use crate::support::{Cluster, ClusterShape, run};

const READY: Table<u64, String> = Table::json("ready");
const DONE: Table<u64, String> = Table::json("done");
/// The variable of a child: its role, a space, and the servers.
const CHILD: &str = "JOBS_CHILD";
/// Each step kills one server and one worker.
const STEPS: usize = 6;
const PAUSE: Duration = Duration::from_millis(10);

#[test]
#[ignore = "make test-long runs it"]
fn each_job_is_done_once_while_servers_and_workers_die() {
    match env::var(CHILD) {
        Ok(order) => run(child(&order)),
        Err(_) => run(parent()),
    }
}

async fn parent() {
    let mut cluster = Cluster::start(ClusterShape::default().transactional().hosted()).await;
    let db = raftyard::connect(cluster.endpoints()).await.unwrap();
    let ready = db.watch(READY, Start::Now, Default::default()).await.unwrap();
    let done = db.watch(DONE, Start::Now, Default::default()).await.unwrap();
    // Other workers have a job only for a moment, so a signal may miss it.
    let (dead, of_dead) = start_holder(&cluster, &db).await;
    let (late, of_late) = start_holder(&cluster, &db).await;
    kill(dead);

    let (is_calm, end) = (Cell::new(false), Cell::new(Timestamp::MAX));
    let course = async {
        let (workers, jobs) = tokio::join!(disturb(&mut cluster, &db, &is_calm), submit_jobs(&db, &is_calm));
        await_results(&db, *jobs.keys().next_back().unwrap()).await;
        late.signal(libc::SIGCONT);
        let (status, said) = late.end();
        assert!(status.success(), "the late worker has ended with {status}:\n{said}");
        workers.into_iter().for_each(kill);
        // After that no job can come back.
        let has_no_lease = async || db.leases().list(None, 1).await.is_ok_and(|leases| leases.is_empty());
        eventually_within(TIMEOUT, "the servers end all leases", has_no_lease).await;
        end.set(db.stale_snapshot(Duration::ZERO).await.unwrap().timestamp());
        jobs
    };
    let (jobs, queued, results) = tokio::join!(course, puts(ready, &end), puts(done, &end));

    let last = *jobs.keys().next_back().unwrap();
    assert!(results.keys().copied().eq(1..=last), "of {last} jobs, these are done: {:?}", results.keys());
    for (id, texts) in &queued {
        assert_eq!(results[id], [jobs.get(id).unwrap_or(&texts[0]).to_uppercase()], "the results of job {id}");
    }
    assert_eq!(queued.len(), results.len());
    assert_eq!(db.range(READY).first().await.unwrap(), None, "the queue is not empty");
    assert!(queued[&of_dead].len() > 1 && queued[&of_late].len() > 1, "a held job has not come back");

    let mut program = crate::embedding::example("jobs");
    program.args(cluster.endpoints());
    let (status, said) = Program::run(program, "").end();
    assert!(status.success() && said.contains("60 jobs") && said.contains("Err(LeaseEnded"), "{status}: {said}");
    assert_eq!(db.range(DONE).count().await.unwrap(), last + 60);
    cluster.assert_no_panic();
    let (seed, returned) = (seed(), queued.values().filter(|texts| texts.len() > 1).count());
    println!("CHAOS_SEED={seed}: {last} jobs done once, {returned} came back, {STEPS} kills of a server and a worker");
}

/// Demands results while each server is dead. Gives the workers that live at the end.
async fn disturb(cluster: &mut Cluster, db: &Database, is_calm: &Cell<bool>) -> [Program; 3] {
    let mut rng = Rng::new(seed());
    let mut workers = [(); 3].map(|()| start("worker", cluster));
    for step in 0..STEPS {
        sleep(Duration::from_millis(1000 + rng.below(1000))).await;
        // A short pause, and one that may outlast the lease.
        workers[2].signal(if step == 1 { libc::SIGCONT } else { libc::SIGSTOP });
        cluster.stores[step % 3].kill();
        kill(std::mem::replace(&mut workers[step % 2], start("worker", cluster)));
        let before = await_results(db, 0).await;
        await_results(db, before + 20).await;
        cluster.restart(step % 3).await;
    }
    workers[2].signal(libc::SIGCONT);
    is_calm.set(true);
    workers
}

/// Gives the acknowledged jobs. It ends with one, so no job of unknown outcome has a higher id.
async fn submit_jobs(db: &Database, is_calm: &Cell<bool>) -> BTreeMap<u64, String> {
    let mut jobs = BTreeMap::new();
    loop {
        sleep(PAUSE).await;
        let text = format!("job {}", jobs.len());
        let Ok(id) = db.transact(|txn| submit(txn, &text)).await.inspect_err(excuse) else { continue };
        assert_eq!(jobs.insert(id, text), None, "two jobs have the id {id}");
        if is_calm.get() {
            return jobs;
        }
    }
}

async fn await_results(db: &Database, least: u64) -> u64 {
    eventually_within(TIMEOUT, "jobs are done", async || match db.range(DONE).count().await {
        Ok(count) if count >= least => Ok(count),
        count => Err(format!("{count:?} of {least}")),
    })
    .await
}

/// All values that each key gets until `end`.
async fn puts(mut watch: Watch<u64, String>, end: &Cell<Timestamp>) -> BTreeMap<u64, Vec<String>> {
    let mut puts = BTreeMap::<u64, Vec<String>>::new();
    loop {
        let batch = watch.next().await.unwrap().unwrap();
        for change in batch.changes {
            puts.entry(change.key).or_default().extend(change.value);
        }
        if batch.resolved >= Some(end.get()) {
            return puts;
        }
    }
}

/// Fails for an error that no fault explains, such as `AlreadyExists`.
fn excuse(error: &TxnError) {
    assert!(error.kind() != ErrorKind::Invalid || matches!(error, TxnError::LeaseEnded { .. }), "{error:?}");
}

fn start(role: &str, cluster: &Cluster) -> Program {
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", "jobs::each_job_is_done_once_while_servers_and_workers_die", "--ignored", "--nocapture"]);
    command.env(CHILD, format!("{role} {}", cluster.endpoints().join(",")));
    Program::run(command, "")
}

/// A worker that pauses in the middle of a job, and the id of that job.
async fn start_holder(cluster: &Cluster, db: &Database) -> (Program, u64) {
    db.transact(|txn| submit(txn, "held")).await.unwrap();
    let mut holder = start("holder", cluster);
    let id = holder.wait_for("holds job ").rsplit(' ').next().unwrap().parse().unwrap();
    (holder, id)
}

fn kill(worker: Program) {
    worker.signal(libc::SIGKILL);
    let (status, said) = worker.end();
    assert!(status.signal() == Some(libc::SIGKILL) && !said.contains("panicked at"), "a worker has failed:\n{said}");
}

async fn child(order: &str) {
    // SAFETY: a plain system call. It ends this process with the test.
    assert_eq!(unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) }, 0);
    let (role, servers) = order.split_once(' ').unwrap();
    let connect = async || raftyard::connect(servers.split(',')).await.inspect_err(excuse);
    let db = eventually_within(TIMEOUT, "a connection", connect).await;
    let queue = db.consumer(READY).unwrap();
    if role == "holder" {
        let keeper = db.lease(Duration::from_secs(3)).await.unwrap().keep().await.unwrap();
        let (id, _) = take(&queue, keeper.lease()).await.unwrap();
        println!("holds job {id}");
        // SAFETY: a plain system call.
        assert_eq!(unsafe { libc::raise(libc::SIGSTOP) }, 0);
        let outcome = db.transact(|txn| finish(txn, id, "late", keeper.lease())).await;
        assert!(matches!(outcome, Err(TxnError::LeaseEnded { .. })), "{outcome:?}");
    } else {
        join_all((0..4).map(|_| work_on(&db, &queue))).await;
    }
}

/// Never ends: after an error the work begins again with a new lease.
async fn work_on(db: &Database, queue: &Consumer<u64, String>) {
    loop {
        excuse(&work(db.clone(), queue.clone()).await.unwrap_err());
        sleep(PAUSE).await;
    }
}
