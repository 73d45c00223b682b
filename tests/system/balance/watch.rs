//! Watching a cluster until it has reached a goal, and has kept the goal for a time.

use std::fmt::Display;
use std::time::{Duration, Instant};

use tokio::time::{MissedTickBehavior, interval};

use crate::support::placement::Placement;

/// The time between two looks. A watch lasts for minutes, and must leave the cores to the cluster.
const LOOK: Duration = Duration::from_millis(200);

/// What a cluster must do after an event.
pub struct Watch<'a> {
    pub placement: &'a Placement,
    /// The goal must hold, and the last operator must have begun, within this time.
    pub within: Duration,
    /// Then the goal must go on to hold for this time, without an operator.
    pub quiet: Duration,
}

impl Watch<'_> {
    /// Watches from an event on, and prints the figures.
    ///
    /// # Panics
    /// When the goal does not hold, or an operator begins, later than `within` after this call.
    pub async fn after<T: Display>(&self, event: &str, mut goal: impl AsyncFnMut() -> Result<T, String>) {
        let began = Instant::now();
        let (mut calm_since, mut first, mut begun) = (began, None, None);
        let mut looks = interval(LOOK);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            // The count comes second: it then has each operator that began before the look at the goal.
            let seen = goal().await;
            let Ok(count) = self.placement.operators_begun().await else { continue };
            let operators = count - *first.get_or_insert(count);
            let is_new = begun.replace(count).is_some_and(|before| before != count);
            let why = match seen {
                Ok(seen) if is_new => format!("{seen}, and an operator has begun"),
                Err(why) => why,
                Ok(seen) if calm_since.elapsed() >= self.quiet => {
                    let (seconds, quiet) = ((calm_since - began).as_secs_f64(), self.quiet.as_secs());
                    return println!(
                        "{event}: {seen} after {seconds:.1} s and {operators} operators; then none for {quiet} s"
                    );
                }
                Ok(_) => continue,
            };
            calm_since = Instant::now();
            if began.elapsed() > self.within {
                let (schedulers, records) = (self.placement.ctl(&["scheduler"], ""), self.placement.records().await);
                panic!("{event}: {why} after {:.0?}\n{schedulers}\nthe newest operators:{records}", began.elapsed());
            }
        }
    }
}
