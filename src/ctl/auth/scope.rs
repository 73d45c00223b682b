//! The keys of a grant, from flags and back to flags.

use bytes::Bytes;
use clap::Args;
use rights::{Grant, Key, Right, Scope};
use types::range::is_unprintable;
use types::{KeyRange, successor};

use crate::ctl::error::CtlError;
use crate::ctl::keys::Notation;
use crate::ctl::range::RangeArgs;

/// etcd's `range_end` for a range without an end. An empty one means a single key.
const OPEN_END: &[u8] = &[0];

/// Flags by their names, each with its value if it takes one.
pub type Flags = Vec<(&'static str, Option<String>)>;

#[derive(Clone, Debug, Args)]
pub struct ScopeArgs {
    #[command(flatten)]
    range: RangeArgs,
    /// Only this key.
    #[arg(long)]
    key: Option<String>,
    /// The rows of this table of a Rust program.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// All keys. The servers' own records and the keys of the etcd port can only be read by this grant.
    #[arg(long)]
    all: bool,
    /// The leases, locks and queues of the Rust programs that name this space. Without a name they use "default".
    #[arg(long, value_name = "SPACE")]
    leases: Option<String>,
}

impl ScopeArgs {
    /// A table has a scope for each of its two formats.
    pub fn parse(&self, keys: Notation, is_etcd: bool) -> Result<Vec<Scope>, CtlError> {
        let usage = |advice: &str| Err(CtlError::Usage(advice.to_owned()));
        let named = [&self.key, &self.table, &self.leases].into_iter().flatten().count();
        if named + usize::from(self.all) + self.range.given().count().min(1) != 1 {
            return usage("give one of --prefix, --from and --to, --key, --table, --all, or --leases");
        }
        self.range.refuse_empty_keys()?;
        let range = self.range.parse(keys)?;
        let key = self.key.as_ref().map(|key| keys.parse(key)).transpose()?;
        let scope = match (key, &self.table, &self.leases, is_etcd) {
            (_, Some(table), _, false) => return Ok(of_table(table).into()),
            (_, _, Some(space), false) => Scope::Leases(space.clone()),
            (Some(key), .., false) => Scope::Range(Key(key.clone()), Key(successor(&key))),
            (.., false) if self.all => Scope::All,
            (.., false) => range.into(),
            (Some(key), ..) => Scope::Etcd(Key(key), Key::default()),
            _ if named > 0 => return usage("--table and --leases are for Rust programs: leave --etcd out"),
            _ if range.end == OPEN_END => return usage("no key of the etcd port lies below this --to: leave it out"),
            _ if range.end.is_empty() => Scope::Etcd(Key(range.start), Key(Bytes::from_static(OPEN_END))),
            _ => Scope::Etcd(Key(range.start), Key(range.end)),
        };
        Ok(vec![scope])
    }
}

fn of_table(name: &str) -> [Scope; 2] {
    txn::table::ranges(name).map(Scope::from)
}

/// The arguments of `role grant` that give these grants.
pub fn arguments(grants: &[Grant], keys: Notation) -> Vec<(Right, Flags)> {
    let of_grant = |grant: &Grant| match whole_table(grant, grants) {
        Some(name) if of_table(&name)[1] == grant.scope => None,
        Some(name) => Some((grant.right, vec![("table", Some(name))])),
        None => Some((grant.right, flags(&grant.scope, keys))),
    };
    grants.iter().filter_map(of_grant).collect()
}

/// The table of which a grant has one format, if the other format has the same right.
fn whole_table(grant: &Grant, all: &[Grant]) -> Option<String> {
    let Scope::Range(start, _) = &grant.scope else { return None };
    let name = txn::TableKey::of(&start.0)?.table;
    let both = of_table(&name).map(|scope| Grant { scope, right: grant.right });
    let is_whole = both.contains(grant) && both.iter().all(|half| all.contains(half));
    (is_whole && !name.contains(is_unprintable)).then_some(name)
}

fn flags(scope: &Scope, keys: Notation) -> Flags {
    let with = |name: &'static str, key: &[u8]| (name, Some(keys.show(key)));
    let range = |start: &[u8], end: &[u8]| match (start, end) {
        ([], []) => vec![("all", None)],
        ([], _) => vec![with("to", end)],
        (_, []) => vec![with("from", start)],
        _ if KeyRange::prefix(start).end == end => vec![with("prefix", start)],
        _ => vec![with("from", start), with("to", end)],
    };
    match scope {
        Scope::All => vec![("all", None)],
        Scope::Leases(space) => vec![("leases", Some(space.clone()))],
        Scope::Range(start, end) if end.0 == successor(&start.0) => vec![with("key", &start.0)],
        Scope::Range(start, end) => range(&start.0, &end.0),
        Scope::Etcd(key, end) if end.0.is_empty() => vec![("etcd", None), with("key", &key.0)],
        Scope::Etcd(key, end) if end.0 == OPEN_END => [vec![("etcd", None)], range(&key.0, &[])].concat(),
        Scope::Etcd(key, end) => [vec![("etcd", None)], range(&key.0, &end.0)].concat(),
    }
}
