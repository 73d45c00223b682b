//! An async mutex for each name: the callers with the same name run one after the other, in the order of their arrival.

use std::collections::BTreeMap;

use futures::channel::oneshot;
use parking_lot::Mutex;

/// A queue of callers for each name. The first caller in a queue may run, and the others wait.
pub struct Turns<K>(Mutex<Queues<K>>);

struct Queues<K> {
    /// The callers of each name, by their numbers of arrival. A caller waits until its sender is dropped.
    by_name: BTreeMap<K, BTreeMap<u64, Option<oneshot::Sender<()>>>>,
    callers: u64,
}

/// A caller's slot in a queue. Dropping it removes the caller, whether it runs or still waits.
pub struct Turn<'a, K: Ord> {
    turns: &'a Turns<K>,
    name: K,
    number: u64,
}

impl<K: Ord + Clone> Turns<K> {
    pub fn new() -> Self {
        Self(Mutex::new(Queues { by_name: BTreeMap::new(), callers: 0 }))
    }

    /// Waits until all earlier callers with this name have finished, or have given up.
    pub async fn wait(&self, name: K) -> Turn<'_, K> {
        let (turn, called) = {
            let Queues { by_name, callers } = &mut *self.0.lock();
            *callers += 1;
            let queue = by_name.entry(name.clone()).or_default();
            let (call, called) = (!queue.is_empty()).then(oneshot::channel).unzip();
            queue.insert(*callers, call);
            (Turn { turns: self, name, number: *callers }, called)
        };
        if let Some(called) = called {
            let _ = called.await;
        }
        turn
    }
}

impl<K: Ord> Drop for Turn<'_, K> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        let queue = queues.by_name.get_mut(&self.name).expect("a caller is in its queue");
        queue.remove(&self.number);
        let next = queue.values_mut().next().and_then(Option::take);
        if queue.is_empty() {
            queues.by_name.remove(&self.name);
        }
        // Release the lock before waking the next caller.
        drop(queues);
        drop(next);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn callers_of_one_name_go_in_order_and_leave_nothing() {
        let turns = Turns::new();
        let first = turns.wait("a").now_or_never();
        let [mut second, mut third] = [(); 2].map(|()| turns.wait("a").boxed());
        assert!((&mut second).now_or_never().is_none() && (&mut third).now_or_never().is_none());
        assert!(turns.wait("b").now_or_never().is_some());
        drop(first);
        let second = second.now_or_never();
        assert!(second.is_some() && (&mut third).now_or_never().is_none());
        drop(second);
        assert!(third.now_or_never().is_some());
        assert!(turns.0.lock().by_name.is_empty());
    }

    #[test]
    fn a_caller_that_gives_up_lets_no_other_one_go_early() {
        let turns = Turns::new();
        let first = turns.wait("a").now_or_never();
        let mut waiters = [(); 4].map(|()| turns.wait("a").boxed());
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        let [second, mut third, fourth, last] = waiters;
        drop((second, last));
        assert!((&mut third).now_or_never().is_none() && turns.wait("a").now_or_never().is_none());
        // The third caller is woken, and gives up before it runs.
        drop(first);
        drop(third);
        assert!(fourth.now_or_never().is_some());
        assert!(turns.0.lock().by_name.is_empty());
    }
}
