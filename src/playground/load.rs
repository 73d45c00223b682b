//! The load: writes keys through the public protocol, reads every one of them back, and compares. In a transactional
//! cluster each transaction has many keys, in many regions.

use std::io::{self, Write};
use std::ops::Range;
use std::time::{Duration, Instant};

use client::bench::keys_in_transaction;
use slog::{Logger, error, info};
use tokio::task::JoinSet;
use types::seed::Seed;

use super::error::PlaygroundError;
use super::keys::{load_key, load_value};
use crate::ctl::CtlError;
use crate::ctl::key_client::KeyClient;
use crate::ctl::keys::Notation;
use crate::progress;

/// Most keys under way at a time.
const IN_FLIGHT: u64 = 512;

/// Most bytes of values under way at a time.
const BYTES_IN_FLIGHT: u64 = 64 << 20;

/// How often the progress is shown.
const SHOW_INTERVAL: Duration = Duration::from_millis(100);

/// What to load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How many keys.
    pub keys: u64,
    /// The size of each value in bytes.
    pub value_bytes: usize,
    /// Makes the values those of this run alone.
    pub run: Seed,
}

impl Load {
    /// Writes every key, reads every key back, and says how fast that was.
    ///
    /// # Errors
    /// When a request fails, or a key was not read back as it was written.
    pub async fn run(self, client: &KeyClient, logger: &Logger) -> Result<(), PlaygroundError> {
        let began = Instant::now();
        let group = self.group(matches!(client, KeyClient::Txn(_)));
        let value = move |number| load_value(self.run, number, self.value_bytes);
        self.for_each("writing", group, |numbers| {
            let client = client.clone();
            let writes = numbers.map(|number| (load_key(number), Some(value(number)))).collect();
            async move { client.write_all(writes).await.map(|()| Vec::new()) }
        })
        .await?;
        self.tell("wrote", began.elapsed(), logger)?;

        let began = Instant::now();
        let wrong = self.for_each("reading", group, |numbers| {
            let client = client.clone();
            async move {
                let found = client.get_all(numbers.clone().map(load_key).collect()).await?;
                let wrong = numbers.zip(found).filter(|(number, found)| *found != Some(value(*number)));
                Ok(wrong.map(|(number, found)| WrongKey { number, is_missing: found.is_none() }).collect())
            }
        });
        let wrong = wrong.await?;
        self.tell("read back", began.elapsed(), logger)?;
        wrong.iter().for_each(|key| key.log(logger));
        lost(&wrong, self.keys)
    }

    /// Does `request` for each `group` of keys, many at a time, and shows how far it is. Gives the keys that were found
    /// wrong, and ends at the first error.
    async fn for_each<F>(
        self,
        doing: &'static str,
        group: u64,
        request: impl Fn(Range<u64>) -> F,
    ) -> Result<Vec<WrongKey>, PlaygroundError>
    where
        F: Future<Output = Result<Vec<WrongKey>, CtlError>> + Send + 'static,
    {
        let began = Instant::now();
        let bar = progress::bar();
        let mut tenths = Tenths { doing, total: self.keys, told: 0 };
        let mut update = |done: u64| {
            let Some(bar) = &bar else {
                return tenths.line(done).map_or(Ok(()), |line| writeln!(io::stdout(), "{line}"));
            };
            let rate = done as f64 / began.elapsed().as_secs_f64().max(f64::EPSILON);
            let estimate = progress::estimate(done, self.keys, began.elapsed());
            progress::show(bar, done, self.keys, format!("{doing}: {done} keys, {rate:.0}/s{estimate}"));
            Ok(())
        };
        let mut show = tokio::time::interval(SHOW_INTERVAL);
        let mut under_way = JoinSet::new();
        let mut wrong = Vec::new();
        let mut begun = 0;
        let mut done = 0;
        while done < self.keys {
            while begun < self.keys && begun - done < self.in_flight() {
                let count = group.min(self.keys - begun);
                let request = request(begun..begun + count);
                under_way.spawn(async move { (count, request.await) });
                begun += count;
            }
            tokio::select! {
                Some(ended) = under_way.join_next() => {
                    let (count, found) = ended.expect("a request does not panic and is not cancelled");
                    wrong.extend(found?);
                    done += count;
                }
                _ = show.tick() => update(done)?,
            }
        }
        update(done)?;
        Ok(wrong)
    }

    /// How many keys go together.
    fn group(self, is_transactional: bool) -> u64 {
        if is_transactional { keys_in_transaction(self.value_bytes) } else { 1 }
    }

    fn in_flight(self) -> u64 {
        (BYTES_IN_FLIGHT / (self.value_bytes as u64).max(1)).clamp(1, IN_FLIGHT)
    }

    fn tell(self, did: &str, took: Duration, logger: &Logger) -> io::Result<()> {
        let seconds = took.as_secs_f64();
        let rate = self.keys as f64 / seconds.max(f64::EPSILON);
        info!(logger, "load"; "did" => did, "keys" => self.keys, "seconds" => seconds);
        writeln!(io::stdout(), "{did} {} keys in {seconds:.2} s: {rate:.0} keys/s", self.keys)
    }
}

/// The progress where there is no terminal: a line for each tenth of the keys.
struct Tenths {
    doing: &'static str,
    total: u64,
    told: u64,
}

impl Tenths {
    /// The line that is due now that `done` keys are done.
    fn line(&mut self, done: u64) -> Option<String> {
        let tenths = done.saturating_mul(10).checked_div(self.total).filter(|tenths| *tenths > self.told)?;
        self.told = tenths;
        Some(format!("{}: {done} of {} keys", self.doing, self.total))
    }
}

/// A key that was not read back as it was written.
#[derive(Clone, Copy, Debug)]
struct WrongKey {
    number: u64,
    is_missing: bool,
}

impl WrongKey {
    fn log(&self, logger: &Logger) {
        let key = load_key(self.number);
        let problem = if self.is_missing { "is missing" } else { "has another value" };
        error!(logger, "a key was not read back as it was written"; "key" => Notation::Escaped.show(&key), "problem" => problem);
    }
}

fn lost(wrong: &[WrongKey], keys: u64) -> Result<(), PlaygroundError> {
    let Some(first) = wrong.first() else {
        return Ok(());
    };
    let example = Notation::Escaped.show(&load_key(first.number));
    Err(PlaygroundError::Lost { wrong: wrong.len() as u64, keys, example })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_said_for_each_tenth() {
        let mut lines = Tenths { doing: "writing", total: 1000, told: 0 };
        assert_eq!(lines.line(99), None);
        assert_eq!(lines.line(120).as_deref(), Some("writing: 120 of 1000 keys"));
        assert_eq!(lines.line(199), None);
        assert!(lines.line(1000).is_some());
        assert_eq!(lines.line(1000), None);
        assert_eq!(Tenths { doing: "writing", total: 0, told: 0 }.line(0), None);
    }

    #[test]
    fn wrong_keys_fail_the_load() {
        assert!(lost(&[], 5).is_ok());
        let wrong = [3, 4].map(|number| WrongKey { number, is_missing: true });
        let failed = lost(&wrong, 5);
        let Err(PlaygroundError::Lost { wrong: 2, keys: 5, example }) = failed else { panic!("{failed:?}") };
        assert_eq!(example.as_bytes(), &load_key(3)[..]);
    }

    #[test]
    fn large_values_keep_fewer_requests_under_way() {
        let load = |value_bytes| Load { keys: 1, value_bytes, run: Seed(0) };
        assert_eq!(load(0).in_flight(), IN_FLIGHT);
        assert_eq!(load(100).in_flight(), IN_FLIGHT);
        assert!(load(6 << 20).in_flight() < 16);
        assert_eq!([load(100).group(false), load(100).group(true), load(6 << 20).group(true)], [1, 128, 1]);
    }
}
