//! Chooses the seed at which the hunt for each planted bug begins.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_channel::unbounded;
use runtime::spawn::{Spawner, ThreadSpawner};
use sim::planted::{HUNTS, Hunt, Missed};

/// A bug that needs more seeds wants a narrower topic.
const MOST_SEEDS: u64 = 1000;

/// Writes the file anew. Returns whether every bug was found; a bug that was not found keeps its line.
///
/// # Errors
/// The operating system's, for the file or a thread.
pub(crate) fn choose_seeds(file: &Path, jobs: u64) -> io::Result<bool> {
    let old: Arc<str> = std::fs::read_to_string(file)?.into();
    let next = Arc::new(AtomicUsize::new(0));
    let (sender, outcomes) = unbounded();
    for number in 0..jobs {
        let old = Arc::clone(&old);
        let next = Arc::clone(&next);
        let sender = sender.clone();
        let work = move || {
            let places = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
            for place in places.take_while(|place| *place < HUNTS.len()) {
                let hunt = &HUNTS[place];
                sender.send((place, seed_of(hunt, hunt.seed_in(&old)))).expect("the receiver waits for all senders");
            }
        };
        ThreadSpawner.spawn(&format!("hunt-{number}"), Box::new(work))?;
    }
    drop(sender);
    let mut seeds: Vec<Option<u64>> = HUNTS.iter().map(|hunt| hunt.seed_in(&old)).collect();
    let mut found = 0;
    let mut changed = 0;
    for (place, outcome) in outcomes {
        match outcome {
            Ok(seed) => {
                found += 1;
                if seeds[place] != Some(seed) {
                    seeds[place] = Some(seed);
                    changed += 1;
                    println!("{} is found by seed {seed}", HUNTS[place].bug);
                }
            }
            Err(missed) => println!("{missed}"),
        }
    }
    let lines = HUNTS.iter().zip(seeds).filter_map(|(hunt, seed)| Some(format!("{} {}\n", hunt.bug, seed?)));
    std::fs::write(file, lines.collect::<String>())?;
    println!("{found} of {} bugs are found; {changed} seeds are new", HUNTS.len());
    Ok(found == HUNTS.len())
}

/// The old seed if it still finds the bug, else the smallest seed that does. A bug has many consequences, so a seed at
/// which another checker is quicker is passed over.
fn seed_of(hunt: &Hunt, old: Option<u64>) -> Result<u64, Missed> {
    let mut wrong_reason = None;
    for seed in old.into_iter().chain(1..=MOST_SEEDS) {
        match hunt.run(seed..seed.saturating_add(1)) {
            Err(Missed::NotFound { .. }) => {}
            Err(missed @ Missed::WrongReason { .. }) => {
                hunt.run_without_bug(seed)?;
                wrong_reason = Some(missed);
            }
            Err(missed) => return Err(missed),
            Ok(_) => return hunt.run_without_bug(seed).map(|()| seed),
        }
    }
    Err(wrong_reason.unwrap_or(Missed::NotFound { bug: hunt.bug, seeds: 1..MOST_SEEDS + 1 }))
}
