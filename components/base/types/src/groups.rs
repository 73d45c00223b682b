//! Groups of raw keys that stay in one region.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::limits::MAX_KEY_BYTES;
use crate::range::{KeyRange, copied};
use crate::seed::Seed;

/// Most rules. Each split key is compared with all of them.
const MAX_RULES: usize = 1024;

/// Rules that make groups of keys. A group is all keys with one prefix, and no split parts it. Of nested groups the
/// outer one counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyGroups(BTreeSet<(Bytes, Option<u8>)>);

impl KeyGroups {
    /// No rules.
    pub const NONE: Self = Self(BTreeSet::new());

    /// Makes one group of a prefix. With a separator, makes a group for each name between the prefix and the next
    /// separator.
    pub fn add(&mut self, prefix: impl AsRef<[u8]>, separator: Option<u8>) {
        self.0.insert((copied(prefix), separator));
    }

    /// The group that a border at this key would part.
    pub fn parted_by(&self, border: &[u8]) -> Option<KeyRange> {
        let lengths = self.0.iter().filter_map(|(prefix, separator)| {
            let rest = border.strip_prefix(&prefix[..])?;
            let Some(separator) = separator else { return Some(prefix.len()) };
            Some(prefix.len() + rest.iter().position(|byte| byte == separator)? + 1)
        });
        lengths.min().filter(|length| *length < border.len()).map(|length| KeyRange::prefix(&border[..length]))
    }

    /// A border near a key of a region that parts no group: the key, or the start of its group, or the end. `None` if
    /// none of them lies inside the region.
    pub fn border_near(&self, key: Bytes, region: &KeyRange) -> Option<Bytes> {
        let borders = self.parted_by(&key).map_or_else(|| vec![key], |group| vec![group.start, group.end]);
        borders.into_iter().find(|border| *border > region.start && region.is_below_end(border))
    }

    /// Checks that a border parts no group.
    ///
    /// # Errors
    /// The reason, for people.
    pub fn check_border(&self, border: &[u8]) -> Result<(), String> {
        let Some(group) = self.parted_by(border) else { return Ok(()) };
        let border = border.escape_ascii();
        let prefix = group.start.escape_ascii();
        Err(format!("a split at \"{border}\" would part keys that are kept together: split at \"{prefix}\""))
    }

    /// Checks the rules for a cluster with these first borders.
    ///
    /// # Errors
    /// The reason, for people.
    pub fn check(&self, is_raw: bool, split_keys: &[Bytes]) -> Result<(), String> {
        if !is_raw && !self.0.is_empty() {
            return Err("keep_together is for raw keys: leave it out with transactions or a layer".to_owned());
        }
        if self.0.len() > MAX_RULES || self.0.iter().any(|(prefix, _)| prefix.len() > MAX_KEY_BYTES) {
            return Err(format!(
                "keep_together takes up to {MAX_RULES} prefixes of up to {MAX_KEY_BYTES} bytes: use keep_each_together for more"
            ));
        }
        split_keys.iter().try_for_each(|key| self.check_border(key))
    }

    /// A number by which members compare their rules; 0 without rules.
    pub fn digest(&self) -> u64 {
        self.0.iter().fold(0, |hash, (prefix, separator)| {
            let head = [prefix.len() as u64, separator.map_or(u64::MAX, u64::from)];
            Seed(hash).hash(&head.into_iter().chain(prefix.iter().copied().map(u64::from)).collect::<Vec<_>>())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups() -> KeyGroups {
        let mut groups = KeyGroups::NONE;
        for (prefix, separator) in [("j/", None), ("j/a/", None), ("t/", Some(b'/'))] {
            groups.add(prefix, separator);
        }
        groups
    }

    #[test]
    fn a_border_moves_out_of_the_outermost_group() {
        let near = |key: &'static str, start: &'static str, end: &'static str| {
            groups().border_near(key.into(), &KeyRange::new(start, end))
        };
        for (key, border) in [("a", "a"), ("j/", "j/"), ("j/a/1", "j/"), ("t/ab", "t/ab"), ("t/a/b/c", "t/a/")] {
            assert_eq!(near(key, "", ""), Some(border.into()));
            assert_eq!(groups().check_border(key.as_bytes()).is_ok(), key == border);
        }
        assert_eq!([near("j/1", "j/", ""), near("j/1", "j/", "j0")], [Some("j0".into()), None]);
    }

    #[test]
    fn rules_have_bounds() {
        let mut many = groups();
        let mut long = groups();
        (0..MAX_RULES).for_each(|number| many.add(number.to_be_bytes(), None));
        long.add([0; MAX_KEY_BYTES + 1], None);
        assert_eq!([groups(), many, long].map(|groups| groups.check(true, &[]).is_ok()), [true, false, false]);
    }
}
