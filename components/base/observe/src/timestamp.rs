//! The time of day as it stands in a log line.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time of day, as [`format()`] writes it.
pub(crate) fn now() -> String {
    format(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// `2026/11/21 09:12:33.123 +00:00`: always UTC, so that the logs of several machines can be merged.
pub(crate) fn format(since_epoch: Duration) -> String {
    let text = rfc3339(since_epoch);
    format!("{}/{}/{} {} +00:00", &text[..4], &text[5..7], &text[8..10], &text[11..23])
}

/// The day, `2026-11-21`, of a time since 1970-01-01.
pub fn day(since_epoch: Duration) -> String {
    rfc3339(since_epoch)[..10].to_owned()
}

/// `2026-11-21T09:12:33.123Z`. The format ends with the year 9999, and so later times stay there.
fn rfc3339(since_epoch: Duration) -> String {
    const LAST: Duration = Duration::from_secs(253_402_300_799);
    humantime::format_rfc3339_millis(UNIX_EPOCH + since_epoch.min(LAST)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_moments() {
        for (millis, expected) in [
            (0, "1970/01/01 00:00:00.000 +00:00"),
            (951_782_399_999, "2000/02/28 23:59:59.999 +00:00"),
            (951_782_400_000, "2000/02/29 00:00:00.000 +00:00"),
            (1_795_252_353_123, "2026/11/21 09:12:33.123 +00:00"),
            (4_107_542_400_000, "2100/03/01 00:00:00.000 +00:00"),
        ] {
            assert_eq!(format(Duration::from_millis(millis)), expected);
        }
    }

    #[test]
    fn a_time_beyond_the_format_is_its_last_day() {
        assert_eq!(day(Duration::MAX), "9999-12-31");
    }

    #[test]
    fn every_day_follows_the_one_before() {
        const MONTHS: [u64; 12] = [31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
        let mut year = 1970;
        let mut month = 1;
        let mut day = 1;
        for days in 0..200_000 {
            assert_eq!(super::day(Duration::from_secs(days * 86_400)), format!("{year}-{month:02}-{day:02}"));
            let leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let last = MONTHS[month as usize - 1] + u64::from(leap && month == 2);
            (year, month, day) = match (day == last, month) {
                (false, _) => (year, month, day + 1),
                (true, 12) => (year + 1, 1, 1),
                (true, _) => (year, month + 1, 1),
            };
        }
    }
}
