//! The flags that choose a range of keys.

use std::ffi::OsString;

use clap::Args;
use types::KeyRange;

use super::error::CtlError;
use super::keys::Notation;

/// A range of keys. Each flag narrows it.
#[derive(Clone, Debug, Args)]
pub struct RangeArgs {
    /// Only the keys that begin with this.
    #[arg(long, value_name = "KEY")]
    prefix: Option<OsString>,
    /// The first key.
    #[arg(long, value_name = "KEY")]
    from: Option<OsString>,
    /// The end of the range, exclusive.
    #[arg(long, value_name = "KEY")]
    to: Option<OsString>,
}

impl RangeArgs {
    /// The values of the flags that were given.
    pub fn given(&self) -> impl Iterator<Item = &OsString> {
        [&self.prefix, &self.from, &self.to].into_iter().flatten()
    }

    /// Refuses an empty key, for a command that deletes or grants. It would mean no bound, and an unset variable of a
    /// script gives one.
    ///
    /// # Errors
    /// `Usage`, with the flag.
    pub fn refuse_empty_keys(&self) -> Result<(), CtlError> {
        let flags = [("prefix", &self.prefix), ("from", &self.from), ("to", &self.to)];
        let Some((flag, _)) = flags.iter().find(|(_, key)| key.as_ref().is_some_and(|key| key.is_empty())) else {
            return Ok(());
        };
        Err(CtlError::Usage(format!("--{flag} is empty, and would be no bound: give a key, or leave the flag out")))
    }

    /// The range; all keys without a flag.
    ///
    /// # Errors
    /// When a value is no key, or the range has no key.
    pub fn parse(&self, keys: Notation) -> Result<KeyRange, CtlError> {
        let key = |text: &Option<OsString>| keys.parse_argument(text.as_deref().unwrap_or_default());
        let range = KeyRange::new(key(&self.from)?, key(&self.to)?);
        let prefix = key(&self.prefix)?;
        let narrowed = range.intersect(&KeyRange::prefix(&prefix));
        if !narrowed.is_empty() {
            return Ok(narrowed);
        }
        Err(CtlError::Usage(if range.is_empty() {
            let [from, to] = [&range.start, &range.end].map(|key| keys.show(key));
            format!("no key lies between --from {from} and --to {to}: --from must be smaller than --to")
        } else {
            format!(
                "no key from {} begins with {}: give --from and --to as whole keys",
                keys.range(&range),
                keys.show(&prefix)
            )
        }))
    }
}
