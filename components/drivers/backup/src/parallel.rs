//! A bounded number of jobs at a time.

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

use crate::error::Result;

pub(crate) type Job<'a> = BoxFuture<'a, Result<()>>;

/// The chunks that are in work at a time. Each takes up to 64 MiB.
pub(crate) const WORKERS: usize = 3;

/// Starts the jobs in their order, and takes the next one from `next` only when it can start. The first error drops all other jobs.
pub(crate) async fn in_parallel<'a>(limit: usize, next: &mut (dyn FnMut() -> Option<Job<'a>> + Send)) -> Result<()> {
    let mut running = FuturesUnordered::new();
    while let Some(job) = next() {
        running.push(job);
        if running.len() >= limit {
            running.next().await.transpose()?;
        }
    }
    while running.next().await.transpose()?.is_some() {}
    Ok(())
}
