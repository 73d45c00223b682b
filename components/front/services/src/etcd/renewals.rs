//! Limits the number of lease keep-alives that are in progress at a server.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rights::Rights;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// The limit. Keep-alives that wait for a slow disk must leave room for other calls in the server's limit of requests.
const MAX_RENEWALS: usize = 8192;

pub(super) struct Renewals {
    all: Semaphore,
    /// Each user may hold half of the `MAX_RENEWALS` places, so that its backlog does not block the keep-alives of
    /// other users (J19).
    users: Mutex<BTreeMap<Arc<str>, Weak<Semaphore>>>,
}

impl Renewals {
    pub(super) fn new() -> Self {
        Self { all: Semaphore::new(MAX_RENEWALS), users: Mutex::default() }
    }

    /// Waits for a place of the user, and then for one of the server. Dropping the result frees both.
    pub(super) async fn enter(&self, rights: &Rights) -> (Option<OwnedSemaphorePermit>, Option<SemaphorePermit<'_>>) {
        let own = match rights.limited_user() {
            Some(user) => self.of_user(user).acquire_owned().await.ok(),
            None => None,
        };
        (own, self.all.acquire().await.ok())
    }

    fn of_user(&self, user: &Arc<str>) -> Arc<Semaphore> {
        let mut users = self.users.lock();
        users.get(user).and_then(Weak::upgrade).unwrap_or_else(|| {
            users.retain(|_, places| places.strong_count() > 0);
            let places = Arc::new(Semaphore::new(MAX_RENEWALS / 2));
            users.insert(Arc::clone(user), Arc::downgrade(&places));
            places
        })
    }
}
