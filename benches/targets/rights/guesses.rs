//! Wrong passwords take one thread of the server. So they may slow a client as much as any busy thread does.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::try_join_all;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tonic::Code;

use super::guarded::{Guarded, USER};
use super::{VALUE, Work, Worker};
use crate::harness::clients;
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;

const LOAD: Load = Load { writers: 4, regions: 1, value_bytes: VALUE.len(), rate: None };
/// Each has its own connection, and one login in flight.
const GUESSERS: usize = 32;

#[derive(Clone, Copy)]
enum Neighbour {
    None,
    BusyThread,
    Storm,
}

pub fn measure(server: &Guarded, options: &Options, report: &mut Report) -> Result<(), String> {
    let runtime = &clients::runtime()?;
    server.turn(true, runtime)?;
    let neighbours = [("alone", Neighbour::None), ("busy thread", Neighbour::BusyThread), ("storm", Neighbour::Storm)];
    let mut contenders =
        neighbours.map(|(name, neighbour)| Contender::new(name, move || turn(server, neighbour, runtime, options)));
    let samples = take_turns(options, &mut contenders)?;
    let ratio = Spread::of_ratio(&samples[2], &samples[1], Sample::rate);
    report.add("RIGHTS", "etcd gets in a storm of wrong passwords ÷ beside a busy thread", ratio, Goal::AtLeast(0.9));
    for ((name, _), samples) in neighbours.iter().zip(&samples) {
        report.add("", format!("  {name}: gets in a second"), Spread::of(samples.iter().map(Sample::rate)), Goal::None);
        let tail = Spread::of(samples.iter().map(|sample| sample.latency_ms(99.0)));
        report.add("", format!("  {name}: p99 in ms"), tail, Goal::None);
    }
    Ok(())
}

fn turn(server: &Guarded, neighbour: Neighbour, runtime: &Runtime, options: &Options) -> Result<Sample, String> {
    let worker = Worker::connect(server, Work::EtcdGet, runtime)?;
    let over = Arc::new(AtomicBool::new(false));
    let tasks: Vec<JoinHandle<u64>> = match neighbour {
        Neighbour::None => Vec::new(),
        Neighbour::BusyThread => vec![spin(Arc::clone(&over), runtime)],
        Neighbour::Storm => {
            (0..GUESSERS).map(|number| guess(server, number, Arc::clone(&over), runtime)).collect::<Result<_, _>>()?
        }
    };
    let sample = clients::run(runtime, &[worker], &server.processes, LOAD, options);
    over.store(true, Ordering::Relaxed);
    // The last guesses must not fall into the next turn.
    let refused: u64 = runtime.block_on(try_join_all(tasks)).map_err(|error| error.to_string())?.into_iter().sum();
    if matches!(neighbour, Neighbour::Storm) && refused == 0 {
        return Err("the server has checked no password".to_owned());
    }
    let sample = sample?;
    let threads = sample.cpu.groups.iter().filter_map(|(group, time)| {
        let cores = time.div_duration_f64(sample.time);
        group.strip_prefix("store/").filter(|_| cores >= 0.005).map(|name| format!("{name} {cores:.2}"))
    });
    println!("  {refused} wrong passwords; cores of the server's threads: {}", Vec::from_iter(threads).join(", "));
    Ok(sample)
}

fn spin(over: Arc<AtomicBool>, runtime: &Runtime) -> JoinHandle<u64> {
    runtime.spawn_blocking(move || {
        while !over.load(Ordering::Relaxed) {
            std::hint::black_box(());
        }
        0
    })
}

/// Each fourth guesser tries the measured user's name. The task gives the number of its refused passwords.
fn guess(server: &Guarded, number: usize, over: Arc<AtomicBool>, runtime: &Runtime) -> Result<JoinHandle<u64>, String> {
    let mut client = server.etcd(runtime)?;
    let name = if number.is_multiple_of(4) { USER.to_owned() } else { format!("stranger-{number}") };
    Ok(runtime.spawn(async move {
        let mut refused = 0;
        while !over.load(Ordering::Relaxed) {
            let answer = client.log_in(&name, &format!("wrong-{number}-{refused}")).await;
            refused += u64::from(answer.is_err_and(|status| status.code() == Code::InvalidArgument));
        }
        refused
    }))
}
