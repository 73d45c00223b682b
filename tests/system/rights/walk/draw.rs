//! Draws the parts of a request, and asks the model about each one.

use bytes::Bytes;
use types::seed::Rng;

use super::model::{Model, pick};

/// A question to the model about a stored key.
pub type May = fn(&Model, &[u8]) -> bool;

pub struct Draw {
    pub rng: Rng,
    pub model: Model,
    pub keys: Vec<Bytes>,
    /// The starts and ends of ranges, sorted.
    pub bounds: Vec<Bytes>,
    /// Whether some parts lie beyond the user's rights.
    pub strays: bool,
    /// A new timestamp, and one before root's last writes.
    pub now: u64,
    pub since: u64,
    /// The start timestamps of the user's transactions, and of root's.
    pub own: Vec<u64>,
    pub foreign: Vec<u64>,
    /// Whether the request must pass. `None` if it may pass or not, as long as it shows and changes nothing foreign.
    pub verdict: Option<bool>,
}

impl Draw {
    pub fn new(rng: Rng, model: Model, keys: Vec<Bytes>, mut bounds: Vec<Bytes>) -> Self {
        bounds.extend(keys.iter().cloned());
        bounds.sort();
        bounds.dedup();
        let (own, foreign) = (vec![1], Vec::new());
        Self { rng, model, keys, bounds, strays: true, now: 2, since: 0, own, foreign, verdict: Some(true) }
    }

    pub fn flag(&mut self) -> bool {
        self.rng.one_in(2)
    }

    /// One to three parts.
    pub fn some<T>(&mut self, mut part: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..=self.rng.below(3)).map(|_| part(self)).collect()
    }

    /// Adds the verdict on a part.
    pub fn note(&mut self, part: Option<bool>) {
        self.verdict = if [self.verdict, part].contains(&Some(false)) { Some(false) } else { self.verdict.and(part) };
    }

    /// Prefers a part that passes. Otherwise hardly any request with several parts would.
    pub fn part<T>(&mut self, mut draw: impl FnMut(&mut Self) -> (T, Option<bool>)) -> T {
        let mut repeats = if self.strays { pick(&mut self.rng, &[0, 30, 30]) } else { u32::MAX };
        loop {
            let (part, verdict) = draw(self);
            if verdict == Some(true) || repeats == 0 {
                self.note(verdict);
                return part;
            }
            repeats -= 1;
        }
    }

    pub fn any_key(&mut self) -> Bytes {
        pick(&mut self.rng, &self.keys)
    }

    pub fn key(&mut self, may: May) -> Bytes {
        self.part(|draw| {
            let key = draw.any_key();
            let passes = may(&draw.model, &key);
            (key, Some(passes))
        })
    }

    pub fn some_keys(&mut self, may: May) -> Vec<Bytes> {
        self.some(|draw| draw.key(may))
    }

    /// Most ranges are short. Others are open, empty or inverted.
    pub fn range(&mut self, may: May) -> (Bytes, Bytes) {
        self.part(|draw| {
            let at = draw.rng.below(draw.bounds.len() as u64) as usize;
            let start = draw.bounds[at].clone();
            let end = match draw.rng.below(8) {
                0 => Bytes::new(),
                1 | 2 => pick(&mut draw.rng, &draw.bounds),
                _ => draw.bounds.get(at + draw.rng.below(5) as usize).cloned().unwrap_or_default(),
            };
            let verdict = draw.model.all(&start, &end, may);
            ((start, end), verdict)
        })
    }

    /// The start and the end of a scan.
    pub fn scan(&mut self, is_reversed: bool) -> (Bytes, Bytes) {
        let (low, high) = self.range(Model::reads);
        if is_reversed { (high, low) } else { (low, high) }
    }

    pub fn value(&mut self) -> Bytes {
        format!("of-the-user-{}", self.rng.below(1000)).into()
    }

    /// The start timestamp of a recent transaction, which may be root's.
    pub fn begun(&mut self) -> u64 {
        let recent = &self.own[self.own.len().saturating_sub(2)..];
        pick(&mut self.rng, &[recent, &self.foreign[..]].concat())
    }

    /// The start timestamp for new locks.
    pub fn begin(&mut self) -> u64 {
        if self.rng.one_in(4) {
            return self.begun();
        }
        self.own.push(self.now);
        self.now
    }
}
