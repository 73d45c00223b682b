//! The network between the stores, which can be cut: every store reaches each other one through a proxy of its own, a
//! socket of the loopback interface that passes on what comes in.
//!
//! While two stores are apart their connections are broken, and new ones end as soon as they are made. The coordinator
//! and clients reach every store all the time.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use transport::{AddressResolver, ResolveError};
use types::StoreId;

use super::ports;
use super::proxy::{Proxy, pass};

/// An address, once it is found.
type Found = Pin<Box<dyn Future<Output = Result<String, ResolveError>> + Send>>;

/// The partition: stores of different sides are apart. The stores that are on no side form one more side.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sides(pub Vec<BTreeSet<StoreId>>);

impl Sides {
    fn of(&self, store: StoreId) -> Option<usize> {
        self.0.iter().position(|side| side.contains(&store))
    }

    /// Whether two stores reach each other.
    pub fn joins(&self, one: StoreId, other: StoreId) -> bool {
        self.of(one) == self.of(other)
    }
}

/// The network; clones are the same. Its proxies end with the runtime.
#[derive(Clone)]
pub struct Network(Arc<NetworkState>);

struct NetworkState {
    runtime: Handle,
    sides: watch::Sender<Sides>,
    /// How many connections there are from one store to another.
    connections: watch::Sender<BTreeMap<Pair, usize>>,
    /// Where one store reaches another; bounded by the pairs of stores.
    proxies: Mutex<BTreeMap<Pair, Proxy>>,
}

/// From one store to another.
type Pair = (StoreId, StoreId);

impl Network {
    /// A whole network, whose proxies are kept by `runtime`.
    pub fn new(runtime: Handle) -> Self {
        let sides = watch::Sender::default();
        let connections = watch::Sender::default();
        Self(Arc::new(NetworkState { runtime, sides, connections, proxies: Mutex::default() }))
    }

    /// Parts the stores, and waits until their connections are broken. An earlier partition ends.
    pub async fn part(&self, sides: Sides) {
        let mut connections = self.0.connections.subscribe();
        self.0.sides.send_replace(sides.clone());
        let is_parted = |connections: &BTreeMap<Pair, usize>| {
            connections.iter().all(|((from, to), count)| *count == 0 || sides.joins(*from, *to))
        };
        // An error would mean that the sender is gone, which `self` holds.
        drop(connections.wait_for(is_parted).await);
    }

    /// Joins all stores.
    pub fn heal(&self) {
        self.0.sides.send_replace(Sides::default());
    }

    /// How `from` finds others through this network, given how it would find them without.
    pub fn seen_from(&self, from: StoreId, outside: Arc<dyn AddressResolver>) -> Arc<dyn AddressResolver> {
        Arc::new(View { from, network: self.clone(), outside })
    }

    /// The address of the proxy from one store to another, which leads to `target` from now on.
    fn proxy(&self, pair: Pair, target: &str) -> io::Result<String> {
        let mut proxies = self.0.proxies.lock();
        let proxy = match proxies.entry(pair) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let network = self.clone();
                let carry = move |caller, target| network.clone().carry(pair, caller, target);
                new.insert(Proxy::open(&self.0.runtime, ports::ANY, carry)?)
            }
        };
        proxy.lead_to(Some(target));
        Ok(proxy.address.clone())
    }

    /// Passes a connection on, until its two stores are apart.
    async fn carry(self, (from, to): Pair, caller: TcpStream, target: String) -> io::Result<()> {
        // Counted before it reads the partition, so that a new partition waits for this connection.
        let _counted = Counted::new((from, to), self.0.connections.clone());
        let mut sides = self.0.sides.subscribe();
        tokio::select! {
            // The partition comes first, so that no byte passes between stores that are apart.
            biased;
            _ = sides.wait_for(|sides| !sides.joins(from, to)) => Ok(()),
            passed = pass(caller, target) => passed,
        }
    }
}

/// How one store finds the others.
struct View {
    from: StoreId,
    network: Network,
    outside: Arc<dyn AddressResolver>,
}

impl AddressResolver for View {
    fn resolve(&self, to: StoreId) -> Found {
        let network = self.network.clone();
        let pair = (self.from, to);
        let target = self.outside.resolve(to);
        Box::pin(async move {
            let proxy = network.proxy(pair, &target.await?);
            proxy.map_err(|error| ResolveError::Unavailable { store: to, cause: error.to_string() })
        })
    }
}

/// A connection that counts until it ends.
struct Counted {
    pair: Pair,
    connections: watch::Sender<BTreeMap<Pair, usize>>,
}

impl Counted {
    fn new(pair: Pair, connections: watch::Sender<BTreeMap<Pair, usize>>) -> Self {
        connections.send_modify(|connections| *connections.entry(pair).or_default() += 1);
        Self { pair, connections }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.connections.send_modify(|connections| *connections.entry(self.pair).or_default() -= 1);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    fn sides(sides: &[&[u64]]) -> Sides {
        Sides(sides.iter().map(|side| side.iter().copied().map(StoreId).collect()).collect())
    }

    #[test]
    fn stores_on_no_side_are_together() {
        let joins = |sides: &Sides, one, other| sides.joins(StoreId(one), StoreId(other));
        let parted = sides(&[&[1], &[2, 3]]);
        assert!(joins(&parted, 2, 3) && joins(&parted, 4, 5));
        assert!(!joins(&parted, 1, 2) && !joins(&parted, 3, 1) && !joins(&parted, 4, 1) && !joins(&parted, 3, 4));
        assert!(joins(&Sides::default(), 1, 2));
    }

    /// Finds all stores at one address.
    struct At(String);

    impl AddressResolver for At {
        fn resolve(&self, _: StoreId) -> Found {
            let address = self.0.clone();
            Box::pin(async move { Ok(address) })
        }
    }

    /// Sends back what it is sent.
    async fn echo() -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut read, mut write) = socket.split();
                    let _ = tokio::io::copy(&mut read, &mut write).await;
                });
            }
        });
        address
    }

    async fn round_trip(socket: &mut TcpStream) -> io::Result<u8> {
        socket.write_u8(7).await?;
        socket.read_u8().await
    }

    #[tokio::test]
    async fn a_cut_breaks_connections_until_it_is_healed() {
        let network = Network::new(Handle::current());
        let one = StoreId(1);
        let two = StoreId(2);
        let three = StoreId(3);
        let view = network.seen_from(one, Arc::new(At(echo().await)));
        let to_two = view.resolve(two).await.unwrap();
        let to_three = view.resolve(three).await.unwrap();
        assert_eq!(view.resolve(two).await.unwrap(), to_two, "a store keeps its proxy");
        let [mut cut, mut whole] =
            [TcpStream::connect(&to_two).await.unwrap(), TcpStream::connect(&to_three).await.unwrap()];
        assert_eq!((round_trip(&mut cut).await.unwrap(), round_trip(&mut whole).await.unwrap()), (7, 7));

        network.part(sides(&[&[2]])).await;
        assert!(cut.read_u8().await.is_err(), "the connection is broken");
        assert_eq!(round_trip(&mut whole).await.unwrap(), 7);
        let mut fresh = TcpStream::connect(&to_two).await.unwrap();
        assert!(fresh.read_u8().await.is_err(), "a new one ends at once");

        network.heal();
        let mut fresh = TcpStream::connect(&to_two).await.unwrap();
        assert_eq!(round_trip(&mut fresh).await.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_door_leads_to_where_its_store_is_now() {
        let network = Network::new(Handle::current());
        let gone = network.seen_from(StoreId(1), Arc::new(At("127.0.0.1:1".to_owned())));
        let proxy = gone.resolve(StoreId(2)).await.unwrap();
        let moved = network.seen_from(StoreId(1), Arc::new(At(echo().await)));
        assert_eq!(moved.resolve(StoreId(2)).await.unwrap(), proxy);
        assert_eq!(round_trip(&mut TcpStream::connect(&proxy).await.unwrap()).await.unwrap(), 7);
    }
}
