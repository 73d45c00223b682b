//! The services Lock and Election (E12).

use futures::StreamExt;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::Fronts;
use super::calls::{Endpoint, Wire, base64, number};
use super::contention::{grant, served};
use crate::support::wait::until;
use crate::support::{ClusterShape, run};

/// Waits until the keys of the queue have had so many puts together.
async fn await_puts(port: &Endpoint, puts: i64) {
    until("the queue changes", async || {
        let pairs = port.pairs("name/").await;
        let found: i64 = pairs.iter().map(|pair| number(&pair["version"])).sum();
        if found == puts { Ok(()) } else { Err(format!("{pairs:?}")) }
    })
    .await;
}

fn ask(address: &str, wire: Wire, path: &'static str, lease: &Value, value: &str) -> JoinHandle<Value> {
    let port = Endpoint::new(address, wire);
    let request = json!({ "name": base64("name"), "lease": lease, "value": base64(value) });
    tokio::spawn(async move { port.call(path, request).await })
}

async fn locks(fronts: &Fronts, wire: Wire) {
    let port = Endpoint::new(&fronts.addresses[0], wire);
    let lock = |store: usize, lease| ask(&fronts.addresses[store], wire, "lock/lock", lease, "");
    let leases = [grant(&port, 600).await, grant(&port, 600).await, grant(&port, 600).await];
    let owner = lock(0, &Value::Null).await.unwrap();
    let mut waiters = Vec::new();
    // The last call repeats the one before it, at another server.
    for (place, lease) in [0, 1, 2, 2].into_iter().enumerate() {
        waiters.push(lock(place % 3, &leases[lease]));
        await_puts(&port, 2 + place as i64).await;
    }
    let [impatient, expired, broken, repeated] = waiters.try_into().unwrap();
    broken.abort();
    impatient.abort();
    served(&port, "lease/revoke", json!({ "ID": leases[1] })).await;
    assert_eq!(expired.await.unwrap()["error"], "mutex: session is expired");
    await_puts(&port, 3).await;
    assert!(!repeated.is_finished());
    served(&port, "lock/unlock", owner).await;
    let next = repeated.await.unwrap();
    assert_eq!(next["key"], base64(format!("name/{:x}", number(&leases[2]))), "{next}");
    served(&port, "lock/unlock", next).await;
}

async fn elections(fronts: &Fronts, wire: Wire) {
    let port = Endpoint::new(&fronts.addresses[0], wire);
    let campaign = |store: usize, value| ask(&fronts.addresses[store], wire, "election/campaign", &Value::Null, value);
    let name = json!({ "name": base64("name") });
    assert_eq!(port.call("election/leader", name.clone()).await["error"], "election: no leader");
    let first = campaign(1, "first").await.unwrap();
    let mut leaders = port.stream("election/observe", std::slice::from_ref(&name)).await;
    let mut expect = async |value| assert_eq!(leaders.next().await.unwrap()["kv"]["value"], base64(value));
    expect("first").await;
    let second = campaign(2, "second");
    await_puts(&port, 2).await;
    let proclamation = json!({ "leader": first["leader"], "value": base64("news") });
    served(&port, "election/proclaim", proclamation.clone()).await;
    served(&port, "election/resign", first).await;
    expect("news").await;
    expect("second").await;
    assert_eq!(port.call("election/proclaim", proclamation).await["error"], "election: not leader");
    assert_eq!(served(&port, "election/leader", name).await["kv"]["value"], base64("second"));
    served(&port, "election/resign", second.await.unwrap()).await;
    let third = campaign(0, "third").await.unwrap();
    expect("third").await;
    served(&port, "election/resign", third).await;
}

#[test]
fn callers_win_in_their_order_and_one_that_leaves_takes_only_its_own_put_back() {
    run(async {
        let mut fronts = Fronts::start(ClusterShape::default(), &[]).await;
        for wire in [Wire::Grpc, Wire::Json] {
            locks(&fronts, wire).await;
            elections(&fronts, wire).await;
        }
        let lock = |store: usize| ask(&fronts.addresses[store], Wire::Json, "lock/lock", &Value::Null, "");
        lock(0).await.unwrap();
        let waiters = [1; 20].map(lock);
        await_puts(&fronts.at(0), 21).await;
        fronts.cluster.stores[1].stop().await;
        for waiter in waiters {
            assert_eq!(waiter.await.unwrap()["error"], "etcdserver: server stopped");
        }
        assert_eq!(fronts.at(0).pairs("name/").await.len(), 1);
    });
}
