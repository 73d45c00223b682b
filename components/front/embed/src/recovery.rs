//! The way back after most members of a region are lost for good: [`Store::recovery_plan`] and [`Store::recover`].

use std::collections::BTreeSet;

use coordinator::member::recovery_env;
use coordinator::recovery::recover;
pub use coordinator::recovery::{Loss, LostRange, RecoverError, Recovery, Source};
use txn::Pending;
use types::StoreId;

use crate::store::Store;

/// A recovery or its dry run: a future, with [`wait`](Pending::wait) for blocking callers.
pub type RecoveryOperation = Pending<dyn Future<Output = Result<Recovery, RecoverError>> + Send>;

impl Store {
    /// Says what [`recover`](Self::recover) would lose, and changes nothing. All other members must run.
    ///
    /// # Errors
    /// See [`RecoverError`].
    pub fn recovery_plan(&self, failed: impl IntoIterator<Item = StoreId>) -> RecoveryOperation {
        self.drive_recovery(failed.into_iter().collect(), None)
    }

    /// Bans the `failed` members for ever, and serves each key again from the best replica of the others. Stops if a
    /// key would lose more than `accept`. A person must decide this: if a failed member can still start, starting it
    /// loses nothing.
    ///
    /// ```no_run
    /// # use embed as raftyard;
    /// # fn example(store: &raftyard::Store) -> Result<(), raftyard::recovery::RecoverError> {
    /// let failed = [2.into(), 3.into()];
    /// println!("{:?}", store.recovery_plan(failed).wait()?.lost);
    /// store.recover(failed, raftyard::recovery::Loss::Newest).wait()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`RecoverError`]. After an error or a crash, the same call goes on, at any surviving member.
    pub fn recover(&self, failed: impl IntoIterator<Item = StoreId>, accept: Loss) -> RecoveryOperation {
        self.drive_recovery(failed.into_iter().collect(), Some(accept))
    }

    fn drive_recovery(&self, failed: BTreeSet<StoreId>, accept: Option<Loss>) -> RecoveryOperation {
        let around = recovery_env(&self.0.node, self.cluster(), self.new_run().id);
        Pending::new(recover(around, failed, accept))
    }
}
