//! The first region of a cluster whose coordinator leaves that region to the stores, as pd-server does.
//!
//! Each new store offers a region of all keys, with itself as the only member. The first offer wins; the other stores
//! join empty, and the coordinator fills them. A store records its region before the coordinator hears of it. So a
//! store that dies in between finds out at its next start whether it was the first.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use proto::metapb;
use proto::pdpb::ErrorType;
use slog::{Logger, info};
use types::{KeyRange, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId, StoreId};

use super::{JoinOutput, JoinWrite, id, put_store};
use crate::agent::call::{Answer, Call, CallError, CallErrorKind, Outcome};

/// How long a store waits before it offers again, when the coordinator does not know which store was first.
const PAUSE: Duration = Duration::from_millis(250);

/// Most offers of one start.
const MAX_OFFERS: u32 = 240;

/// Offers the cluster a first region, and registers the store.
pub(super) struct Founding {
    store: Box<metapb::Store>,
    /// Without members until it has its ids.
    region: RegionDescriptor,
    offers: u32,
    stage: FoundingStep,
}

/// The output that the driver is carrying out.
enum FoundingStep {
    AllocatingRegionId,
    AllocatingPeerId,
    /// The record of the region, or a pause.
    BeforeOffer,
    Offering,
    /// The cluster has a first region already, as this refusal says.
    LookingUp(CallError),
    ForgettingRegion,
    Registering {
        is_first: bool,
    },
}

impl Founding {
    /// Begins with the region that an earlier start has recorded, or with a new one.
    pub(super) fn begin(store: metapb::Store, recorded: Option<RegionDescriptor>) -> (Self, JoinOutput) {
        let store = Box::new(store);
        let is_recorded = recorded.is_some();
        let region = recorded.unwrap_or_default();
        let mut founding = Self { store, region, offers: 0, stage: FoundingStep::AllocatingRegionId };
        let output = if is_recorded { founding.offer() } else { JoinOutput::Call(Call::AllocId) };
        (founding, output)
    }

    /// Ends when the store is registered: with the first region, if that is this store's region.
    pub(super) fn step(
        mut self,
        outcome: Outcome,
        logger: &Logger,
    ) -> Result<ControlFlow<Option<RegionDescriptor>, (Self, JoinOutput)>, CallError> {
        let output = match std::mem::replace(&mut self.stage, FoundingStep::BeforeOffer) {
            FoundingStep::AllocatingRegionId => {
                self.region.id = RegionId(id(outcome?));
                self.stage = FoundingStep::AllocatingPeerId;
                JoinOutput::Call(Call::AllocId)
            }
            FoundingStep::AllocatingPeerId => {
                let peers = vec![Peer::voter(PeerId(id(outcome?)), StoreId(self.store.id))];
                let id = self.region.id;
                let range = KeyRange::all();
                let epoch = RegionEpoch::INITIAL;
                self.region = RegionDescriptor { id, range, epoch, peers };
                JoinOutput::Write(JoinWrite::FirstRegion(self.region.clone()))
            }
            FoundingStep::BeforeOffer => self.offer(),
            FoundingStep::Offering => match outcome {
                Ok(_) => self.decided(true, logger),
                Err(refusal) => self.refused(refusal)?,
            },
            FoundingStep::LookingUp(refusal) => match outcome {
                // The winner may be an offer of this store, before a crash.
                Ok(Answer::Region(Some(first))) => self.decided(first.id == self.region.id, logger),
                // A new leader of the coordinator may not know the regions yet.
                Ok(Answer::Region(None)) | Err(CallError { kind: CallErrorKind::Refused(_), .. }) => {
                    self.pause(refusal)?
                }
                Ok(other) => other.unexpected(),
                Err(error) => return Err(error),
            },
            FoundingStep::ForgettingRegion => self.register(false),
            FoundingStep::Registering { is_first } => {
                return outcome.map(|_| ControlFlow::Break(is_first.then_some(self.region)));
            }
        };
        Ok(ControlFlow::Continue((self, output)))
    }

    fn offer(&mut self) -> JoinOutput {
        self.offers += 1;
        self.stage = FoundingStep::Offering;
        JoinOutput::Call(Call::Bootstrap { store: self.store.clone(), region: self.region.clone() })
    }

    fn refused(&mut self, refusal: CallError) -> Result<JoinOutput, CallError> {
        match refusal.kind {
            CallErrorKind::Refused(ErrorType::AlreadyBootstrapped) => {
                self.stage = FoundingStep::LookingUp(refusal);
                Ok(JoinOutput::Call(Call::GetRegion(Bytes::new())))
            }
            // The offer of another store came at the same moment.
            CallErrorKind::Refused(ErrorType::Unknown) => self.pause(refusal),
            _ => Err(refusal),
        }
    }

    fn pause(&mut self, refusal: CallError) -> Result<JoinOutput, CallError> {
        self.stage = FoundingStep::BeforeOffer;
        if self.offers < MAX_OFFERS { Ok(JoinOutput::Pause(PAUSE)) } else { Err(refusal) }
    }

    fn decided(&mut self, is_first: bool, logger: &Logger) -> JoinOutput {
        info!(logger, "the cluster has its first region"; "store_id" => self.store.id, "is_ours" => is_first);
        if is_first {
            return self.register(true);
        }
        self.stage = FoundingStep::ForgettingRegion;
        JoinOutput::Write(JoinWrite::ForgetFirstRegion)
    }

    fn register(&mut self, is_first: bool) -> JoinOutput {
        self.stage = FoundingStep::Registering { is_first };
        put_store((*self.store).clone())
    }
}
