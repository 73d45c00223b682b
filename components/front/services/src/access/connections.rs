//! Divides a port's limit of connections among the users, so that one application that leaks connections cannot lock
//! the others out (J19).
//!
//! A user's *share* is the part of the limit that it may hold: at most as many connections as are still free, so a
//! single user gets half. A connection counts for the user of its certificate, or for the first user who logs in on it.
//! A connection without a user is *anonymous*. Root and the stores have no share, and only the port's limit applies to
//! them.
//!
//! For example, an etcd client with a password connects, and is anonymous at first. When it logs in as `shop`, the
//! connection moves into the share of `shop`. If the anonymous connections have used up their places at such a port, a
//! new one evicts an old one. Otherwise not even root could connect and log in. A *machine* is an IP address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use axum::http::{Extensions, Uri};
use parking_lot::Mutex;
use rights::{Denial, Port, Share, Shares};
use tokio::sync::Notify;

use super::{Access, Authorizer};

/// Anonymous connections can always use the port's limit divided by this number.
const ANONYMOUS_SHARE: usize = 16;
/// At a port where clients can log in with a password, the anonymous connections also get a user's share, under this
/// name.
const NO_LOGIN: &str = "(no login)";
/// A new connection from a machine that has the most anonymous connections, or one fewer, evicts an old one at most
/// once in this time. The evicted client connects again at once. It must then be refused, so that it backs off and does
/// not evict the next one.
const PUSH_INTERVAL: Duration = Duration::from_millis(100);
const TOO_MANY_ANONYMOUS: &str = "too many connections have no user: log in, or ask for `raftyard ctl user add USER`";

/// The connections of one port.
struct Connections {
    authorizer: Authorizer,
    port: Port,
    shares: Shares,
    anonymous: Mutex<AnonymousConnections>,
}

/// The anonymous connections of one port.
#[derive(Default)]
struct AnonymousConnections {
    /// The connections of each IP address. Their numbers rise with time, so the oldest connection comes first.
    machines: BTreeMap<Option<IpAddr>, BTreeMap<u64, Arc<Login>>>,
    count: usize,
    last_number: u64,
    last_push: Option<Instant>,
}

/// The login state of one connection. It is stored with the connection (`net::Caller::notes`), where requests find it.
#[derive(Default)]
struct Login {
    connections: OnceLock<Arc<Connections>>,
    /// The first user who has logged in on the connection, or has sent the auth token of an earlier login.
    user: OnceLock<Arc<str>>,
    /// Wakes the connection's task after a login, and when the connection is evicted.
    wake_up: Notify,
}

/// The party against whose share a connection counts.
#[derive(PartialEq)]
enum Holder {
    /// Root, a store, or any caller while authentication is disabled.
    Root,
    User(Arc<str>),
    Anonymous,
}

/// A connection's entry in the counts of the port. Dropping it frees the place.
struct Place {
    connections: Arc<Connections>,
    holder: Holder,
    _share: Option<Share>,
    /// The IP address and the number of an anonymous connection: its key in `AnonymousConnections`.
    anonymous_id: Option<(Option<IpAddr>, u64)>,
}

impl Authorizer {
    /// Returns the function that admits or refuses each new connection of a port. The port takes at most `most`
    /// connections.
    pub fn admission(&self, port: Port, most: usize) -> crate::port::Admission {
        let shares = Shares::new(if port == Port::Etcd { "etcd connections" } else { "connections" }, most);
        self.report(&shares);
        let connections = Arc::new(Connections { authorizer: self.clone(), port, shares, anonymous: Mutex::default() });
        Arc::new(move |connection| {
            let access = connections.authorizer.access(connection.at_port(port), Uri::from_static("/"));
            let login = connection.notes::<Login>();
            login.connections.get_or_init(|| Arc::clone(&connections));
            let place = connections.enter(connections.holder(&access, login.user.get()), &access, &login)?;
            Ok(Box::pin(place.keep(access, login)))
        })
    }
}

/// Moves the connection of a request into the share of `user`, who has logged in or has sent its auth token. Only the
/// first user of a connection counts.
///
/// # Errors
/// The user has used its share up. The connection then stays open and counts as before, because the client of a closed
/// connection would connect again at once.
pub(crate) fn claim_connection(extensions: &Extensions, user: &Arc<str>) -> Result<(), String> {
    let Some(connection) = extensions.get::<net::Caller>() else { return Ok(()) };
    let login = connection.notes::<Login>();
    let Some(connections) = login.connections.get() else { return Ok(()) };
    if login.user.get().is_some() {
        return Ok(());
    }
    let access = connections.authorizer.access(connection.at_port(connections.port), Uri::from_static("/"));
    let holder = connections.holder(&access, Some(user));
    if holder != connections.holder(&access, None) {
        connections.take(&holder, &access)?;
    }
    login.user.get_or_init(|| Arc::clone(user));
    login.wake_up.notify_one();
    Ok(())
}

impl Connections {
    /// Returns for whom a connection counts. This uses the server's copy of the policy, even if that may be outdated.
    fn holder(&self, access: &Access, login: Option<&Arc<str>>) -> Holder {
        let rules = self.authorizer.rules();
        if !rules.policy().enabled {
            return Holder::Root;
        }
        let Some(caller) = access.caller() else { return Holder::Root };
        let shown = rules.rights_of(caller);
        match login.or(shown.shared_user()).and_then(|name| Some((name, rules.policy().users.get(&**name)?))) {
            Some((_, user)) if user.roles.contains(rights::ROOT) => Holder::Root,
            Some((name, _)) => Holder::User(Arc::clone(name)),
            None if shown.is_root() => Holder::Root,
            None => Holder::Anonymous,
        }
    }

    fn take(&self, holder: &Holder, access: &Access) -> Result<Option<Share>, String> {
        let user = if let Holder::User(user) = holder { Some(user) } else { None };
        match self.shares.take(user, 1) {
            Ok(share) => Ok(Some(share)),
            // The listener enforces the port's own limit, and has already accepted this connection.
            Err(Denial::Full) => Ok(None),
            Err(Denial::Share(sentence)) => {
                let name = user.map_or("", |name| name);
                access.audit_refusal(&format!("the user {name:?} has its share of the {}", self.shares.what()));
                Err(sentence)
            }
        }
    }

    fn enter(self: &Arc<Self>, holder: Holder, access: &Access, login: &Arc<Login>) -> Result<Place, String> {
        let connections = Arc::clone(self);
        if holder != Holder::Anonymous {
            return Ok(Place { connections, _share: self.take(&holder, access)?, holder, anonymous_id: None });
        }
        let has_passwords = || self.authorizer.rules().policy().users.values().any(|user| user.password.is_some());
        let may_log_in = self.port == Port::Etcd && has_passwords();
        let share = if may_log_in { self.shares.take(Some(&NO_LOGIN.into()), 1).ok() } else { None };
        let machine = access.caller().and_then(|caller| Some(caller.address?.ip()));
        let mut anonymous = self.anonymous.lock();
        let has_room = share.is_some() || anonymous.count < self.shares.most().div_ceil(ANONYMOUS_SHARE);
        // The new connection may be root's, which has not logged in yet. So it evicts an old anonymous connection.
        if !(has_room || may_log_in && anonymous.push_out(machine)) {
            access.audit_refusal(&TOO_MANY_ANONYMOUS);
            return Err(TOO_MANY_ANONYMOUS.to_owned());
        }
        let anonymous_id = Some((machine, anonymous.add(machine, login)));
        let share = share.or_else(|| self.shares.take(None, 1).ok());
        Ok(Place { connections, holder, _share: share, anonymous_id })
    }
}

impl AnonymousConnections {
    fn add(&mut self, machine: Option<IpAddr>, login: &Arc<Login>) -> u64 {
        self.count += 1;
        self.last_number += 1;
        self.machines.entry(machine).or_default().insert(self.last_number, Arc::clone(login));
        self.last_number
    }

    fn remove(&mut self, (machine, number): (Option<IpAddr>, u64)) -> Option<Arc<Login>> {
        let own = self.machines.get_mut(&machine)?;
        let login = own.remove(&number)?;
        if own.is_empty() {
            self.machines.remove(&machine);
        }
        self.count -= 1;
        Some(login)
    }

    /// Evicts the oldest connection of the machine that has the most, to make room for a new connection from `machine`.
    /// Returns whether a connection was evicted.
    fn push_out(&mut self, machine: Option<IpAddr>) -> bool {
        let largest = self.machines.iter().max_by_key(|(_, own)| own.len());
        let Some((&largest, Some(&oldest), most)) = largest.map(|(at, own)| (at, own.keys().next(), own.len())) else {
            return false;
        };
        if self.machines.get(&machine).map_or(0, BTreeMap::len) + 1 >= most {
            if self.last_push.is_some_and(|last| last.elapsed() < PUSH_INTERVAL) {
                return false;
            }
            self.last_push = Some(Instant::now());
        }
        self.remove((largest, oldest)).inspect(|login| login.wake_up.notify_one()).is_some()
    }
}

impl Place {
    /// Moves the connection to the right share after each login and each change of the policy. Completes when the
    /// connection must be closed: it was evicted, or its new holder has no room.
    async fn keep(mut self, mut access: Access, login: Arc<Login>) {
        let connections = Arc::clone(&self.connections);
        let has_place = |(machine, number): (_, u64)| {
            connections.anonymous.lock().machines.get(&machine).is_some_and(|own| own.contains_key(&number))
        };
        loop {
            tokio::select! {
                () = access.changed() => {}
                () = login.wake_up.notified() => {}
            }
            let holder = connections.holder(&access, login.user.get());
            if holder != self.holder {
                // Free the old place first, so that it does not count against the new one.
                drop(self);
                let Ok(place) = connections.enter(holder, &access, &login) else { return };
                self = place;
            } else if !self.anonymous_id.is_none_or(has_place) {
                return;
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Some(anonymous_id) = self.anonymous_id {
            self.connections.anonymous.lock().remove(anonymous_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_with_few_anonymous_connections_always_pushes_one_of_the_largest_out() {
        let [leaky, other] = [1, 2].map(|last| Some(IpAddr::from([192, 0, 2, last])));
        let mut anonymous = AnonymousConnections::default();
        (0..8).for_each(|_| _ = anonymous.add(leaky, &Arc::default()));
        assert!(anonymous.push_out(leaky));
        anonymous.last_push = Some(Instant::now() + Duration::from_secs(3600));
        assert!(!anonymous.push_out(leaky));
        while anonymous.push_out(other) {
            anonymous.add(other, &Arc::default());
        }
        assert_eq!(Vec::from_iter(anonymous.machines[&leaky].keys().copied()), [5, 6, 7, 8]);
        assert_eq!(anonymous.count, 7);
    }
}
