//! A replicated job queue. `docs/embedding.md` explains it part by part, and shows how to run it.

use std::time::SystemTime;

use raftyard::{Bytes, Config, Error, KeyRange, RawBatch, RawKv, Store, StoreId, TcpNetwork, TcpOptions};

/// Adds a job, unless its name is taken.
pub async fn add(kv: &RawKv, name: &str, work: &str) -> Result<bool, Error> {
    let (open, done) = (format!("jobs/open/{name}"), format!("jobs/done/{name}"));
    applied(kv.batch().if_absent(&open).if_absent(done).put(&open, work)).await
}

/// Commits a batch, and says whether its guards have held.
async fn applied(batch: RawBatch) -> Result<bool, Error> {
    match batch.commit().await {
        Ok(()) => Ok(true),
        Err(Error::GuardFailed { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// A job that a worker has taken.
pub struct Job {
    /// Its name.
    pub name: String,
    /// What there is to do.
    pub work: Bytes,
    /// The second in which the lease ends. Each lease of a job ends later than the one before.
    lease: [u8; 8],
}

/// Takes the first open job without a valid lease, for 30 seconds from `now`.
pub async fn take(kv: &RawKv, now: u64) -> Result<Option<Job>, Error> {
    let mut open = kv.scan(KeyRange::prefix("jobs/open/")).stream();
    while let Some((key, work)) = open.next().await.transpose()? {
        let name = String::from_utf8_lossy(&key["jobs/open/".len()..]).into_owned();
        let (lease_key, lease) = (format!("jobs/lease/{name}"), (now + 30).to_be_bytes());
        let old = kv.get(&lease_key).await?;
        if old.as_ref().is_some_and(|end| end[..] > now.to_be_bytes()[..]) {
            continue;
        }
        if applied(kv.batch().if_equal(key, &work).if_still(&lease_key, old).put(&lease_key, lease)).await? {
            return Ok(Some(Job { name, work, lease }));
        }
    }
    Ok(None)
}

/// Stores the result, unless another worker has taken the job over.
pub async fn finish(kv: &RawKv, job: &Job, result: &[u8]) -> Result<bool, Error> {
    let [open, lease, done] = ["open", "lease", "done"].map(|part| format!("jobs/{part}/{}", job.name));
    applied(kv.batch().if_equal(&lease, job.lease).delete(open).delete(lease).put(done, result)).await
}

/// Answers one line of input.
pub async fn serve(kv: &RawKv, line: &str, now: u64) -> Result<String, Error> {
    Ok(match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
        ["add", name, work] => format!("added: {}", add(kv, name, work).await?),
        ["work"] => match take(kv, now).await? {
            Some(job) => format!("{} finished: {}", job.name, finish(kv, &job, &job.work.to_ascii_uppercase()).await?),
            None => "no job".to_owned(),
        },
        ["show", name] => match &kv.get_many([format!("jobs/open/{name}"), format!("jobs/done/{name}")]).await?[..] {
            [Some(_), _] => "open".to_owned(),
            [_, Some(result)] => format!("done: {}", String::from_utf8_lossy(result)),
            _ => "unknown".to_owned(),
        },
        _ => "say add NAME WORK, work or show NAME".to_owned(),
    })
}

/// Opens one member. The first address is that of member 1, and so on.
fn open(words: &[String]) -> Result<Store, Box<dyn std::error::Error>> {
    let [id, start, addresses @ ..] = words else { return Err("usage: jobs ID new|open HOST:PORT ...".into()) };
    let (me, members) = (StoreId(id.parse()?), (1..).map(StoreId).zip(addresses));
    let (_, own) = members.clone().find(|(id, _)| *id == me).ok_or("this member has no address")?;
    let network = TcpNetwork::start(members.clone(), TcpOptions { listen: own.clone(), ..Default::default() })?;
    let config = Config::new(me, format!("jobs-{me}"), network).members(members.map(|(id, _)| id));
    Ok(Store::open(config.keep_together("jobs/").first_start(start == "new"))?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let store = open(&Vec::from_iter(std::env::args().skip(1))).map_err(|error| error.to_string())?;
    for line in std::io::stdin().lines() {
        let answer = serve(&store.raw(), &line?, SystemTime::UNIX_EPOCH.elapsed()?.as_secs()).await;
        println!("{}", answer.unwrap_or_else(|error| format!("{}: {error}", error.code())));
    }
    Ok(store.shutdown().await?)
}
