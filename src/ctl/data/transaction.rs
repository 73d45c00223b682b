//! `raftyard ctl kv txn`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use bytes::Bytes;
use clap::Args;
use serde_json::json;
use txn::{Database, Transaction, TxnOptions};

use super::scan::{self, Columns};
use crate::ctl::error::CtlError;
use crate::ctl::keys::Notation;
use crate::ctl::output::Output;
use crate::stdout;

/// The steps of a transaction. Each flag may be repeated.
#[derive(Clone, Debug, Args)]
#[group(required = true)]
pub struct TxnArgs {
    /// Do nothing unless the key has this value.
    #[arg(long = "if", num_args = 2, value_names = ["KEY", "VALUE"], allow_negative_numbers = true)]
    if_equal: Vec<OsString>,
    /// Do nothing if the key exists.
    #[arg(long, value_name = "KEY")]
    if_absent: Vec<OsString>,
    /// Print the key and the value that it had before the writes, if it existed.
    #[arg(long, value_name = "KEY")]
    get: Vec<OsString>,
    /// Set a key to a value.
    #[arg(long, num_args = 2, value_names = ["KEY", "VALUE"], allow_negative_numbers = true)]
    put: Vec<OsString>,
    /// Delete a key.
    #[arg(long, visible_alias = "delete", value_name = "KEY")]
    del: Vec<OsString>,
}

/// Keys with their values; `None` for a key without one.
type Values = BTreeMap<Bytes, Option<Bytes>>;

/// The same steps as bytes. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Steps {
    expected: Values,
    reads: Vec<Bytes>,
    pub writes: Values,
}

impl TxnArgs {
    pub fn parse(&self, notation: Notation) -> Result<Steps, CtlError> {
        let values = |pairs: &[OsString], absent: &[OsString], what: &str| {
            let mut values = Values::new();
            for words in pairs.chunks(2).chain(absent.chunks(1)) {
                let key = notation.parse_argument(&words[0])?;
                let value = words.get(1).map(|value| notation.parse_argument(value)).transpose()?;
                if values.insert(key.clone(), value).is_some() {
                    return Err(CtlError::Usage(format!("key {} has two {what}: give one", notation.quote(&key))));
                }
            }
            Ok(values)
        };
        Ok(Steps {
            expected: values(&self.if_equal, &self.if_absent, "conditions")?,
            reads: self.get.iter().map(|key| notation.parse_argument(key)).collect::<Result<_, _>>()?,
            writes: values(&self.put, &self.del, "writes")?,
        })
    }
}

impl Steps {
    pub fn first_key(&self) -> &Bytes {
        self.expected.keys().chain(&self.reads).chain(self.writes.keys()).next().expect("the flags demand a step")
    }

    pub async fn run(&self, db: &Database, output: Output) -> Result<(), CtlError> {
        let values = db.transact_with(TxnOptions::default(), |txn| self.apply(txn, output.keys)).await?;
        let pairs = Vec::from_iter(self.reads.iter().zip(values).filter_map(|(key, value)| Some((key, value?))));
        for (key, value) in pairs.iter().filter(|_| !output.json) {
            stdout::write(&scan::line(key, value, Columns::Both, output))?;
        }
        let shown = Vec::from_iter(pairs.iter().map(|(key, value)| output.object(&[("key", key), ("value", value)])));
        output.show(&json!({ "pairs": shown, "written": self.writes.len() }), || {
            "the transaction is committed".to_owned()
        })
    }

    async fn apply(&self, txn: Transaction, notation: Notation) -> Result<Vec<Option<Bytes>>, CtlError> {
        let mut found = txn.get_many(self.expected.keys().chain(&self.reads)).await?;
        if let Some(((key, _), _)) = self.expected.iter().zip(&found).find(|((_, expected), found)| expected != found) {
            return Err(CtlError::Unexpected(notation.quote(key)));
        }
        for (key, value) in &self.writes {
            match value {
                Some(value) => txn.put(key, value),
                None => txn.delete(key),
            }
        }
        Ok(found.split_off(self.expected.len()))
    }
}
