//! Shows the progress on standard error: a bar on a terminal, and elsewhere a line now and then.

use std::sync::Arc;
use std::time::{Duration, Instant};

use backup::{OnProgress, Progress, Stage};
use parking_lot::Mutex;
use runtime::clock::{SystemWallClock, WallClock};

use crate::ctl::output::{bytes, duration};
use crate::hints::tell;
use crate::progress::{bar, estimate, show};

/// The time between two lines.
const LINE_PAUSE: Duration = Duration::from_secs(10);

/// A backup counts its progress in regions. Among fewer regions than this, a few empty or large ones would make a
/// percentage false.
const MANY_REGIONS: u64 = 256;

/// Tells only of the waits for transactions: of the first one at once, and then now and then.
pub fn waits() -> OnProgress {
    let told = Mutex::new(None::<Instant>);
    Arc::new(move |progress| {
        let mut told = told.lock();
        if matches!(progress.stage, Stage::Waiting(_)) && told.is_none_or(|told| told.elapsed() >= LINE_PAUSE) {
            *told = Some(Instant::now());
            tell(&line(progress, Duration::ZERO));
        }
    })
}

/// The progress of one command. The bar leaves the screen with the last clone of the listener.
pub fn listener() -> OnProgress {
    let bar = bar();
    let state = Mutex::new((None, Instant::now(), Instant::now()));
    let waits = waits();
    Arc::new(move |progress| {
        if let Stage::Resuming { .. } = progress.stage {
            return tell(&line(progress, Duration::ZERO));
        }
        if matches!(progress.stage, Stage::Waiting(_)) {
            return match &bar {
                Some(bar) => bar.suspend(|| waits(progress)),
                None => waits(progress),
            };
        }
        let (stage, began, told) = &mut *state.lock();
        if *stage != Some(progress.stage) {
            *stage = Some(progress.stage);
            *began = Instant::now();
        }
        if let Some(bar) = &bar {
            show(bar, progress.done, progress.total, line(progress, began.elapsed()));
        } else if told.elapsed() >= LINE_PAUSE {
            *told = Instant::now();
            tell(&line(progress, began.elapsed()));
        }
    })
}

fn line(Progress { stage, bytes: so_far, done, total }: Progress, elapsed: Duration) -> String {
    let share = if stage == Stage::Reading && (1..MANY_REGIONS).contains(&total) {
        format!(", {done} of {total} regions")
    } else {
        estimate(done, total, elapsed)
    };
    let stage = match stage {
        Stage::Reading => "reading",
        Stage::Verifying => "verifying",
        Stage::Writing => "writing",
        Stage::Comparing => "comparing",
        Stage::Resuming { began_ms } => {
            let age = Duration::from_millis(SystemWallClock.unix_ms().saturating_sub(began_ms));
            return format!("the folder has a backup that began {} ago: this run finishes it", duration(age));
        }
        Stage::Waiting(transaction) => {
            return format!(
                "waiting for transaction {transaction}, which still runs; `raftyard ctl locks` shows its locks"
            );
        }
    };
    format!("{stage}: {}, {}{share}", bytes(so_far), rate(so_far, elapsed))
}

/// Bytes in a second.
pub fn rate(amount: u64, elapsed: Duration) -> String {
    format!("{}/s", bytes((amount as f64 / elapsed.as_secs_f64().max(0.001)) as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_rate_and_the_time_that_is_left() {
        let line = |done, total| {
            line(Progress { stage: Stage::Writing, bytes: 300 << 20, done, total }, Duration::from_secs(30))
        };
        assert_eq!(line(1, 4), "writing: 300.00 MiB, 10.00 MiB/s, 25 %, about 1 min 30 s left");
        for unknown in [line(0, 4), line(5, 0)] {
            assert_eq!(unknown, "writing: 300.00 MiB, 10.00 MiB/s");
        }
    }

    #[test]
    fn the_reading_of_few_regions_has_no_percentage() {
        let line = |done, total| {
            line(Progress { stage: Stage::Reading, bytes: 300 << 20, done, total }, Duration::from_secs(30))
        };
        assert_eq!(line(6, 16), "reading: 300.00 MiB, 10.00 MiB/s, 6 of 16 regions");
        assert_eq!(line(64, 256), "reading: 300.00 MiB, 10.00 MiB/s, 25 %, about 1 min 30 s left");
        assert_eq!(line(0, 0), "reading: 300.00 MiB, 10.00 MiB/s", "an export counts no regions");
    }
}
