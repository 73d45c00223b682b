//! Lasting damage of a store's disk, as the file `DAMAGED` of its data directory records it (H2, H3).

use std::time::Duration;

use types::Instant;

/// How often a scrub may remove the file `DAMAGED` of one store. The next such file stays, because a scrub sees only
/// checksums, and the store evidently has a fault that they do not show (H2).
pub const MAX_HEALINGS: u32 = 2;

/// For how long the reads of one file must fail, on a disk that works otherwise, until that counts as damage.
const BAD_SECTOR_AFTER: Duration = Duration::from_secs(600);

/// Tells a bad sector from a disk that is away for a while, such as a network disk (H2). It follows one file whose
/// reads fail with EIO.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SectorWatch {
    /// Since when only this file has failed.
    since: Option<Instant>,
}

impl SectorWatch {
    /// Notes that the file has failed again, and whether the disk has then passed its [probe](crate::Disk::probe).
    /// Returns true if the file now counts as damaged.
    pub fn has_failed_again(&mut self, now: Instant, does_disk_work: bool) -> bool {
        self.since = does_disk_work.then(|| self.since.unwrap_or(now));
        self.awaits(now) == Awaits::Time(Duration::ZERO)
    }

    /// What the verdict on the file waits for.
    pub fn awaits(&self, now: Instant) -> Awaits {
        self.since.map_or(Awaits::Disk, |since| Awaits::Time(BAD_SECTOR_AFTER.saturating_sub(now.since(since))))
    }
}

/// A failure that may be damage, and what its verdict waits for (H2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Suspicion {
    /// The error, for people. It names the file, if one is known.
    pub cause: String,
    /// What the verdict waits for.
    pub awaits: Awaits,
}

/// What the verdict on a [`Suspicion`] waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaits {
    /// The store has the file `DAMAGED`, and checks all its files. So many bytes are left.
    Scrub(u64),
    /// Only one file gives EIO. It counts as damaged if it still does so after this time.
    Time(Duration),
    /// A file gives EIO, and the rest of the disk is not known to work.
    Disk,
}

/// What is wrong with a disk. A later kind is worse, and replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamageKind {
    /// A file cannot be read. The store still votes, and serves what it can (H2).
    Unreadable,
    /// The disk has lost synced writes, and perhaps votes with them. The store never speaks under its id again (H3).
    WentBack,
}

impl DamageKind {
    /// The word for it in the file, in JSON and in logs.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable",
            Self::WentBack => "went-back",
        }
    }
}

/// The content of the file `DAMAGED`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// What is wrong.
    pub kind: DamageKind,
    /// The proof, for people. It names the file, if one is known.
    pub cause: String,
}

impl Damage {
    /// The text of the file: the kind in the first line, then the cause.
    pub fn to_text(&self) -> String {
        format!("{}\n{}\n", self.kind.name(), self.cause)
    }

    /// Reads any text. An unknown kind counts as the worst one, because the file lies on a damaged disk.
    pub fn from_text(text: &str) -> Self {
        let (name, cause) = text.split_once('\n').unwrap_or((text, ""));
        let kind = if name == DamageKind::Unreadable.name() { DamageKind::Unreadable } else { DamageKind::WentBack };
        Self { kind, cause: cause.trim_end().to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_keeps_its_text() {
        let damage = Damage { kind: DamageKind::Unreadable, cause: "000012.sst:\nchecksum".to_owned() };
        assert_eq!(damage.to_text(), "unreadable\n000012.sst:\nchecksum\n");
        assert_eq!(Damage::from_text(&damage.to_text()), damage);
        assert_eq!(Damage::from_text("went-back\nwhy\n"), Damage { kind: DamageKind::WentBack, cause: "why".into() });
    }

    #[test]
    fn a_failure_of_the_whole_disk_begins_the_ten_minutes_anew() {
        let mut watch = SectorWatch::default();
        let checks = [(0, true), (9, true), (10, false), (30, false), (31, true), (40, true), (41, true)];
        let verdicts = checks.map(|(minute, does_disk_work)| {
            watch.has_failed_again(Instant(0) + Duration::from_secs(60 * minute), does_disk_work)
        });
        assert_eq!(verdicts, [false, false, false, false, false, false, true]);
    }

    #[test]
    fn a_spoiled_file_counts_as_the_worst_damage() {
        for text in ["", "\n", "unreadab", "unreadable \ncause", "\0\0\0"] {
            assert_eq!(Damage::from_text(text).kind, DamageKind::WentBack, "{text:?}");
        }
    }
}
