//! FOLLOW: `raftyard ctl backup follow` with its default settings and a key, beside 1,000 commits a second.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use folders::{Directory, Encrypted, Key};
use tokio::time::sleep;

use super::requests::{Work, Worker};
use super::turns::directory;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::{clients, wait};
use crate::sides::children::Process;
use crate::sides::service::{Service, this_build};

const LOAD: Load = Load { writers: 16, regions: 16, value_bytes: 256, rate: Some(1000.0) };
/// Long enough for a whole segment.
const LEAST_TIME: Duration = Duration::from_secs(12);
const LOOK_PERIOD: Duration = Duration::from_millis(100);
const KEY: [u8; 32] = [0x80; 32];

pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let mut options = options.clone();
    options.measured = options.measured.max(LEAST_TIME);
    let turns = (0..options.rounds).map(|_| take_turn(&options)).collect::<Result<Vec<_>, _>>()?;
    let spread = |at: usize| Spread::of(turns.iter().map(|turn| turn[at]));
    report.add("FOLLOW", "greatest age of the newest segment, s", spread(0), Goal::AtMost(15.0));
    report.add("", "p99 of commits beside a follower, ms", spread(1), Goal::None);
    report.add("", "p99 of commits, beside a follower ÷ alone", spread(2), Goal::None);
    Ok(())
}

fn take_turn(options: &Options) -> Result<[f64; 3], String> {
    let data = directory(options)?;
    let runtime = clients::runtime()?;
    let service = Service::transactional(data.path(), LOAD.regions, &[("TXN__RANGE_DELETES", "versions")], &runtime)?;
    let worker = [Worker { client: service.batched(&runtime)?, work: Work::OnePhase, regions: LOAD.regions }];
    let p99 =
        || clients::run(&runtime, &worker, service.processes(), LOAD, options).map(|sample| sample.latency_ms(99.0));
    let alone = p99()?;

    let [place, key] = ["backup", "key"].map(|name| data.path().join(name));
    std::fs::write(&key, KEY).map_err(|error| error.to_string())?;
    let mut follow = Command::new(this_build());
    follow
        .args(["ctl", "--pd", &service.endpoints().join(","), "backup", "follow"])
        .arg(&place)
        .arg("--key-file")
        .arg(key);
    let mut follower = Process::start("follower", &mut follow, data.path())?;
    let client = service.transactions(&runtime)?;
    wait::until("the first base", LEAST_TIME * 5, || runtime.block_on(age(&client, &place)).is_some())?;
    let (ages, greatest) = tokio::sync::watch::channel(Duration::ZERO);
    runtime.spawn(async move {
        while let Some(age) = age(&client, &place).await {
            ages.send_modify(|greatest| *greatest = age.max(*greatest));
            sleep(LOOK_PERIOD).await;
        }
    });
    let beside = p99()?;
    follower.check()?;
    greatest.has_changed().map_err(|_| "the backup could not be read beside its follower")?;
    let greatest = greatest.borrow().as_secs_f64();
    Ok([greatest, beside, beside / alone])
}

async fn age(client: &txn::Client, place: &Path) -> Option<Duration> {
    let folder = Encrypted::new(Box::new(Directory::new(place)), Key::new(KEY));
    let span = backup::list(&folder).await.ok()?.last()?.span()?;
    Some(client.timestamp().await.ok()?.since(*span.end()))
}
