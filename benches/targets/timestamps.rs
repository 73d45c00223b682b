//! TSO: timestamps of a hosted coordinator, beside those of the single one.
//!
//! Each request asks for one timestamp, so no batch hides the cost of a confirmed leadership (C5).

use bytes::Bytes;
use client::PdClient;

use super::turns::{directory, figures};
use crate::harness::clients::{self, Client};
use crate::harness::load::Load;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::{Contender, Spread, take_turns};
use crate::harness::sample::Sample;
use crate::sides::service::Service;

/// As many streams as the client keeps open.
const LOAD: Load = Load { writers: 4, regions: 1, value_bytes: 8, rate: None };

#[derive(Clone)]
struct Asker(PdClient);

impl Client for Asker {
    async fn request(&self, _: Bytes, _: Bytes) -> bool {
        self.0.timestamps(1).await.is_ok()
    }
}

pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let contenders =
        &mut [Contender::new("hosted", || turn(true, options)), Contender::new("single", || turn(false, options))];
    let samples = take_turns(options, contenders)?;
    let (hosted, single, p99) = (&samples[0], &samples[1], |sample: &Sample| sample.latency_ms(99.0));
    report.add(
        "TSO",
        "timestamps/s, hosted ÷ single",
        Spread::of_ratio(hosted, single, Sample::rate),
        Goal::AtLeast(0.8),
    );
    report.add("", "their p99, single ÷ hosted", Spread::of_ratio(single, hosted, p99), Goal::AtLeast(0.8));
    report.add("", "timestamps/s, hosted", Spread::of(figures(hosted, Sample::rate)), Goal::None);
    report.add("", "their p99 in ms", Spread::of(figures(hosted, p99)), Goal::None);
    Ok(())
}

fn turn(is_hosted: bool, options: &Options) -> Result<Sample, String> {
    let (directory, runtime) = (directory(options)?, clients::runtime()?);
    let service = if is_hosted {
        Service::hosted(directory.path(), &runtime)?
    } else {
        Service::transactional(directory.path(), LOAD.regions, &[], &runtime)?
    };
    clients::run(&runtime, &[Asker(service.pd(&runtime)?)], service.processes(), LOAD, options)
}
