//! Leader election for programs, as in etcd. An election is a distributed lock whose holder publishes a value, such as
//! its address. Observers follow the holder. This has nothing to do with raft's elections.

use std::time::Duration;

use futures::FutureExt;
use types::range::copied;

use super::lock::Lock;
use super::queue::{Leader, Queue};
use super::registry::Leases;
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};

/// Chooses one leader among processes. An election is the [`Lock`] of the same name. Cheap to clone.
#[derive(Clone)]
pub struct Election(Queue);

/// Follows the leader of an [`Election`].
pub struct Observer {
    queue: Queue,
    /// The last result of `changed`; `None` before the first one.
    told: Option<Option<Leader>>,
}

impl Leases {
    /// Returns the election with this name. Sends no request.
    ///
    /// # Errors
    /// `Request` if the name is empty, or longer than 1 KiB.
    pub fn election(&self, name: &[u8]) -> Result<Election, Error> {
        Queue::new(self, name).map(Election)
    }
}

impl Election {
    /// Waits until the caller is the leader. Observers then see `value`, for example the leader's address. To resign,
    /// release the lock. A candidate whose process has died loses its place after `ttl`.
    ///
    /// The wait has no timeout, and lasts through outages. To give up, drop the future.
    ///
    /// # Errors
    /// The errors of a transaction, if the election cannot be joined. After any error the caller is no candidate.
    pub fn campaign(&self, value: impl AsRef<[u8]>, ttl: Duration) -> TxnOperation<'static, Lock> {
        let queue = self.0.clone();
        let value = copied(value);
        Pending(async move { Lock::take(&queue, &value, ttl).await }.boxed())
    }

    /// Returns the present leader, if there is one. A dead leader shows until its lease has ended.
    ///
    /// # Errors
    /// The errors of a read.
    pub fn leader(&self) -> TxnOperation<'_, Option<Leader>> {
        Pending(async move { self.0.first(&self.0.leases.snapshot().await?).await }.boxed())
    }

    /// Returns an observer that has seen nothing yet.
    pub fn observe(&self) -> Observer {
        Observer { queue: self.0.clone(), told: None }
    }
}

impl Observer {
    /// The first call returns the present leader. Each later call waits until the leader or its value differs from the
    /// last result. The leaders' fencing tokens never go back, but a leader that has come and gone between two calls is
    /// left out. Dropping the future loses nothing.
    ///
    /// # Errors
    /// `Request` when the store is closed. The wait has no timeout, and lasts through outages.
    pub fn changed(&mut self) -> TxnOperation<'_, Option<Leader>> {
        let changed = async move {
            loop {
                let leader = self.queue.try_or_back_off(self.look()).await?.flatten();
                if let Some(leader) = leader {
                    self.told = Some(leader.clone());
                    return Ok(leader);
                }
            }
        };
        Pending(changed.boxed())
    }

    /// Returns the present leader if it differs from the last result. Otherwise waits for a write that may change the
    /// leader, and returns `None`, so that the caller reads again.
    async fn look(&self) -> Result<Option<Option<Leader>>, Error> {
        let snapshot = self.queue.leases.snapshot().await?;
        let leader = self.queue.first(&snapshot).await?;
        if self.told.as_ref() != Some(&leader) {
            return Ok(Some(leader));
        }
        let range = leader.map_or_else(|| self.queue.range(), |leader| self.queue.only(leader.token));
        self.queue.await_change(range, snapshot.timestamp()).await.map(|()| None)
    }
}
