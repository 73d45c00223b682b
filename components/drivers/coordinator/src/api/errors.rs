//! How each error of the coordinator is answered, over gRPC, over HTTP and to embedded members.

use metadata::CoordinatorError;
use placement::PlacementError;
use proto::pdpb::ErrorType;

/// The status of a call that fails with an error. The names are those of gRPC's codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// Another coordinator or a later try may succeed.
    Unavailable,
    /// A queue or a limit is full.
    ResourceExhausted,
    /// The coordinator cannot do its work.
    Internal,
    /// The request names an unknown store, region, rule or operator.
    NotFound,
    /// The request is wrong in itself.
    InvalidArgument,
    /// The request does not fit the state of the cluster.
    FailedPrecondition,
}

/// The error's type in the header of an answer. `None` for an error that fails the call, so that the client tries
/// again.
pub fn header_type(error: &CoordinatorError) -> Option<ErrorType> {
    classify(error).1
}

/// The class and the [header type](header_type) of an error.
pub fn classify(error: &CoordinatorError) -> (ErrorClass, Option<ErrorType>) {
    use {CoordinatorError as E, PlacementError as P};
    let conflict = |header| (ErrorClass::FailedPrecondition, Some(header));
    match error {
        E::NotLeader | E::NotWritten(_) | E::Undetermined | E::Placement(P::NoId) => (ErrorClass::Unavailable, None),
        E::Busy { .. } | E::Placement(P::TooMany { .. }) => (ErrorClass::ResourceExhausted, None),
        E::Failed { .. } | E::Config { .. } => (ErrorClass::Internal, None),
        E::Exhausted { .. } => (ErrorClass::Internal, Some(ErrorType::Unknown)),
        E::StoreNotFound { .. } | E::RuleNotFound { .. } | E::Placement(P::StoreUnknown { .. }) => {
            (ErrorClass::NotFound, Some(ErrorType::Unknown))
        }
        E::Placement(P::RegionUnknown { .. } | P::NoOperator { .. }) => {
            (ErrorClass::NotFound, Some(ErrorType::RegionNotFound))
        }
        E::Count { .. }
        | E::InvalidStore { .. }
        | E::InvalidRegion { .. }
        | E::Invalid { .. }
        | E::Setting(_)
        | E::Rule(_)
        | E::SafePointAhead { .. }
        | E::Placement(P::SplitKeys { .. }) => (ErrorClass::InvalidArgument, Some(ErrorType::InvalidValue)),
        E::WrongKind { .. } | E::SafePointBehind { .. } | E::Placement(P::NoMerge { .. } | P::System { .. }) => {
            conflict(ErrorType::InvalidValue)
        }
        E::NotBootstrapped { .. } | E::BootstrapByStore { .. } => conflict(ErrorType::NotBootstrapped),
        E::AlreadyBootstrapped => conflict(ErrorType::AlreadyBootstrapped),
        E::StoreTombstone { .. } | E::StoreBanned { .. } => conflict(ErrorType::StoreTombstone),
        E::IncompatibleVersion { .. } => conflict(ErrorType::IncompatibleVersion),
        E::DuplicateAddress { .. } | E::AddressInUse { .. } => conflict(ErrorType::DuplicatedEntry),
        E::RangeNotCovered => conflict(ErrorType::RegionsNotContainAllKeyRange),
        E::InstanceMismatch { .. }
        | E::StoreBootstrapped { .. }
        | E::TooFewStores { .. }
        | E::TooFewStoresForRule { .. }
        | E::NoStoreToLead { .. }
        | E::StoreNotSilent { .. }
        | E::StoreNeeded { .. }
        | E::RegionsUnheard { .. }
        | E::SplitHalted
        | E::RecordsFull { .. }
        | E::CannotMoveIn { .. }
        | E::StaleRegion { .. }
        | E::TwoLeaders { .. }
        | E::Placement(
            P::StoreUnfit { .. }
            | P::PeerExists { .. }
            | P::PeerMissing { .. }
            | P::Joint { .. }
            | P::LosesQuorum { .. }
            | P::LastVoter { .. }
            | P::Occupied { .. }
            | P::NoStore { .. }
            | P::Nothing { .. },
        ) => conflict(ErrorType::Unknown),
    }
}
