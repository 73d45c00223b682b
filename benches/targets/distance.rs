//! DISTANCE: the round trips of each operation of the etcd port, between three servers that are far from each other.
//!
//! A client stands beside each server. The duration of its operation ÷ the round trip between the servers counts the
//! steps that wait for each other. The first server has the coordinator.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join;
use proto::etcdserverpb::RangeRequest;
use tokio::time::{sleep, timeout};
use tonic::Status;
use types::KeyRange;

use super::turns::directory;
use crate::harness::clients;
use crate::harness::load::TIMEOUT;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::etcd_client::{self, EtcdClient, Renewals};
use crate::sides::placing::{Place, place};
use crate::sides::service::{Hosted, Service};

const ROUND_TRIP_MS: u64 = 100;
const VALUE: Bytes = Bytes::from_static(&[7; 256]);

/// The servers that lead the regions. Most operations use the first region. The leases lie in the last one.
const LAYOUTS: [(&str, &[usize]); 3] = [("near", &[0]), ("pinned", &[0, 0]), ("split", &[1, 2])];

#[derive(Clone, Copy, Debug)]
enum Operation {
    Get,
    Put,
    CompareAndPut,
    /// With two regions, one key in each.
    TxnOfTwoKeys,
    LeasedPut,
    Grant,
    Renewal,
    FreeLock,
    PutUntilItsEvent,
    ResumedWatch,
    /// From the unlock until the waiter has the lock.
    HandOver,
}

/// With the most round trips in the layouts, at the median server. A goal allows half a trip for the servers' work.
const OPERATIONS: [(Operation, [Option<f64>; 3]); 11] = [
    (Operation::Get, [Some(2.0); 3]),
    (Operation::Put, [Some(2.0), Some(2.0), Some(3.0)]),
    (Operation::CompareAndPut, [Some(2.0), Some(2.0), Some(3.0)]),
    (Operation::TxnOfTwoKeys, [Some(2.0), Some(7.0), Some(6.0)]),
    (Operation::LeasedPut, [Some(2.0), Some(4.0), Some(6.0)]),
    (Operation::Grant, [None; 3]),
    (Operation::Renewal, [None; 3]),
    (Operation::FreeLock, [Some(2.0), Some(4.0), Some(6.0)]),
    (Operation::PutUntilItsEvent, [None; 3]),
    (Operation::ResumedWatch, [Some(0.0); 3]),
    (Operation::HandOver, [Some(6.0), Some(6.0), Some(7.0)]),
];

/// Measures the wanted layouts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let round_trip = Duration::from_millis(options.size.unwrap_or(ROUND_TRIP_MS));
    let wanted =
        LAYOUTS.into_iter().enumerate().filter(|(_, (name, _))| options.wants_part(&format!("DISTANCE-{name}")));
    for (layout, (name, leaders)) in wanted {
        let (directory, runtime) = (directory(options)?, clients::runtime()?);
        let service =
            Service::host(&Hosted { serves_etcd: true, round_trip, ..Hosted::default() }, directory.path(), &runtime)?;
        let regions = ["etcd/k/a", "etcd/k/m"].into_iter().zip(leaders);
        let regions: Vec<Place> =
            regions.map(|(key, at)| (key.into(), [0, 1, 2].map(|step| (at + step) % 3))).collect();
        place(&service, &regions, &runtime)?;
        let fronts = service.etcd_ports(&runtime)?;
        for (operation, goals) in OPERATIONS {
            let mut medians = Vec::new();
            for (server, front) in fronts.iter().enumerate() {
                let mut trips = Vec::new();
                // The first one finds the routes, and does not count.
                for round in 0..=options.rounds {
                    let key = format!("a/{operation:?}/{server}/{round}").into();
                    let took =
                        runtime.block_on(async { timeout(TIMEOUT, time(operation, front, key, round_trip)).await });
                    let took = took.map_err(|_| format!("{operation:?} does not end"))?;
                    trips.push(took.map_err(|status| format!("{operation:?}: {status}"))?.div_duration_f64(round_trip));
                }
                medians.push(Spread::of(trips.split_off(1)).median);
            }
            println!("  {name:6} {:16} round trips at each server: {medians:.1?}", format!("{operation:?}"));
            let goal = goals[layout].map_or(Goal::None, |trips| Goal::AtMost(trips + 0.5));
            report.add("DISTANCE", format!("{name}: round trips of {operation:?}"), Spread::of(medians), goal);
        }
    }
    Ok(())
}

/// The duration of an operation on a new key.
async fn time(operation: Operation, front: &EtcdClient, key: Bytes, round_trip: Duration) -> Result<Duration, Status> {
    let get = || front.range(RangeRequest { key: key.clone(), ..Default::default() });
    let own = KeyRange::prefix(&key[..]);
    match operation {
        Operation::Get => timed(round_trip, get()).await,
        Operation::Put => timed(round_trip, front.put(key, VALUE)).await,
        Operation::CompareAndPut => {
            timed(round_trip, async {
                etcd_client::compare_and_put(front, key, 0, VALUE).await.ok_or(Status::aborted("it failed"))
            })
            .await
        }
        Operation::TxnOfTwoKeys => {
            timed(round_trip, front.put_all([([b"z", &key[..]].concat().into(), VALUE), (key, VALUE)])).await
        }
        Operation::Grant => timed(round_trip, etcd_client::grant(front)).await,
        Operation::LeasedPut => {
            let lease = etcd_client::grant(front).await?;
            timed(round_trip, etcd_client::put_leased(front, key, VALUE, lease)).await
        }
        Operation::Renewal => {
            let mut renewals = Renewals::open(front).await?;
            timed(round_trip, renewals.renew()).await
        }
        Operation::FreeLock => {
            let lease = etcd_client::grant(front).await?;
            timed(round_trip, etcd_client::lock(front, key, lease)).await
        }
        Operation::PutUntilItsEvent => {
            let mut events = etcd_client::watch(front, own).await?;
            sleep(8 * round_trip).await;
            let event = async { events.next().await.ok_or(Status::aborted("the watch has ended")) };
            timed(round_trip, try_join(front.put(key, VALUE), event)).await
        }
        Operation::ResumedWatch => {
            let start = get().await?.header.unwrap_or_default().revision + 1;
            timed(round_trip, etcd_client::watch_from(front, own, start)).await
        }
        Operation::HandOver => {
            let (first, second) = try_join(etcd_client::grant(front), etcd_client::grant(front)).await?;
            let owner = etcd_client::lock(front, key.clone(), first).await?;
            let wait = async { etcd_client::lock(front, key.clone(), second).await.map(|_| Instant::now()) };
            let unlock = async {
                let queue = RangeRequest { key: own.start, range_end: own.end, ..Default::default() };
                while front.range(queue.clone()).await?.count < 2 {
                    sleep(round_trip).await;
                }
                // The waiter reads the queue, and opens its watch.
                sleep(10 * round_trip).await;
                let began = Instant::now();
                etcd_client::unlock(front, owner).await.map(|()| began)
            };
            try_join(wait, unlock).await.map(|(won, began)| won - began)
        }
    }
}

async fn timed<T>(round_trip: Duration, work: impl Future<Output = Result<T, Status>>) -> Result<Duration, Status> {
    // The servers finish the work for the last request. This pause fits no period of theirs.
    sleep(round_trip * 7 / 3).await;
    let began = Instant::now();
    work.await.map(|_| began.elapsed())
}
