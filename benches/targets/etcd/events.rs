//! The time from the start of a put to its event.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use proto::etcdserverpb::Event;
use tokio::sync::Mutex;
use types::KeyRange;

use super::{Cluster, Turns, words};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::sides::etcd_client::{self, EtcdClient};

const LOAD: Load = Load { writers: 1, regions: 1, value_bytes: 256, rate: None };

pub fn delays(options: &Options, report: &mut Report) -> Result<(), String> {
    let turns = Turns::take(options, |cluster: &Cluster| {
        let watch =
            cluster.runtime.block_on(etcd_client::watch(&cluster.clients[1], KeyRange::prefix("0"))).map_err(words)?;
        let writer = Watched { writer: cluster.clients[0].clone(), watch: Arc::new(Mutex::new(watch)) };
        clients::run(&cluster.runtime, &[writer], cluster.processes(), LOAD, options)
    })?;
    turns.report("ms from a put to its event, median", |sample| sample.latency_ms(50.0), Goal::None, report);
    turns.report("ms from a put to its event, p99", |sample| sample.latency_ms(99.0), Goal::None, report);
    Ok(())
}

/// A request ends with the put's answer and its event.
#[derive(Clone)]
struct Watched {
    writer: EtcdClient,
    watch: Arc<Mutex<BoxStream<'static, Vec<Event>>>>,
}

impl Client for Watched {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        if !self.writer.request(key.clone(), value).await {
            return false;
        }
        let events = self.watch.lock().await.next().await;
        events.into_iter().flatten().filter_map(|event| event.kv).any(|pair| pair.key == key)
    }
}
