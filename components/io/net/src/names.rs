//! The addresses of host names.
//!
//! A lookup can take longer than a caller waits. So it runs on a thread of its own, one at a time for each host, and
//! its result serves later callers. The last addresses of a host also serve while the name servers are slow or fail.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::limits;

/// A process has one resolver, so all its connections share what the resolver has said.
pub(crate) static SYSTEM: LazyLock<Names> =
    LazyLock::new(|| Names::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// Looks hosts up, and remembers their addresses.
pub(crate) struct Names {
    lookup: Arc<Lookup>,
    hosts: Mutex<HashMap<String, watch::Sender<Host>>>,
}

#[derive(Default)]
struct Host {
    /// The result of the last lookup that found any.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup found none.
    failure: Option<String>,
    is_looked_up: bool,
}

impl Names {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self { lookup: Arc::new(lookup), hosts: Mutex::default() }
    }

    /// One address at least, in the order of the resolver; or why there is none.
    pub(crate) async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, String> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let mut state = self.look_up(host);
        let is_known = !state.borrow().addresses.is_empty();
        let limit = if is_known { limits::REFRESH_TIMEOUT } else { limits::LOOKUP_TIMEOUT };
        let is_late = timeout(limit, state.wait_for(|host| !host.is_looked_up)).await.is_err();
        let Host { addresses, failure, .. } = &*state.borrow();
        if !addresses.is_empty() {
            let mut addresses = addresses.clone();
            addresses.iter_mut().for_each(|address| address.set_port(port));
            return Ok(addresses);
        }
        Err(failure.clone().filter(|_| !is_late).unwrap_or_else(|| format!("no name server answers within {limit:?}")))
    }

    /// Begins a lookup, unless one is under way.
    fn look_up(&self, host: &str) -> watch::Receiver<Host> {
        let state = {
            let mut hosts = self.hosts.lock();
            if hosts.len() >= limits::MAX_HOSTS && !hosts.contains_key(host) {
                hosts.retain(|_, state| state.borrow().is_looked_up);
            }
            hosts.entry(host.to_owned()).or_default().clone()
        };
        if state.send_if_modified(|host| !std::mem::replace(&mut host.is_looked_up, true)) {
            let lookup = Arc::clone(&self.lookup);
            let host = host.to_owned();
            let shared = state.clone();
            let thread = std::thread::Builder::new().name("lookup".to_owned());
            #[expect(
                clippy::disallowed_methods,
                reason = "a runtime that ends waits for its blocking tasks, and so for a name server"
            )]
            let started = thread.spawn(move || end(&shared, lookup(&host)));
            if let Err(error) = started {
                end(&state, Err(error));
            }
        }
        state.subscribe()
    }
}

fn end(state: &watch::Sender<Host>, found: io::Result<Vec<SocketAddr>>) {
    state.send_modify(|host| {
        host.is_looked_up = false;
        match found {
            Ok(addresses) if addresses.is_empty() => host.failure = Some("the name has no address".to_owned()),
            Ok(addresses) => (host.addresses, host.failure) = (addresses, None),
            Err(error) => host.failure = Some(error.to_string()),
        }
    });
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::mpsc::{Sender, channel};

    use futures::FutureExt;
    use testkit::wait::eventually;

    use super::*;

    /// Names whose lookups end when the test gives them a result.
    fn names() -> (Names, Sender<io::Result<Vec<SocketAddr>>>) {
        let (answer, answers) = channel();
        let answers = Mutex::new(answers);
        (Names::new(move |_| answers.lock().recv().unwrap_or(Ok(Vec::new()))), answer)
    }

    fn at(last: u8, port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], port))]
    }

    #[tokio::test]
    async fn the_first_lookup_may_take_longer_than_a_connection() {
        let (names, answer) = names();
        let late = async {
            tokio::time::sleep(limits::CONNECT_TIMEOUT + limits::REFRESH_TIMEOUT).await;
            answer.send(Ok(at(1, 0))).unwrap();
        };
        assert_eq!(tokio::join!(names.addresses("store", 7), late).0, Ok(at(1, 7)));
    }

    #[tokio::test]
    async fn the_last_addresses_serve_while_name_servers_are_silent_or_fail() {
        let (names, answer) = names();
        let is_over = || !names.hosts.lock()["store"].borrow().is_looked_up;
        assert_eq!(names.addresses("store", 7).now_or_never(), None, "this caller gives up");
        answer.send(Ok(at(1, 0))).unwrap();
        eventually("the lookup ends without its caller", is_over).await;
        assert_eq!(names.addresses("store", 7).await, Ok(at(1, 7)));
        assert_eq!(names.addresses("store", 8).await, Ok(at(1, 8)));

        answer.send(Err(io::Error::other("try again"))).unwrap();
        eventually("both callers began one lookup", is_over).await;
        assert_eq!(names.addresses("store", 7).await, Ok(at(1, 7)));

        answer.send(Ok(at(2, 0))).unwrap();
        eventually("the host has moved", is_over).await;
        assert_eq!(names.addresses("store", 7).await, Ok(at(2, 7)));
    }

    #[tokio::test]
    async fn an_unknown_name_fails_with_the_reason_and_an_address_needs_no_lookup() {
        let (names, answer) = names();
        assert_eq!(names.addresses("127.0.0.3", 7).await, Ok(at(3, 7)));
        answer.send(Err(io::Error::other("no such name"))).unwrap();
        assert_eq!(names.addresses("store", 7).await, Err("no such name".to_owned()));
    }
}
