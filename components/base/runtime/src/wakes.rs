//! Wakes a thread once for a whole batch of work.
//!
//! A thread that is woken for the first message of a batch often takes the sender's core. The thread then does a whole
//! round, with its system calls, for this one message. So a sender holds its wake-ups back until the batch is complete.

use std::cell::RefCell;
use std::task::Waker;

/// So many of the newest wakers are compared with the next one. A waker that is listed twice does no harm.
const COMPARED: usize = 8;

thread_local! {
    /// The wake-ups that this thread holds back; `None` outside of [`together`].
    static HELD: RefCell<Option<Vec<Waker>>> = const { RefCell::new(None) };
}

/// Does `work`, and then all of its [wake-ups](wake), also after a panic. In nested calls the outermost call wakes.
///
/// `work` must not wait for a thread that it has woken.
pub fn together<T>(work: impl FnOnce() -> T) -> T {
    if HELD.with_borrow(Option::is_some) {
        return work();
    }
    HELD.set(Some(Vec::new()));
    let _release = Release;
    work()
}

/// Wakes at once, or at the end of [`together`].
pub fn wake(waker: &Waker) {
    let hold = |held: &mut Vec<Waker>| {
        if !held.iter().rev().take(COMPARED).any(|other| other.will_wake(waker)) {
            held.push(waker.clone());
        }
    };
    // The destructors of a thread that ends may still send messages.
    if HELD.try_with(|held| held.borrow_mut().as_mut().map(hold)) != Ok(Some(())) {
        waker.wake_by_ref();
    }
}

struct Release;

impl Drop for Release {
    fn drop(&mut self) {
        HELD.take().into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn counting() -> (Waker, impl Fn() -> usize) {
        let count = Arc::new(Count(AtomicUsize::new(0)));
        (Arc::clone(&count).into(), move || count.0.load(Ordering::SeqCst))
    }

    #[test]
    fn a_batch_wakes_at_its_end() {
        let (waker, wakes) = counting();
        let waker = waker.clone();
        together(|| {
            wake(&waker);
            together(|| wake(&waker));
            assert_eq!(wakes(), 0);
        });
        assert_eq!(wakes(), 1);
        wake(&waker);
        assert_eq!(wakes(), 2);
    }

    #[test]
    fn a_panic_loses_no_wake_up() {
        let (waker, wakes) = counting();
        let broken = || {
            wake(&waker);
            panic!("amid a batch")
        };
        assert!(std::panic::catch_unwind(|| together(broken)).is_err());
        assert_eq!(wakes(), 1);
    }
}
