//! Three processes of `examples/leader.rs` compete for the leadership, while the leader is paused, cut off or killed.
//! The tokens only rise, a deposed leader's write is refused, and no acknowledged line is lost. `make chaos` plays
//! rounds for its share of the time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use futures::future::join_all;
use tempfile::TempDir;
use testkit::ports::free_address;
use types::seed::Rng;

use super::network::Network;
use super::plan::Party;
use super::proxies::Proxies;
use crate::embedding::{Member, example};
use crate::support::run_within;
use crate::support::settings::seed;
use crate::support::wait::until;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Pause,
    Cut,
    Kill,
}

/// Where the processes run.
struct Site {
    dir: TempDir,
    /// The addresses of the processes, and those of their proxies.
    inside: [String; 3],
    outside: [String; 3],
    ids: [Arc<AtomicU32>; 3],
}

impl Site {
    async fn start(&self, place: usize, how: &str) -> Arc<Member> {
        let id = (place + 1).to_string();
        let mut command = example("leader");
        command.args([&id, how]).arg(self.dir.path().join(&id)).arg(&self.inside[place]).args(&self.outside);
        let member = Member::spawn(command).await.unwrap_or_else(|said| panic!("member {id} does not open: {said}"));
        self.ids[place].store(member.process_id(), Ordering::Relaxed);
        Arc::new(member)
    }
}

/// Lets a member join the election. The campaign goes on in its process when the test stops waiting for the answer.
async fn campaign(member: &Arc<Member>) {
    // First: with its lost lock the member would refuse the next write too, and would get a second campaign.
    drop(member.ask("resign").await);
    let member = Arc::clone(member);
    tokio::spawn(async move {
        loop {
            let answer = member.ask("campaign").await;
            let Some(error) = answer.err().filter(|error| error.starts_with("failed")) else { return };
            println!("a campaign has {error}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    });
}

/// Waits until a member other than `old` writes a line. Gives its place.
async fn next_leader(members: &[Arc<Member>], old: Option<usize>, line: &str) -> usize {
    until("another member leads", async || {
        for place in (0..3).filter(|place| Some(*place) != old) {
            match members[place].ask(&format!("write {line}")).await.as_deref() {
                Ok("written") => return Ok(place),
                // On a slow machine a leader can lose its lease without a fault.
                Ok(_) => campaign(&members[place]).await,
                Err(_) => {}
            }
        }
        Err("no write succeeds".to_owned())
    })
    .await
}

#[test]
fn tokens_only_rise_and_a_deposed_leader_cannot_write() {
    let Some(length) = super::share_of_time("proxies") else { return };
    println!("CHAOS_SEED={}", seed());
    run_within(length + super::ROUND_BOUND, async {
        let mut proxies = Proxies::default();
        let inside = [(); 3].map(|()| free_address());
        let ids = <[Arc<AtomicU32>; 3]>::default();
        let outside =
            [0, 1, 2].map(|place| proxies.front(Party::Store(place), &inside[place], Arc::clone(&ids[place])));
        let site = Site { dir: TempDir::new().unwrap(), inside, outside, ids };
        let mut members = join_all([0, 1, 2].map(|place| site.start(place, "new"))).await;
        join_all(members.iter().map(campaign)).await;

        let mut rng = Rng::new(seed());
        let mut written = Vec::new();
        let begin = Instant::now();
        let mut round = 0;
        while round < 3 || begin.elapsed() < length {
            let fault = [Fault::Pause, Fault::Cut, Fault::Kill][if round < 3 { round } else { rng.below(3) as usize }];
            let place = next_leader(&members, None, &format!("before-{round}")).await;
            let old = Arc::clone(&members[place]);
            // The fault strikes in the middle of this write.
            let racing = tokio::spawn(async move { old.ask(&format!("write racing-{round}")).await });
            tokio::time::sleep(Duration::from_micros(rng.below(20_000))).await;
            match fault {
                Fault::Pause => members[place].signal(libc::SIGSTOP),
                Fault::Cut => proxies.set_isolated(Party::Store(place), true),
                Fault::Kill => members[place].kill(),
            }
            let successor = next_leader(&members, Some(place), &format!("after-{round}")).await;
            match fault {
                Fault::Pause => members[place].signal(libc::SIGCONT),
                Fault::Cut => proxies.set_isolated(Party::Store(place), false),
                Fault::Kill => {}
            }
            written.extend([format!("before-{round}"), format!("after-{round}")]);
            written
                .extend(racing.await.unwrap().is_ok_and(|said| said == "written").then(|| format!("racing-{round}")));
            if let Fault::Kill = fault {
                let dead = members.remove(place);
                let is_last = async || (Arc::strong_count(&dead) == 1).then_some(()).ok_or("it is held".to_owned());
                until("the test leaves a dead member", is_last).await;
                drop(dead);
                members.insert(place, site.start(place, "open").await);
            } else {
                let answer = until("the old leader answers", async || members[place].ask("write stale").await).await;
                assert_eq!(answer, "refused", "after {fault:?}");
            }
            campaign(&members[place]).await;
            println!("round {round}: {fault:?} of member {}; member {} took over", place + 1, successor + 1);
            round += 1;
        }

        let journal = until("the journal is read", async || members[0].ask("journal").await).await;
        let lines: Vec<(u64, &str)> = journal
            .split(' ')
            .map(|line| line.split_once(':').map(|(token, text)| (token.parse().unwrap(), text)).unwrap())
            .collect();
        assert!(lines.is_sorted_by_key(|(token, _)| *token), "{journal}");
        let texts: BTreeSet<&str> = lines.iter().map(|(_, text)| *text).collect();
        assert!(written.iter().all(|text| texts.contains(&text[..])) && !texts.contains("stale"), "{journal}");
        let tokens: BTreeSet<u64> = lines.iter().map(|(token, _)| *token).collect();
        assert!(tokens.len() > round, "{journal}");
        println!("{} lines of {} leaders, with rising tokens", lines.len(), tokens.len());
    });
}
