//! The times of backups, as people type and read them.

use std::ops::RangeInclusive;

use jiff::civil::DateTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use runtime::clock::{SystemWallClock, WallClock};
use types::Timestamp;

const FORMS: &str = "give a time such as '2026-03-01 14:30:05 +01:00', '2026-03-01 14:30 Europe/Berlin', 2026-03-01T13:30:05Z, \
                     '10 minutes ago' or @1772371805, or a timestamp of the cluster";
/// The timestamps of the year 1971. A smaller number was meant as another kind of time.
const LEAST_TIMESTAMP: Timestamp = Timestamp::from_parts(365 * 24 * 3_600_000, 0);
const MAX_TEXT_BYTES: usize = 128;
/// The forms of people, of our own log, of systemd, of mail, and of `date`.
const DATES: [&str; 7] = [
    "%Y-%m-%d CLOCK",
    "%Y/%m/%d CLOCK",
    "%a %Y-%m-%d CLOCK",
    "%d %b %Y CLOCK",
    "%a, %d %b %Y CLOCK",
    "%a %b %d CLOCK %Y",
    "%a %d %b CLOCK %Y",
];
const CLOCKS: [&str; 3] = ["%H:%M", "%H:%M:%S%.f", "%I:%M:%S %p"];

/// The value of `--at`.
pub fn parse(text: &str) -> Result<Timestamp, String> {
    parse_at(text.trim(), SystemWallClock.unix_ms()).map_err(|cause| format!("{cause}: {FORMS}"))
}

fn parse_at(text: &str, now_ms: u64) -> Result<Timestamp, &'static str> {
    if text.len() > MAX_TEXT_BYTES {
        return Err("this is too long for a time");
    } else if let Ok(number) = text.parse() {
        let timestamp = Some(Timestamp(number)).filter(|timestamp| *timestamp >= LEAST_TIMESTAMP);
        return timestamp.ok_or("this number is too small for a timestamp, and seconds since 1970 need an @");
    }
    let time = if let Some(seconds) = text.strip_prefix('@') {
        seconds
            .parse()
            .ok()
            .and_then(|seconds| jiff::Timestamp::from_second(seconds).ok())
            .ok_or("these are no seconds")?
    } else if text.ends_with(" ago") {
        let now = jiff::Timestamp::from_millisecond(now_ms as i64).map_err(|_| "this machine's clock is wrong")?;
        let earlier =
            text.parse::<jiff::Span>().and_then(|span| now.to_zoned_datetime(TimeZone::UTC).checked_add(span));
        earlier.map_err(|_| "this is no length of time")?.timestamp()
    } else {
        with_zone(text)?
    };
    let milliseconds = u64::try_from(time.as_millisecond()).ok().filter(|ms| *ms <= Timestamp::MAX.physical_ms());
    Ok(Timestamp::from_parts(milliseconds.ok_or("no cluster has had this time")?, 0))
}

fn with_zone(text: &str) -> Result<jiff::Timestamp, &'static str> {
    if let Ok(time) = text.parse() {
        return Ok(time);
    } else if Pieces::parse(text).is_ok() || local_time(text).is_ok() {
        return Err("a time needs its zone, and a time of day");
    }
    let mut words: Vec<&str> = text.split_whitespace().collect();
    // `date` writes the year behind the zone.
    let ends_with_year = words.last().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    let zone = words.remove(words.len().checked_sub(1 + usize::from(ends_with_year)).ok_or("this is no time")?);
    let local = local_time(&words.join(" "))?;
    let zone = match zone {
        "UTC" | "utc" | "GMT" | "UT" | "Z" => TimeZone::UTC,
        _ if zone.starts_with(['+', '-']) => return format!("{local}{zone}").parse().map_err(|_| "this is no offset"),
        // `CST` names three zones, and `EST` ignores summer time.
        _ if !zone.contains('/') => return Err("short names of zones have several meanings"),
        _ => TimeZone::get(zone).map_err(|_| "this machine does not know the zone")?,
    };
    zone.to_ambiguous_timestamp(local)
        .unambiguous()
        .map_err(|_| "the zone's clocks skip or repeat this time, so it needs an offset")
}

/// A date and a time of day, without a zone.
fn local_time(text: &str) -> Result<DateTime, &'static str> {
    if let Ok(pieces) = Pieces::parse(text) {
        let time = pieces.time().filter(|_| pieces.offset().is_none());
        return Ok(pieces.date().to_datetime(time.ok_or("a time needs a time of day, and one zone")?));
    }
    let mut forms = DATES.iter().flat_map(|date| CLOCKS.map(|clock| date.replace("CLOCK", clock)));
    let found = forms.find_map(|form| DateTime::strptime(form, text).ok());
    // `01/03/26` has no year in front.
    found.filter(|time| time.year() >= 1000).ok_or("this is no time")
}

/// In UTC, rounded down to the millisecond.
pub fn show(timestamp: Timestamp) -> String {
    let time = jiff::Timestamp::from_millisecond(timestamp.physical_ms() as i64).expect("46 bits end in the year 4199");
    format!("{time:.3}")
}

/// The first and the last time that `--at` takes. A span within one millisecond has only timestamps.
pub fn ends(span: &RangeInclusive<Timestamp>) -> [String; 2] {
    let first = Timestamp::from_parts(span.start().physical_ms() + u64::from(span.start().logical() > 0), 0);
    if first <= *span.end() {
        [show(first), show(*span.end())]
    } else {
        [span.start().to_string(), span.end().to_string()]
    }
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    /// 2026-03-01T13:30:00Z
    const MS: u64 = 1_772_371_800_000;

    #[test]
    fn a_time_is_read_as_people_type_it() {
        let timestamp = Timestamp::from_parts(MS, 0);
        for text in [
            "2026-03-01T13:30:00Z",
            "2026-03-01 13:30 UTC",
            "2026-03-01 14:30:00+01:00",
            "2026-03-01 14:30:00 +0100",
            "2026-03-01 08:00  -05:30",
            "2026-03-01T13:30:00.0009Z",
            "Sun, 01 Mar 2026 14:30:00 +0100",
            "1 Mar 2026 13:30 GMT",
            "2026/03/01 13:30:00.000 +00:00",
            "Sun Mar  1 13:30:00 UTC 2026",
            "Sun Mar  1 01:30:00 PM UTC 2026",
            "Sun 2026-03-01 13:30:00 UTC",
            "2026-03-01 9:30 -04:00",
            "@1772371800",
            "10 minutes ago",
            "9m 60s ago",
            &timestamp.to_string(),
        ] {
            assert_eq!(parse_at(text, MS + 600_000), Ok(timestamp), "{text}");
        }
        // A machine may have no table of zones.
        if TimeZone::get("Europe/Berlin").is_ok() {
            assert_eq!(parse_at("2026-03-01 14:30 Europe/Berlin", 0), Ok(timestamp));
            for changed in ["2026-03-29 02:30 Europe/Berlin", "2026-10-25 02:30 Europe/Berlin"] {
                assert!(parse_at(changed, 0).is_err_and(|cause| cause.contains("skip or repeat")), "{changed}");
            }
        }
    }

    #[test]
    fn a_time_with_several_meanings_is_refused() {
        for (text, cause) in [
            ("2026-03-01 14:30", "needs its zone"),
            ("2026-03-01", "needs its zone"),
            ("2026-03-01 UTC", "time of day"),
            ("2026-03-01 14:30+01:00 UTC", "one zone"),
            ("2026-03-01 14:30 CST", "several meanings"),
            ("Tue, 01 Jul 2025 14:30:00 CEST", "several meanings"),
            ("1 Mar 2025 14:30 Paris", "several meanings"),
            ("Sun Mar  1 13:30:00 CET 2026", "several meanings"),
            ("1 Mar 2025 14:30", "needs its zone"),
            ("01/03/26 14:30 UTC", "no time"),
            ("2026-03-01 14:30 Mars/Olympus", "does not know"),
            ("01/03/2026 14:30 UTC", "no time"),
            ("1772371800", "need an @"),
            ("1772371800000", "need an @"),
            ("1969-03-01 14:30 UTC", "no cluster"),
            ("9000-03-01 14:30 UTC", "no cluster"),
            ("", "no time"),
        ] {
            assert!(parse_at(text, MS).is_err_and(|words| words.contains(cause)), "{text}: {:?}", parse_at(text, MS));
        }
    }

    #[test]
    fn the_printed_ends_of_a_span_lie_in_it_and_no_text_makes_the_parser_panic() {
        for seed in 0..2000 {
            let rng = &mut Rng::new(seed);
            let first = Timestamp::from_parts(MS + rng.below(1 << 32), rng.below(3) as u32);
            let span = first..=Timestamp(first.get() + rng.below(3) + (rng.below(3) << Timestamp::LOGICAL_BITS));
            for mut end in ends(&span) {
                assert!(parse_at(&end, MS).is_ok_and(|at| span.contains(&at)), "{end} of {span:?}");
                let at = rng.below(end.len() as u64) as usize;
                end.replace_range(at..=at, ["", " ", "9999", "-", " ago", "é", "@", " +", "/"][rng.below(9) as usize]);
                let _ = parse_at(&end, MS);
            }
        }
    }
}
