//! A store without other stores. The tests of `embed` use this module too, on RocksDB.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use engine::StoreIdent;
use observe::{Registry, StoreMetrics};
use region::RegionMessage;
use runtime::clock::MonotonicClock;
use store::layout::static_regions;
use store::{
    Engines, NoCarrier, Outbox, Query, ReadAnswer, ReadRequest, RegionView, Scan, Store, StoreConfig, StoreEnv,
    StoreError, StoreHandle, StoreObserver,
};
use types::{
    ClusterId, ClusterKind, ColumnFamily, InstanceId, KeyRange, RequestError, RequestHeader, Responder, StoreId,
};

pub type Read = Result<ReadAnswer, RequestError>;

struct Silent;

impl Outbox for Silent {
    fn send(&self, _: RegionMessage) -> bool {
        false
    }
    fn flush(&self) {}
}

impl StoreObserver for Silent {
    fn region_changed(&self, _: &RegionView) {}
    fn store_failed(&self, error: &StoreError) {
        panic!("{error}");
    }
}

/// A store of one region that is its own quorum, and what its clients know.
pub fn lone(engines: Engines, config: StoreConfig) -> (Store, RequestHeader) {
    let regions = static_regions(&[StoreId(1)], &[]).unwrap();
    let ident =
        StoreIdent { cluster: ClusterId(1), store: StoreId(1), instance: InstanceId(1), kind: ClusterKind::Raw };
    store::bootstrap(&engines, ident, &regions).unwrap();
    let header = RequestHeader { region_id: regions[0].id, epoch: regions[0].epoch, ..RequestHeader::default() };
    (open(engines, config), header)
}

/// Opens a store that is bootstrapped.
pub fn open(engines: Engines, config: StoreConfig) -> Store {
    let around = StoreEnv {
        outbox: Arc::new(Silent),
        carrier: Arc::new(NoCarrier),
        observer: Arc::new(Silent),
        clock: Arc::new(MonotonicClock::new()),
        metrics: Arc::new(StoreMetrics::new(&Registry::new(), StoreId(1))),
        logger: observe::discard_logger(),
    };
    Store::open(config, engines, around).unwrap()
}

pub fn write(handle: &StoreHandle, header: RequestHeader, operations: Vec<proto::log::Operation>) -> Receiver<()> {
    let (sender, written) = channel();
    let done = move |result: types::WriteResult| {
        result.unwrap();
        sender.send(()).unwrap();
    };
    handle.write(header, apply::build::batch(operations), Responder::new(done));
    written
}

pub fn read(handle: &StoreHandle, header: RequestHeader, query: Query) -> Receiver<Read> {
    let (sender, answer) = channel();
    // The test may have ended.
    let done = move |read: Read| sender.send(read).unwrap_or(());
    handle.query(ReadRequest::new(header, query), Responder::new(done));
    answer
}

pub fn scan(limit: usize) -> Query {
    let (family, ranges, max_bytes) = (ColumnFamily::Default, vec![KeyRange::all()], usize::MAX);
    Query::Scan(Scan { family, ranges, limit, max_bytes, reverse: false, key_only: false, skip_cache: false })
}
