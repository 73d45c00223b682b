//! Lasting damage of a store's disk, as the file `DAMAGED` of its data directory records it (H2, H3).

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

/// Damage that no restart heals.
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
    fn a_spoiled_file_counts_as_the_worst_damage() {
        for text in ["", "\n", "unreadab", "unreadable \ncause", "\0\0\0"] {
            assert_eq!(Damage::from_text(text).kind, DamageKind::WentBack, "{text:?}");
        }
    }
}
