//! NET: messages between two stores, by frames and, as older releases do, by gRPC: what they cost, and how many pass
//! over a far network.

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::harness::cpu::CpuTime;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::links::Link;

/// Round trips between the two stores, in milliseconds.
const ROUND_TRIPS: [u64; 3] = [0, 20, 100];

/// Bytes of a message where throughput is measured: a leader that sends on many entries.
const LARGE_BYTES: usize = 64 << 10;

/// Bytes of a message where CPU is measured, how many there are in a round, and how long a round takes.
const SMALL_BYTES: usize = 256;
const ROUND_MESSAGES: usize = 4;
const ROUND: Duration = Duration::from_micros(500);

/// Measures both.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let ways = [("frames", true), ("gRPC", false)];
    let mut costs = [Vec::new(), Vec::new()];
    for round in 1..=options.rounds {
        for ((name, frames), costs) in ways.into_iter().zip(&mut costs) {
            let cost = cost(frames, options)?;
            println!(
                "  round {round} {name:6} {cost:.1} µs of CPU for a message of {SMALL_BYTES} B, {ROUND_MESSAGES} at a time"
            );
            costs.push(cost);
        }
    }
    let ratios = costs[0].iter().zip(&costs[1]).map(|(frames, grpc)| frames / grpc);
    report.add("NET", "µs of CPU for a message by frames", Spread::of(costs[0].iter().copied()), Goal::None);
    report.add("", "of that by gRPC", Spread::of(ratios), Goal::AtMost(0.33));
    for round_trip in ROUND_TRIPS {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 1..=options.rounds {
            for ((name, frames), rates) in ways.into_iter().zip(&mut rates) {
                let rate = throughput(frames, Duration::from_millis(round_trip), options)?;
                println!("  round {round} {name:6} {rate:.0} MiB/s over a round trip of {round_trip} ms");
                rates.push(rate);
            }
        }
        let [frames, grpc] = rates.map(Spread::of);
        report.add("", format!("MiB/s by frames, round trip of {round_trip} ms"), frames, Goal::None);
        report.add("", format!("MiB/s by gRPC, round trip of {round_trip} ms"), grpc, Goal::None);
    }
    Ok(())
}

/// Microseconds of CPU of both stores for a message, of rounds as a store has them.
fn cost(frames: bool, options: &Options) -> Result<f64, String> {
    let (link, content) = (Link::open(frames, Duration::ZERO)?, Bytes::from(vec![7; SMALL_BYTES]));
    let send_for = |time: Duration| {
        let begin = Instant::now();
        while begin.elapsed() < time {
            link.send_round(&content, ROUND_MESSAGES);
            std::thread::park_timeout(ROUND);
        }
    };
    send_for(options.warm_up);
    let (cpu, messages) = (CpuTime::now(), link.messages());
    send_for(options.measured);
    let (cpu, messages) = (CpuTime::now() - cpu, link.messages() - messages);
    // With the thread that sends: a part of the work may be done there.
    Ok(cpu.total.as_secs_f64() * 1e6 / messages as f64)
}

/// MiB that arrive in a second while as much is sent as is taken.
fn throughput(frames: bool, round_trip: Duration, options: &Options) -> Result<f64, String> {
    let (link, content) = (Link::open(frames, round_trip)?, Bytes::from(vec![7; LARGE_BYTES]));
    let send_for = |time: Duration| {
        let begin = Instant::now();
        while begin.elapsed() < time {
            if !link.send(&content) {
                std::thread::park_timeout(ROUND);
            }
        }
    };
    send_for(options.warm_up + 5 * round_trip);
    let (begin, bytes) = (Instant::now(), link.bytes());
    send_for(options.measured);
    Ok((link.bytes() - bytes) as f64 / f64::from(1 << 20) / begin.elapsed().as_secs_f64())
}
