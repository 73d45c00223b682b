//! Keep-alives, short leases, and one mutex.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use proto::etcdserverpb as pb;
use tokio::sync::Mutex;
use tonic::Status;

use super::{Cluster, Layout, Turns, words};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::sample::Sample;
use crate::sides::etcd_client::{EtcdClient, Renewals, grant, lock, put_leased, unlock};

pub fn renewals(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| run(cluster, 64, Renewer::open, options))?;
    turns.report("lease keep-alives/s", Sample::rate, Goal::AtLeast(1.0), report);
    Ok(())
}

pub fn grants(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster| run(cluster, 64, async |client| Ok(Granter(client)), options))?;
    turns.report("leases/s with a grant, a put and a revoke", Sample::rate, Goal::None, report);
    Ok(())
}

pub(super) fn mutex(layout: Layout, options: &Options, report: &mut Report) -> Result<(), String> {
    let open = async |client| Ok(Locker { lease: grant(&client).await?, client });
    let turns = Turns::take_with(layout, options, |cluster| run(cluster, 32, open, options))?;
    turns.report("locks/s of one mutex", Sample::rate, Goal::AtLeast(1.1), report);
    Ok(())
}

fn run<C: Client>(
    cluster: &Cluster,
    writers: usize,
    open: impl AsyncFn(EtcdClient) -> Result<C, Status>,
    options: &Options,
) -> Result<Sample, String> {
    let opened = try_join_all(cluster.spread().take(writers).map(|client| open(client)));
    let clients = cluster.runtime.block_on(opened).map_err(words)?;
    let load = Load { writers, regions: 16, value_bytes: 256, rate: None };
    clients::run(&cluster.runtime, &clients, cluster.processes(), load, options)
}

/// Renews one lease, on a stream of its own.
#[derive(Clone)]
struct Renewer(Arc<Mutex<Renewals>>);

impl Renewer {
    async fn open(client: EtcdClient) -> Result<Self, Status> {
        Ok(Self(Arc::new(Mutex::new(Renewals::open(&client).await?))))
    }
}

impl Client for Renewer {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        self.0.lock().await.renew().await.is_ok()
    }
}

#[derive(Clone)]
struct Granter(EtcdClient);

impl Client for Granter {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        let Ok(id) = grant(&self.0).await else { return false };
        let revoke = pb::LeaseRevokeRequest { id };
        put_leased(&self.0, key, value, id).await.is_ok()
            && self.0.call::<_, pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", revoke).await.is_ok()
    }
}

/// Takes the mutex by the service `Lock`, and gives it back at once.
#[derive(Clone)]
struct Locker {
    client: EtcdClient,
    lease: i64,
}

impl Client for Locker {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        // After a split, this name lies in another region than the leases.
        let Ok(key) = lock(&self.client, "/mutex".into(), self.lease).await else { return false };
        unlock(&self.client, key).await.is_ok()
    }
}
