//! The ticks of a coordinator.

use std::panic::{AssertUnwindSafe, catch_unwind};

use coordinator::Coordinator;
use tokio::time::{MissedTickBehavior, interval};

/// Ticks the coordinator. Returns only after a panic, in a tick or in any other step of the coordinator.
pub(super) async fn tick_until_panic(coordinator: Coordinator) {
    let mut ticks = interval(placement::TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if catch_unwind(AssertUnwindSafe(|| coordinator.tick())).is_err() || coordinator.has_panicked() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use coordinator::{CoordinatorEnv, Journal, LoadDone, WriteDone};
    use metadata::{CoordinatorConfig, RecordWrite};
    use observe::{CoordinatorMetrics, Registry};
    use runtime::clock::{Clock, ManualClock, ManualWallClock};
    use types::{ClusterId, Instant, Term};

    use super::*;

    struct NoJournal;

    impl Journal for NoJournal {
        fn write(&self, _: Term, _: Vec<RecordWrite>, _: WriteDone) {}

        fn load(&self, _: LoadDone) {}
    }

    /// Each tick reads the clock once.
    #[derive(Debug, Default)]
    struct PanicsAtThirdReading(AtomicU64);

    impl Clock for PanicsAtThirdReading {
        fn now(&self) -> Instant {
            assert!(self.0.fetch_add(1, Ordering::Relaxed) < 2, "a bug");
            Instant::ORIGIN
        }
    }

    fn coordinator(clock: Arc<dyn Clock>) -> Coordinator {
        let env = CoordinatorEnv {
            clock,
            wall_clock: Arc::new(ManualWallClock::new(1)),
            metrics: Arc::new(CoordinatorMetrics::new(&Registry::new())),
            logger: observe::discard_logger(),
        };
        Coordinator::new(CoordinatorConfig::new(ClusterId(7)), NoJournal, env).unwrap()
    }

    #[tokio::test]
    async fn ticks_go_on_until_one_panics() {
        let clock = Arc::new(PanicsAtThirdReading::default());
        tick_until_panic(coordinator(clock.clone())).await;
        assert_eq!(clock.0.load(Ordering::Relaxed), 3);
    }

    #[tokio::test]
    async fn a_panic_on_another_thread_ends_the_ticks() {
        let coordinator = coordinator(Arc::new(ManualClock::new()));
        assert!(catch_unwind(AssertUnwindSafe(|| coordinator.query(|_| panic!("a bug")))).is_err());
        tick_until_panic(coordinator).await;
    }
}
