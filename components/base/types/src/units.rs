//! Sizes and durations as people write them: `64MiB`, `1.5 GB`, `1m30s`.

use std::time::Duration;

/// A size in bytes. A unit is a power of 1024, as in TiKV: `KB`, `KiB` and Kubernetes' `Ki` are the same. A number
/// alone is in bytes.
pub fn size(text: &str) -> Option<u64> {
    let (number, unit) = Number::split(text.trim())?;
    let power = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "ki" | "kib" => 1,
        "m" | "mb" | "mi" | "mib" => 2,
        "g" | "gb" | "gi" | "gib" => 3,
        "t" | "tb" | "ti" | "tib" => 4,
        "p" | "pb" | "pi" | "pib" => 5,
        _ => return None,
    };
    number.times(1 << (10 * power))
}

/// A [`duration`] in milliseconds, for settings whose names say so: a number alone is in milliseconds.
pub fn milliseconds(text: &str) -> Option<u64> {
    match Number::split(text.trim())? {
        (number, "") => number.times(1),
        _ => duration(text)?.as_millis().try_into().ok(),
    }
}

/// A duration: the sum of numbers that each have a unit, from `ms` to `d`.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    let mut sum = Duration::ZERO;
    loop {
        let (number, behind) = Number::split(rest)?;
        let behind = behind.trim_start();
        let (unit, behind) = behind.split_at(behind.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(behind.len()));
        let milliseconds = match unit.to_ascii_lowercase().as_str() {
            "ms" => 1,
            "s" => 1000,
            "m" | "min" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return None,
        };
        sum = sum.checked_add(Duration::from_millis(number.times(milliseconds)?))?;
        rest = behind.trim_start();
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// A [`duration`] after which data go. It refuses `6M`, which other tools read as months.
pub fn retention(text: &str) -> Option<Duration> {
    let first_unit = text.split(|letter: char| !letter.is_ascii_alphabetic()).find(|unit| !unit.is_empty());
    duration(text).filter(|_| first_unit != Some("M"))
}

/// A decimal number without a sign: its digits, and how many of them stand behind the point.
struct Number {
    digits: u128,
    decimals: u32,
}

impl Number {
    /// The number that a text begins with, and what is behind. Digits may have underscores between them.
    fn split(text: &str) -> Option<(Self, &str)> {
        let end = text.find(|c: char| !matches!(c, '0'..='9' | '_' | '.')).unwrap_or(text.len());
        let (number, behind) = text.split_at(end);
        let (whole, decimals) = number.split_once('.').unwrap_or((number, "0"));
        let is_number = |part: &str| part.starts_with(|c: char| c.is_ascii_digit()) && !part.ends_with('_');
        if !is_number(whole) || !is_number(decimals) {
            return None;
        }
        let decimals = decimals.replace('_', "");
        let digits = format!("{}{decimals}", whole.replace('_', ""));
        Some((Self { digits: digits.parse().ok()?, decimals: u32::try_from(decimals.len()).ok()? }, behind))
    }

    /// So many units, rounded down. `None` when a part of the smallest unit is asked for, and when something would
    /// become nothing: zero often means "never".
    fn times(&self, unit: u64) -> Option<u64> {
        let product = self.digits.checked_mul(unit.into())?;
        let parts = 10_u128.checked_pow(self.decimals)?;
        let rounded = product / parts;
        let is_lost = (unit == 1 && product % parts > 0) || (rounded == 0 && product > 0);
        u64::try_from(rounded).ok().filter(|_| !is_lost)
    }
}

/// Shows bytes for people, such as `1.50 GiB`.
pub struct Size(pub u64);

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.checked_ilog2().unwrap_or(0) / 10 {
            0 => write!(f, "{} B", self.0),
            power => {
                let unit = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize - 1];
                write!(f, "{:.2} {unit}", self.0 as f64 / (1_u64 << (10 * power)) as f64)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

    use super::*;

    #[test]
    fn sizes_as_people_write_them() {
        for (text, bytes) in [
            ("0", 0),
            ("512", 512),
            ("1_048_576", 1 << 20),
            ("64MiB", 64 << 20),
            ("64MB", 64 << 20),
            ("64 KiB", 64 << 10),
            ("64k", 64 << 10),
            (" 1GB ", 1 << 30),
            ("1.5gb", 3 << 29),
            ("64.0", 64),
            ("1.1KB", 1126),
            ("4Gi", 4 << 30),
            ("2TiB", 2 << 40),
            ("7B", 7),
        ] {
            assert_eq!(size(text), Some(bytes), "{text}");
        }
        for text in [
            "", "MiB", "-1", "1.5", "64 MiBs", "1,5GB", "1__", "_1", "1.", ".5GB", "1.2.3", "0.0001KB", "99999PB",
            "1GB 1MB",
        ] {
            assert_eq!(size(text), None, "{text}");
        }
    }

    #[test]
    fn durations_as_people_write_them() {
        for (text, expected) in [
            ("0", 0),
            ("500", 500),
            ("500ms", 500),
            ("10s", 10_000),
            ("1m30s", 90_000),
            ("1h 5 min", 3_900_000),
            ("1.5s", 1500),
            ("1.3m", 78_000),
            ("2d", 172_800_000),
            ("0s", 0),
            ("30s1m", 90_000),
            ("1s1s", 2000),
        ] {
            assert_eq!(milliseconds(text), Some(expected), "{text}");
        }
        for text in ["", "s", "-1s", "1m30", "30 1m", "1.5", "0.5ms", "10 parsecs", "999999999999999d"] {
            assert_eq!(milliseconds(text), None, "{text}");
        }
    }

    /// The same cases at each run.
    fn check<S: Strategy>(strategy: S, test: impl Fn(S::Value) -> Result<(), TestCaseError>) {
        let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        TestRunner::new_with_rng(Config { cases: 500, ..Config::default() }, rng).run(&strategy, test).unwrap();
    }

    #[test]
    fn each_size_is_read_as_it_is_written() {
        check((0_u64..1 << 20, 0_usize..5, any::<bool>()), |(number, power, has_space)| {
            let unit = ["B", "KiB", "MB", "g", "TiB"][power];
            let text = format!("{number}{}{unit}", if has_space { " " } else { "" });
            prop_assert_eq!(size(&text), Some(number << (10 * power)), "{}", text);
            Ok(())
        });
    }

    #[test]
    fn each_duration_is_read_as_it_is_written() {
        check((0_u64..100, 0_u64..60, 0_u64..60, 0_u64..1000), |(hours, minutes, seconds, ms)| {
            let text = format!("{hours}h{minutes}m{seconds}s{ms}ms");
            prop_assert_eq!(milliseconds(&text), Some(((hours * 60 + minutes) * 60 + seconds) * 1000 + ms), "{}", text);
            Ok(())
        });
    }

    #[test]
    fn no_text_breaks_the_parsers() {
        check("[0-9_. a-zA-Zµ-]{0,40}", |text| {
            let is_read = size(&text).is_some() || milliseconds(&text).is_some();
            prop_assert!(!is_read || text.trim().starts_with(|c: char| c.is_ascii_digit()), "{}", text);
            Ok(())
        });
    }

    #[test]
    fn a_retention_is_never_months_read_as_minutes() {
        let seconds = |text| retention(text).map(|time| time.as_secs());
        assert_eq!(["6M", " 6 M", "1M15d"].map(seconds), [None; 3]);
        assert_eq!(["6m", "6MIN", "1H30M"].map(seconds), [360, 360, 5400].map(Some));
    }
}
