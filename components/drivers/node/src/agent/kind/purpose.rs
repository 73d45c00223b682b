//! Which request decides for which kind, and which kind serves it.

use bytes::Bytes;
use types::ClusterKind;

/// What a client's request does, as far as the kind of the cluster matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Reads raw keys.
    RawRead,
    /// Deletes single raw keys.
    RawDelete,
    /// Deletes a range of raw keys.
    RawDeleteRange,
    /// Puts or swaps raw keys.
    RawWrite,
    /// Any request of a transaction, a read too.
    Transaction,
    /// Splits at encoded keys, which every kind accepts.
    SplitAtRows,
    /// Splits at keys of which one or more are not encoded.
    SplitAtPlainKeys,
}

/// What a store does with a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It serves the request.
    Serve,
    /// It answers with a success and writes nothing, because no raw key exists.
    Skip,
    /// It answers with this final error.
    Refuse(String),
}

impl Purpose {
    /// The purpose of a split at these borders.
    pub fn of_split(keys: &[Bytes]) -> Self {
        let is_row = |key: &Bytes| key.is_empty() || mvcc::key::decode(key).is_some();
        if keys.iter().all(is_row) { Self::SplitAtRows } else { Self::SplitAtPlainKeys }
    }

    /// The kind that an open cluster takes for this request; open if the request decides nothing.
    pub fn wanted_kind(self) -> ClusterKind {
        match self {
            Self::RawRead | Self::RawDelete | Self::RawDeleteRange | Self::SplitAtRows => ClusterKind::Open,
            Self::RawWrite | Self::SplitAtPlainKeys => ClusterKind::Raw,
            Self::Transaction => ClusterKind::TXN,
        }
    }

    /// What becomes of the request in a cluster of this kind. Open must be the answer of
    /// [`Kinds::ask`](super::Kinds::ask) for this request: an earlier answer may be out of date.
    pub fn verdict(self, kind: ClusterKind) -> Verdict {
        match (self, kind) {
            (Self::Transaction, _) if kind == ClusterKind::TXN => Verdict::Serve,
            (Self::Transaction, _) => Verdict::Refuse(format!(
                "this cluster is of kind {kind} and serves no transactions: use a raw client, or make a new cluster with \
                 --api txn (coordinator.api; under pd-server, storage.api)"
            )),
            (_, ClusterKind::Raw) | (Self::SplitAtRows, _) | (Self::RawRead, ClusterKind::Open) => Verdict::Serve,
            // A cluster of another kind has no raw key, and client-rust's own tests begin with this request.
            (Self::RawDeleteRange, _) | (Self::RawDelete, ClusterKind::Open) => Verdict::Skip,
            _ => Verdict::Refuse(format!(
                "this cluster is of kind {kind} and serves no raw requests: use a transactional client, or make a new cluster \
                 with --api raw (coordinator.api; under pd-server, storage.api)"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_is_served_by_the_kind_that_it_decides_for() {
        let letter = |purpose: Purpose, kind: ClusterKind| match purpose.verdict(kind) {
            Verdict::Serve => 'y',
            Verdict::Skip => '-',
            Verdict::Refuse(text) if text.contains(&format!("of kind {kind} ")) => 'n',
            Verdict::Refuse(text) => panic!("{text}"),
        };
        // The verdicts in a cluster that was open, in a raw one, and in one for transactions.
        for (purpose, wanted, verdicts) in [
            (Purpose::RawRead, "open", "yyn"),
            (Purpose::RawDelete, "open", "-yn"),
            (Purpose::RawDeleteRange, "open", "-y-"),
            (Purpose::RawWrite, "raw", "yyn"),
            (Purpose::Transaction, "txn", "yny"),
            (Purpose::of_split(&[mvcc::key::encode(b"a")]), "open", "yyy"),
            (Purpose::of_split(&[mvcc::key::encode(b"a"), "b".into()]), "raw", "yyn"),
        ] {
            let found = [purpose.wanted_kind(), ClusterKind::Raw, ClusterKind::TXN].map(|kind| letter(purpose, kind));
            assert_eq!(
                (purpose.wanted_kind().name(), String::from_iter(found).as_str()),
                (wanted, verdicts),
                "{purpose:?}"
            );
        }
    }
}
