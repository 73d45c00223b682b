//! Queues by name: the callers with one name go on one after the other.

use std::collections::BTreeMap;

use futures::channel::oneshot;
use parking_lot::Mutex;

/// The last caller of each name, with its number. A caller that gives up lets the next one go early, so a turn is no lock.
pub struct Turns<K>(Mutex<Queues<K>>);

struct Queues<K> {
    last: BTreeMap<K, (u64, oneshot::Receiver<()>)>,
    callers: u64,
}

/// A caller's turn. It ends when this is dropped.
pub struct Turn<'a, K: Ord> {
    turns: &'a Turns<K>,
    name: K,
    number: u64,
    _end: oneshot::Sender<()>,
}

impl<K: Ord + Clone> Turns<K> {
    pub fn new() -> Self {
        Self(Mutex::new(Queues { last: BTreeMap::new(), callers: 0 }))
    }

    /// Waits until the caller before has ended its turn.
    pub async fn wait(&self, name: K) -> Turn<'_, K> {
        let (end, ended) = oneshot::channel();
        let (number, before) = {
            let mut queues = self.0.lock();
            queues.callers += 1;
            let number = queues.callers;
            (number, queues.last.insert(name.clone(), (number, ended)))
        };
        let turn = Turn { turns: self, name, number, _end: end };
        if let Some((_, ended)) = before {
            let _ = ended.await;
        }
        turn
    }
}

impl<K: Ord> Drop for Turn<'_, K> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        if queues.last.get(&self.name).is_some_and(|(number, _)| *number == self.number) {
            queues.last.remove(&self.name);
        }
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
        assert!(turns.0.lock().last.is_empty());
    }
}
