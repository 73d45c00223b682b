//! Formats slow requests as lines for the log, and limits their rate.

use std::time::Duration;

use layer::slow::{MAX_TEXT_BYTES, Slow, cut};
use parking_lot::Mutex;
use slog::{Logger, warn};
use types::Instant;

use crate::readable::ReadableKey;

const LINES_PER_SECOND: u64 = 10;

/// Returns a function that writes slow requests to `logger`, at most ten in a second. The first line of a later second
/// says how many were skipped.
pub fn slow_lines(logger: Logger) -> impl Fn(&Slow<'_>, Instant) + Send + Sync {
    let second = Mutex::new((Instant::ORIGIN, 0_u64));
    move |slow, now| {
        let mut skipped = 0;
        {
            let (end, count) = &mut *second.lock();
            if now >= *end {
                skipped = std::mem::take(count).saturating_sub(LINES_PER_SECOND);
                *end = now + Duration::from_secs(1);
            }
            *count += 1;
            if *count > LINES_PER_SECOND {
                return;
            }
        }
        warn!(logger, "slow request: {}", line(slow, skipped));
    }
}

fn line(slow: &Slow<'_>, skipped: u64) -> String {
    let mut parts = vec![slow.kind.to_owned()];
    parts.extend((!slow.client.is_empty()).then(|| format!("client={}", shown(slow.client.as_bytes()))));
    parts.extend((!slow.key.is_empty()).then(|| format!("key={}", shown(slow.key))));
    parts.push(format!("total={}ms", slow.total.as_millis()));
    parts.extend(slow.phases.named().into_iter().map(|(name, ms)| format!("{name}={ms}ms")));
    let numbers =
        [("region", slow.region.0), ("bytes", slow.bytes as u64), ("conflicts", slow.conflicts), ("skipped", skipped)];
    parts
        .extend(numbers.into_iter().filter(|(_, number)| *number > 0).map(|(name, number)| format!("{name}={number}")));
    parts.extend(slow.obstacle.map(|key| format!("blocked_at={}", shown(key))));
    parts.extend(slow.error.as_ref().map(|error| format!("error={}", shown(error.as_bytes()))));
    parts.join(" ")
}

fn shown(whole: &[u8]) -> String {
    let start = cut(whole, MAX_TEXT_BYTES);
    format!("{}{}", ReadableKey(start), if start.len() < whole.len() { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use futures::FutureExt;
    use layer::slow::{Phase, SlowLog, THRESHOLD, during, logged, note_obstacle};

    use super::*;

    fn log(threshold: Duration) -> (SlowLog, Arc<AtomicU64>, Arc<Mutex<Vec<String>>>) {
        let ms = Arc::<AtomicU64>::default();
        let lines = Arc::<Mutex<Vec<String>>>::default();
        let (clock, sink) = (Arc::clone(&ms), Arc::clone(&lines));
        let logger = observe::closure_logger(slog::Level::Warning, move |_, line| sink.lock().push(line.to_owned()));
        let now = move || Instant(clock.load(Ordering::Relaxed) * 1_000_000);
        (SlowLog::new(threshold, now, slow_lines(logger)), ms, lines)
    }

    #[test]
    fn a_dropped_request_names_its_phase_and_its_obstacle() {
        for (threshold, took, count) in [(THRESHOLD, 500, 1), (THRESHOLD, 499, 0), (Duration::ZERO, 500, 0)] {
            let (log, ms, lines) = log(threshold);
            note_obstacle(b"of another request", true);
            let work = Box::pin(async {
                note_obstacle(b"b", true);
                during(Phase::Lock, std::future::pending::<()>()).await;
            });
            let mut request = logged(Some(&log), "get", b"a", work);
            assert!((&mut request).now_or_never().is_none());
            ms.store(took, Ordering::Relaxed);
            drop(request);
            let wanted = "get key='a' total=500ms lock=500ms conflicts=1 blocked_at='b' error='the client has stopped";
            let lines = lines.lock();
            assert!(lines.len() == count && lines.iter().all(|line| line.contains(wanted)), "{lines:?}");
        }
    }

    #[test]
    fn lines_are_bounded_in_number_and_length() {
        let (log, ms, lines) = log(THRESHOLD);
        let key = format!("a{}", "🍎".repeat(999));
        (0..25).for_each(|_| log.tell(&Slow { key: key.as_bytes(), ..Slow::default() }));
        ms.store(1000, Ordering::Relaxed);
        log.tell(&Slow { key: b"\x1b[2J", ..Slow::default() });
        let lines = lines.lock();
        assert!(lines.len() == 11 && lines[0].len() < 500 && lines[0].contains("🍎'…"), "{lines:?}");
        assert!(lines[10].contains("1B5B324A (hex) total=0ms skipped=15"), "{lines:?}");
    }
}
