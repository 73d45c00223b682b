//! A job queue. When a worker dies, its job returns to the queue. `docs/reference/job-queue.md` explains it.
//!
//! It runs with a store inside, or at the servers whose addresses are its arguments.

use std::sync::Arc;
use std::time::Duration;

use raftyard::{Config, Consumer, Database, Error, LocalNetwork, Store, StoreId, Table, Transaction, TxnError};
use raftyard::{leases::Lease, watch::Start};

const LAST_ID: Table<(), u64> = Table::json("last id");
const READY: Table<u64, String> = Table::json("ready");
const DONE: Table<u64, String> = Table::json("done");

/// Adds a job, and gives its id.
pub async fn submit(txn: Transaction, work: &str) -> Result<u64, TxnError> {
    LAST_ID.add(&txn, (), 1);
    let id = LAST_ID.get(&txn, ()).await?.unwrap_or_default();
    READY.insert(&txn, id, work);
    Ok(id)
}

/// Waits for a job, and takes it out of the queue for as long as the lease lives.
pub async fn take(queue: &Consumer<u64, String>, lease: &Lease) -> Result<(u64, String), TxnError> {
    queue.take(async |txn, id, work| READY.reserve(&txn, id, lease).await.map(|()| (id, work))).await
}

/// Stores the result. Fails if the lease has ended, because another worker may have the job.
pub async fn finish(txn: Transaction, id: u64, result: &str, lease: &Lease) -> Result<(), TxnError> {
    DONE.insert(&txn, id, result);
    READY.acknowledge(&txn, id, lease).await
}

/// Does one job after the other. After an error the lease expires.
pub async fn work(db: Database, queue: Consumer<u64, String>) -> Result<(), TxnError> {
    let keeper = db.lease(Duration::from_secs(10)).await?.keep().await?;
    loop {
        let (id, work) = take(&queue, keeper.lease()).await?;
        let result = work.to_uppercase();
        db.transact(|txn| finish(txn, id, &result, keeper.lease())).await?;
    }
}

async fn open(servers: Vec<String>) -> Result<Database, Error> {
    if !servers.is_empty() {
        return Ok(raftyard::connect(servers).await?);
    }
    let config = Config::new(StoreId(1), "data/jobs", Arc::new(LocalNetwork::new())).first_start(true);
    Ok(Store::open(config.transactions().leases("raftyard/leases/"))?.database())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let db = open(std::env::args().skip(1).collect()).await?;
    let queue = db.consumer(READY)?;
    let mut results = db.watch(DONE, Start::Now, Default::default()).await?;
    for n in 0..60 {
        db.transact(async |txn| submit(txn, &format!("job {n}")).await).await?;
    }
    let unkept = db.lease(Duration::from_secs(2)).await?;
    let (late, _) = take(&queue, &unkept).await?;
    for _ in 0..16 {
        tokio::spawn(work(db.clone(), queue.clone()));
    }
    let mut done = 0;
    while done < 60
        && let Some(batch) = results.next().await
    {
        done += batch?.changes.len();
    }
    println!("{done} jobs, {} runs of take", queue.runs());
    println!("the late worker: {:?}", db.transact(|txn| finish(txn, late, "late", &unkept)).await);
    Ok(())
}
