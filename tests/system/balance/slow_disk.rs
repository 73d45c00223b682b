//! The disk of one store becomes slow, and later good again (B7).

use std::time::{Duration, Instant};

use super::watch::Watch;
use super::{Form, Mix, even_cuts};
use crate::client_go::program::Program;
use crate::support::bands::{self, Shares};
use crate::support::disks::SlowDisks;
use crate::support::process::Process;
use crate::support::{Cluster, foreign};

const REGIONS: u32 = 12;
/// A disk is slow from 250 ms on, and by default a store falls silent after 300 ms (P8). Elections could then take all
/// of its leaders before the scheduler does. With these ticks it falls silent after 1.2 s.
const ELECTION_TICKS: u32 = 40;
const WITHIN: Duration = Duration::from_secs(180);
/// A store must be good for this time before it is trusted again. No setting shortens it, so the short form ends
/// earlier.
const DISTRUST: Duration = Duration::from_secs(60);

/// The slow store loses all of its leaders and keeps its replicas. In the full form it gets its share back.
pub async fn loses_its_leaders(form: Form, program: Program) {
    let disks = SlowDisks::new();
    let place = |process: Process, store| match store {
        Some(0) => disks.fit(0, process),
        _ => process,
    };
    let shape = form.shape(even_cuts(REGIONS)).setting("RAFTSTORE__ELECTION_TICKS", ELECTION_TICKS);
    let cluster = Cluster::start_placed(shape, place).await;
    let placement = form.placement(&cluster).await;
    let (stores, slow) = (placement.ids(&cluster.stores).await, placement.id(&cluster.stores[0]).await);
    println!("with good disks: {}", bands::reached(&placement, &stores).await);
    let watch = Watch { placement: &placement, within: WITHIN, quiet: Duration::from_secs(form.choose(1, 30)) };

    let events = async {
        placement.ctl(&["scheduler", "resume", "slow"], "");
        disks.delay(0, Duration::from_millis(300));
        let leads_nothing = async || {
            let shares = Shares::of(&placement.routes().await?, &stores);
            assert_eq!(shares.replicas[&slow], REGIONS, "{shares}");
            let evicted = placement.begun_by("slow").await;
            if shares.leaders[&slow] == 0 && evicted > 0 {
                Ok(shares)
            } else {
                Err(format!("{shares}, {evicted} evicted"))
            }
        };
        watch.after("a disk becomes slow", leads_nothing).await;
        println!("{}", placement.ctl(&["scheduler"], ""));

        disks.delay(0, Duration::ZERO);
        if form == Form::Full {
            let good_since = Instant::now();
            let leads_again = async || {
                let shares = bands::check(&placement, &stores).await?;
                assert!(good_since.elapsed() >= DISTRUST, "the store is trusted after {:?}", good_since.elapsed());
                Ok(shares)
            };
            watch.after("the disk is good again", leads_again).await;
        }
    };
    foreign::under_load(Mix { writers: 10, reads: 1, rate: 100 }.command(&program, &cluster), events).await;
    cluster.assert_no_panic();
}
