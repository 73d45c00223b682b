//! A server that lacks the present policy gives no keys (J18).

use std::fs;

use client::http::{Method, request};
use proto::feed::WatchRequest;
use proto::feed::feed_client::FeedClient;
use proto::kvrpcpb::{GetRequest, UnsafeDestroyRangeRequest};
use proto::tikvpb::tikv_client::TikvClient;
use proto::txn::LayerRequest;
use proto::txn::layers_client::LayersClient;
use testkit::ports::free_address;
use tokio::net::TcpStream;
use tonic::Code;

use super::{ADMIN, Guarded, STORE, raw, transactional};
use crate::support::process::Process;
use crate::support::wait::{TIMEOUT, until};
use crate::support::{ClusterShape, run};

/// For these, a server asks the others with its own certificate.
const PAGES: [&str; 6] =
    ["/top?cluster=true", "/slow?cluster=true", "/du?cluster=true", "/overview", "/heat", "/traffic/stores"];

/// The status of the first answer at a status port.
pub(super) async fn page(guarded: &Guarded, store: usize, name: &str, path: &str) -> u16 {
    let address = &guarded.cluster.stores[store].status_address;
    let security = guarded.security(name);
    let ask = async || request(address, Method::Get, path, None, TIMEOUT, &security).await;
    until("the status port answers", async || ask().await.map_err(|error| error.to_string())).await.status
}

/// Waits until the second server gives this status to a certificate without a user.
async fn until_page(guarded: &Guarded, path: &str, wanted: u16) {
    until("the server refuses", async || match page(guarded, 1, "shop", path).await {
        status if status == wanted => Ok(()),
        status => Err(format!("{path} gives {status}")),
    })
    .await;
}

#[test]
fn a_removed_server_sends_its_clients_to_the_others() {
    run(async {
        let guarded = Guarded::start(ClusterShape { spare_stores: 1, ..transactional(1) }).await;
        guarded.ctl(STORE, &["kv", "put", "blog/draft", "private"]).unwrap();
        let shop = guarded.channel("shop", guarded.address(1));
        let watch = async || FeedClient::new(shop.clone()).watch(WatchRequest::default()).await;
        let mut earlier = watch().await.unwrap().into_inner();
        TcpStream::connect(&guarded.etcd[1]).await.unwrap();

        let id = guarded.cluster.store_id(1).await.to_string();
        until("the drain begins", async || guarded.ctl(STORE, &["store", "remove", &id, "--yes"])).await;
        let end = until("the open watch ends", async || earlier.message().await.err().ok_or("it goes on".into())).await;
        assert_eq!(end.code(), Code::Unavailable, "{end}");
        // The members may have ended the watch before the server has learned of its removal.
        until_page(&guarded, "/top", 503).await;
        guarded.enable().await;

        let refusal = watch().await.unwrap_err();
        assert!(refusal.code() == Code::Unavailable && refusal.message().contains("has left"), "{refusal}");
        let mut kv = TikvClient::new(shop.clone());
        let answer = kv.kv_get(GetRequest::default()).await.unwrap().into_inner();
        assert!(answer.region_error.unwrap().region_not_found.is_some(), "a client with an old route must try again");
        let all = UnsafeDestroyRangeRequest { start_key: "a".into(), end_key: "c".into(), ..Default::default() };
        assert_ne!(kv.unsafe_destroy_range(all).await.unwrap().into_inner(), Default::default());
        assert!(guarded.ctl(ADMIN, &["kv", "get", "blog/draft"]).unwrap().contains("private"));
        for path in PAGES {
            assert_eq!(page(&guarded, 1, "shop", path).await, 503, "{path}");
        }
        until("the etcd port is closed", async || {
            TcpStream::connect(&guarded.etcd[1]).await.err().ok_or("open".into())
        })
        .await;
        // A member refuses the removed store, which might not know of its removal.
        let ask_as = async |from_store_id| {
            let mut member = LayersClient::new(guarded.channel(STORE, guarded.address(0)));
            let answer = member.call(LayerRequest { from_store_id, ..Default::default() }).await.unwrap();
            answer.into_inner().region_error.map(|error| error.message).ok_or("it reads the request".to_owned())
        };
        assert!(until("the member refuses", async || ask_as(id.parse().unwrap()).await).await.contains("is removed"));
        ask_as(guarded.cluster.store_id(0).await).await.unwrap_err();
        // The paths that it still serves follow the policy that it fetches.
        until_page(&guarded, "/status", 403).await;
    });
}

/// The leader sends no membership list to a removed store.
#[test]
fn a_server_that_is_removed_right_after_it_has_joined_gives_no_keys() {
    run(async {
        let mut guarded = Guarded::start(raw(1)).await;
        // The leader cannot call the new server, so the removal always comes first.
        let store = Process::new("late", "server", guarded.dir.path()).secured(&guarded.files(STORE));
        let mut store = store.advertised(&free_address());
        store.seeds = guarded.cluster.endpoints();
        store.start();
        guarded.cluster.stores.push(store);
        let id = guarded.cluster.store_id(1).await.to_string();
        guarded.ctl(STORE, &["store", "remove", &id, "--yes"]).unwrap();
        guarded.enable().await;
        until_page(&guarded, "/top", 503).await;
        until_page(&guarded, "/status", 403).await;
    });
}

#[test]
fn a_server_without_a_copy_does_not_take_rights_for_off() {
    run(async {
        let mut guarded = Guarded::start(ClusterShape { spare_stores: 1, ..raw(1) }).await;
        guarded.cluster.accept_one_replica();
        guarded.enable().await;
        guarded.cluster.healthy().await;

        let data_dir = guarded.cluster.stores[1].data_dir.clone();
        guarded.cluster.stores[1].stop_in_order().await;
        fs::remove_file(data_dir.join("POLICY")).unwrap();
        guarded.cluster.stores[0].pause();
        guarded.cluster.stores[1].start();
        guarded.cluster.store_id(1).await;
        assert_eq!(page(&guarded, 1, "shop", "/du").await, 503, "it has opened, and no store has answered");
        assert_eq!(page(&guarded, 1, ADMIN, "/regions").await, 503, "a user must not hear that it is unknown");
        assert_eq!(page(&guarded, 1, STORE, "/regions").await, 200);
        guarded.cluster.stores[0].resume();
        let first = until("the server has started", async || match page(&guarded, 1, "shop", "/overview").await {
            503 => Err("it does not know the policy".to_owned()),
            status => Ok(status),
        });
        assert_eq!(first.await, 403);
        assert_eq!(page(&guarded, 1, ADMIN, "/du").await, 200);

        // A replacement waits to join while its cluster does not answer.
        guarded.cluster.stores[1].kill();
        fs::remove_dir_all(data_dir).unwrap();
        guarded.cluster.stores[0].pause();
        guarded.cluster.stores[1].start();
        for path in PAGES {
            assert_eq!(page(&guarded, 1, "shop", path).await, 503, "{path}");
        }
        for path in ["/livez", "/metrics", "/status"] {
            assert_eq!(page(&guarded, 1, ADMIN, path).await, 200, "{path}");
        }
    });
}
