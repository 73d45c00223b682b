//! How long a switchover stops the writes of a client that tries the etcd ports of both sites.
//!
//! Each port has a writer of its own, so a put that hangs at one site does not delay a put at the other site. The part
//! fails if the new primary lacks an acknowledged write, or if both sites have acknowledged writes at the same time.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use proto::etcdserverpb::RangeRequest;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::pair::Pair;
use super::words;
use crate::harness::load::TIMEOUT;
use crate::harness::options::Options;
use crate::harness::report::{Figure, Goal};
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;
use crate::harness::wait;
use crate::sides::etcd_client::EtcdClient;
use crate::sides::{first_key, key};

/// The pause of a writer after each answer, also after a refusal.
const PAUSE: Duration = Duration::from_millis(10);
/// The load before the command. Its end fits no period of the servers.
const BEFORE: Duration = Duration::from_millis(1370);
const VALUE: Bytes = Bytes::from_static(&[7; 256]);
const GOAL: Goal = Goal::AtMost(2.0);

/// An acknowledged put. The ports of the old primary have the numbers below [`REPLICAS`].
struct Acknowledged {
    port: usize,
    key: Bytes,
    at: Instant,
}

/// The seconds from the old primary's last acknowledgement until the new primary acknowledges puts.
struct Pause {
    to_first_port: f64,
    to_all_ports: f64,
}

/// Each round has a switchover there, and one back.
pub fn measure(program: &Path, options: &Options) -> Result<Vec<Figure>, String> {
    let mut pair = Pair::start(program, REPLICAS, options)?;
    let mut pauses = Vec::new();
    for turn in 1..=2 * options.rounds {
        let puts = switch_under_load(&mut pair, turn)?;
        check_keys(&pair, turn, &puts)?;
        let pause = pause_in(&puts)?;
        println!("    switchover {turn}: {:.2} s, and {:.2} s to all ports", pause.to_first_port, pause.to_all_ports);
        pauses.push(pause);
        pair.catch_up()?;
    }
    let first = Spread::of(pauses.iter().map(|pause| pause.to_first_port));
    let all = Spread::of(pauses.iter().map(|pause| pause.to_all_ports));
    Ok(vec![
        Figure { what: "writes stop in a switchover, median, s", value: first.median, goal: GOAL },
        Figure { what: "writes stop in a switchover, worst, s", value: first.most, goal: GOAL },
        Figure::plain("until all three ports take writes, worst, s", all.most),
    ])
}

/// Gives the acknowledged puts, up to the first one at each port of the new primary. Their keys begin with `turn`.
fn switch_under_load(pair: &mut Pair, turn: usize) -> Result<Vec<Acknowledged>, String> {
    let ports = [pair.primary.site.etcd_ports(&pair.runtime)?, pair.standby.site.etcd_ports(&pair.runtime)?].concat();
    let puts = Arc::new(Mutex::new(Vec::new()));
    // The writers end when their set is dropped.
    let mut writers = JoinSet::new();
    for (port, client) in ports.into_iter().enumerate() {
        writers.spawn_on(write(client, port, turn, Arc::clone(&puts)), pair.runtime.handle());
    }
    let serves = |port: usize| puts.lock().iter().any(|put| put.port == port);
    wait::until("puts at all ports of the old primary", TIMEOUT, || (0..REPLICAS).all(serves))?;
    wait::pause(BEFORE);
    pair.switch_over()?;
    wait::until("puts at all ports of the new primary", TIMEOUT, || (REPLICAS..2 * REPLICAS).all(serves))?;
    Ok(std::mem::take(&mut *puts.lock()))
}

async fn write(client: EtcdClient, port: usize, turn: usize, puts: Arc<Mutex<Vec<Acknowledged>>>) {
    for number in (port as u64..).step_by(2 * REPLICAS) {
        let key = key(turn, number);
        if client.put(key.clone(), VALUE).await.is_ok() {
            puts.lock().push(Acknowledged { port, key, at: Instant::now() });
        }
        sleep(PAUSE).await;
    }
}

fn check_keys(pair: &Pair, turn: usize, puts: &[Acknowledged]) -> Result<(), String> {
    let list = RangeRequest { key: first_key(turn), range_end: first_key(turn + 1), ..RangeRequest::default() };
    let listed = pair.runtime.block_on(pair.primary.site.etcd_ports(&pair.runtime)?[0].range(list)).map_err(words)?;
    let keys = BTreeSet::from_iter(listed.kvs.into_iter().map(|pair| pair.key));
    match puts.iter().filter(|put| !keys.contains(&put.key)).count() {
        0 => Ok(()),
        lost => Err(format!("switchover {turn} has lost {lost} of {} acknowledged puts", puts.len())),
    }
}

fn pause_in(puts: &[Acknowledged]) -> Result<Pause, String> {
    let last = puts.iter().filter(|put| put.port < REPLICAS).map(|put| put.at).max();
    let last = last.expect("the old primary has taken puts");
    let seconds_until = |port: usize| {
        let first = puts.iter().find(|put| put.port == port).expect("each port of the new primary has taken a put");
        let pause = first.at.checked_duration_since(last);
        pause.map(|pause| pause.as_secs_f64()).ok_or("the old primary has acknowledged a put after the new one")
    };
    let pauses = Spread::of((REPLICAS..2 * REPLICAS).map(seconds_until).collect::<Result<Vec<_>, _>>()?);
    Ok(Pause { to_first_port: pauses.least, to_all_ports: pauses.most })
}
