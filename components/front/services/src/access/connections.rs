//! Counts each connection of a port in the share of its user (J19).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use axum::http::{Extensions, Uri};
use parking_lot::Mutex;
use rights::{Caller, Denial, Port, Share, Shares};
use tokio::sync::Notify;

use super::{Access, Judge};

/// Connections without a user get one in so many places of the port.
const SHARE_OF_STRANGERS: usize = 16;
const STRANGERS: &str = "too many connections have no user: log in, or ask for `raftyard ctl user add USER`";

/// The connections of one port.
struct Connections {
    judge: Judge,
    port: Port,
    shares: Shares,
    /// Those without a user, the oldest first, and the number of the last one.
    strangers: Mutex<(BTreeMap<u64, Arc<Login>>, u64)>,
}

/// Stands in the notes of a connection.
#[derive(Default)]
struct Login {
    /// The first user who has logged in on the connection, or has shown a token.
    user: OnceLock<Arc<str>>,
    /// Rings after that, and when a stranger loses its place.
    bell: Notify,
}

/// For whom a connection counts.
#[derive(PartialEq)]
enum Holder {
    /// Root, a store, or any caller while rights are off.
    Root,
    User(Arc<str>),
    Stranger,
}

/// A connection's place, until it is dropped.
struct Place {
    connections: Arc<Connections>,
    holder: Holder,
    _share: Option<Share>,
    /// Its number among the strangers; 0 for any other.
    number: u64,
}

impl Judge {
    /// Divides the connections of a port, which takes at most so many.
    pub fn admission(&self, port: Port, most: usize) -> crate::port::Admission {
        let shares = Shares::new(if port == Port::Etcd { "etcd connections" } else { "connections" }, most);
        self.report(&shares);
        let connections = Arc::new(Connections { judge: self.clone(), port, shares, strangers: Mutex::default() });
        Arc::new(move |connection| {
            let caller = connection.at_port(port);
            let access = connections.judge.access(caller, Uri::from_static("/"));
            let login = connection.notes::<Login>();
            let place = connections.enter(connections.holder(&access, &login), &access, &login)?;
            Ok(Box::pin(place.keep(access, login)))
        })
    }
}

/// Lets the connection of a request count for a user who has a password.
pub(crate) fn claim_connection(extensions: &Extensions, user: &Arc<str>) {
    let Some(login) = extensions.get::<net::Caller>().map(net::Caller::notes::<Login>) else { return };
    if login.user.get().is_none() && login.user.set(Arc::clone(user)).is_ok() {
        login.bell.notify_one();
    }
}

impl Connections {
    /// Also a server that does not know the present policy goes by its copy.
    fn holder(&self, access: &Access, login: &Login) -> Holder {
        let rules = self.judge.rules();
        let shown = rules.rights_of(access.caller().unwrap_or(&Caller::default()));
        let name = login.user.get().or(shown.shared_user());
        match name.and_then(|name| Some((name, rules.policy().users.get(&**name)?))) {
            _ if !rules.policy().enabled => Holder::Root,
            Some((_, user)) if user.roles.contains(rights::ROOT) => Holder::Root,
            Some((name, _)) => Holder::User(Arc::clone(name)),
            None if shown.is_root() => Holder::Root,
            None => Holder::Stranger,
        }
    }

    fn enter(self: &Arc<Self>, holder: Holder, access: &Access, login: &Arc<Login>) -> Result<Place, String> {
        let user = if let Holder::User(user) = &holder { Some(user) } else { None };
        let share = match self.shares.take(user, 1) {
            Ok(share) => Some(share),
            // The port itself has a place for it.
            Err(Denial::Full) => None,
            Err(Denial::Share(sentence)) => {
                let name = user.map_or("", |name| name);
                access.audit_refusal(&format!("the user {name:?} has its share of the {}", self.shares.what()));
                return Err(sentence);
            }
        };
        let number = if holder == Holder::Stranger { self.add_stranger(access, login)? } else { 0 };
        Ok(Place { connections: Arc::clone(self), holder, _share: share, number })
    }

    fn add_stranger(&self, access: &Access, login: &Arc<Login>) -> Result<u64, String> {
        let (strangers, last) = &mut *self.strangers.lock();
        if strangers.len() >= self.shares.most().div_ceil(SHARE_OF_STRANGERS) {
            // The new one may be about to log in, and may be root. Otherwise a refusal is better: its client backs off.
            let rules = self.judge.rules();
            if self.port != Port::Etcd || rules.policy().users.values().all(|user| user.password.is_none()) {
                access.audit_refusal(&STRANGERS);
                return Err(STRANGERS.to_owned());
            }
            strangers.pop_first().into_iter().for_each(|(_, oldest)| oldest.bell.notify_one());
        }
        *last += 1;
        strangers.insert(*last, Arc::clone(login));
        Ok(*last)
    }
}

impl Place {
    /// Follows logins and policies. Completes when the connection has no place any more.
    async fn keep(mut self, mut access: Access, login: Arc<Login>) {
        let connections = Arc::clone(&self.connections);
        loop {
            tokio::select! {
                () = access.changed() => {}
                () = login.bell.notified() => {}
            }
            let holder = connections.holder(&access, &login);
            if holder != self.holder {
                // First: the old place must not count against the new one.
                drop(self);
                let Ok(place) = connections.enter(holder, &access, &login) else { return };
                self = place;
            } else if holder == Holder::Stranger && !connections.strangers.lock().0.contains_key(&self.number) {
                return;
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.connections.strangers.lock().0.remove(&self.number);
    }
}
