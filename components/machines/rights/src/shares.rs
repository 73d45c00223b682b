//! Divides a bound of a server among its users (J19).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

/// Users leave one in so many places to root and to the stores.
const RESERVED: usize = 8;
/// A report names so many users.
const MAX_REPORTED: usize = 8;

/// Things that clients hold, such as watches. A user may hold no more of them than are still free: the first user gets
/// half of the bound, and the second one a quarter. Clones are the same.
#[derive(Clone)]
pub struct Shares {
    what: &'static str,
    most: usize,
    held: Arc<Mutex<Held>>,
}

#[derive(Default)]
struct Held {
    total: usize,
    users: BTreeMap<Arc<str>, usize>,
}

fn lock(held: &Mutex<Held>) -> MutexGuard<'_, Held> {
    held.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A part of the bound, until it is dropped.
pub struct Share {
    held: Arc<Mutex<Held>>,
    user: Option<Arc<str>>,
    count: usize,
}

/// Why a caller gets no share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The bound itself is reached.
    Full,
    /// The user has all of its share. The sentence names the user, and the way out.
    Share(String),
}

impl Denial {
    /// The sentence for the caller. `full` is the one for the bound itself.
    pub fn sentence(self, full: String) -> String {
        match self {
            Self::Full => full,
            Self::Share(sentence) => sentence,
        }
    }
}

/// What one user holds of one bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Holding {
    /// The user.
    pub user: String,
    /// Such as `etcd watches`.
    pub what: String,
    /// How many the user has.
    pub held: u64,
    /// How many the user may have, beside those that the others have now.
    pub share: u64,
}

impl Holding {
    /// Whether the user has 80 % of its share.
    pub fn is_near(&self) -> bool {
        self.held.saturating_mul(5) >= self.share.saturating_mul(4)
    }
}

impl Shares {
    /// `what` names the things in the plural.
    pub fn new(what: &'static str, most: usize) -> Self {
        Self { what, most, held: Arc::default() }
    }

    /// The name of the things.
    pub fn what(&self) -> &'static str {
        self.what
    }

    /// The bound.
    pub fn most(&self) -> usize {
        self.most
    }

    /// Takes so many for a user. Without a user, only the bound counts.
    ///
    /// # Errors
    /// See [`Denial`].
    pub fn take(&self, user: Option<&Arc<str>>, count: usize) -> Result<Share, Denial> {
        let mut held = lock(&self.held);
        if let Some(user) = user {
            let own = held.users.get(user).copied().unwrap_or(0);
            if count > self.room(held.total, own) {
                let Self { what, most, .. } = self;
                let others = held.total.saturating_sub(own);
                return Err(Denial::Share(format!(
                    "the user {user:?} has its share of the {what}: it holds {own} of {most}, and others hold {others}; \
                     end those that it does not need, or see `raftyard ctl top --by client`"
                )));
            }
            held.users.insert(Arc::clone(user), own + count);
        } else if held.total + count > self.most {
            return Err(Denial::Full);
        }
        held.total += count;
        Ok(Share { held: Arc::clone(&self.held), user: user.cloned(), count })
    }

    /// How many more a user may take.
    fn room(&self, total: usize, own: usize) -> usize {
        let until_equal = self.most.saturating_sub(total + own).div_ceil(2);
        until_equal.min((self.most - self.most / RESERVED).saturating_sub(total))
    }

    /// Replaces all counts, for things whose shares are [kept](Share::keep). Several servers give these out, so a user
    /// may have more than half. That excess takes nothing from the other users.
    pub fn recount(&self, users: BTreeMap<Arc<str>, usize>, without_user: usize) {
        let total = without_user + users.values().map(|own| self.most.div_ceil(2).min(*own)).sum::<usize>();
        *lock(&self.held) = Held { total, users };
    }

    /// The users that hold most, the largest first.
    pub fn holdings(&self) -> Vec<Holding> {
        let held = lock(&self.held);
        let mut users = Vec::from_iter(&held.users);
        users.sort_by_key(|(_, own)| Reverse(**own));
        let holding = |(user, own): (&Arc<str>, &usize)| Holding {
            user: user.to_string(),
            what: self.what.to_owned(),
            held: *own as u64,
            share: (own + self.room(held.total, *own)).min(self.most.div_ceil(2)) as u64,
        };
        users.into_iter().take(MAX_REPORTED).map(holding).collect()
    }
}

impl Share {
    /// Lets the share count until the next [recount](Shares::recount).
    pub fn keep(mut self) {
        self.count = 0;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut held = lock(&self.held);
        held.total -= self.count;
        let Some(user) = &self.user else { return };
        match held.users.get_mut(user) {
            Some(own) if *own > self.count => *own -= self.count,
            _ => drop(held.users.remove(user)),
        }
    }
}
