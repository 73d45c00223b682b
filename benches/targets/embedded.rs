//! EMBEDDED: what a transaction costs a program that embeds its stores, its timestamp included.
//!
//! Each turn has three fresh stores in this process. The writers call all of them, so two of three requests are forwarded.

use std::sync::Arc;

use bytes::Bytes;
use embed::Config;

use super::turns::{directory, figures};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::{REPLICAS, Sample};
use crate::sides::cluster::Cluster;

const LOAD: Load = Load { writers: 64, regions: 16, value_bytes: 256, rate: None };

#[derive(Clone)]
struct Writer {
    cluster: Arc<Cluster>,
    store: usize,
    is_raw: bool,
}

impl Client for Writer {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        let store = &self.cluster.stores()[self.store];
        if self.is_raw {
            return store.put(key, value).await.is_ok();
        }
        let put = |txn: embed::Transaction| {
            txn.put(key.clone(), value.clone());
            std::future::ready(Ok(()))
        };
        store.transact(put).await.is_ok()
    }
}

/// Measures transactions that write one key without reading it.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let turn = |is_raw: bool| {
        let (directory, runtime) = (directory(options)?, clients::runtime()?);
        let kind: fn(Config) -> Config = if is_raw { |config| config } else { Config::transactions };
        let cluster = Cluster::with_config(directory.path(), LOAD.regions, 0, kind)?;
        let writer = |store| Writer { cluster: Arc::clone(&cluster), store, is_raw };
        clients::run(&runtime, &(0..REPLICAS).map(writer).collect::<Vec<_>>(), &[], LOAD, options)
    };
    let contenders = &mut [Contender::new("one key, 1PC", || turn(false)), Contender::new("raw put", || turn(true))];
    let samples = take_turns(options, contenders)?;
    let (ours, raw) = (&samples[0], &samples[1]);
    let rate = Spread::of_ratio(ours, raw, Sample::rate);
    report.add("EMBEDDED", "embedded one-key transactions ÷ raw puts", rate, Goal::AtLeast(0.7));
    let latency = Spread::of_ratio(ours, raw, |sample| sample.latency_ms(50.0));
    report.add("", "their median latency ÷ raw", latency, Goal::AtMost(1.5));
    report.add("", "embedded one-key transactions/s", Spread::of(figures(ours, Sample::rate)), Goal::None);
    Ok(())
}
