//! The handover: before a leader ends its tenure (its leadership of the range) on purpose, the layer writes its memory
//! to the log (T27).

use slog::warn;
use types::RequestError;

use crate::contract::{Effect, Request, Tenure};
use crate::core::Core;

/// Election timeouts for which a change waits for the layer.
const WAIT_TIMEOUTS: u32 = 1;

/// Election timeouts without a change on its way, after which the layer may use its memory again. A change that the
/// leader tries at each tick must find the handover done, and must not begin another one.
const IDLE_TIMEOUTS: u32 = 1;

/// The planned end of a tenure. While it is planned, the layer keeps no further change only in its memory.
#[derive(Debug)]
pub(crate) struct Handover {
    tenure: Tenure,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The layer writes, and changes wait.
    Writing { ticks: u32, postponed: Option<Box<Request>> },
    /// The tenure may end.
    Done { idle_ticks: u32 },
}

impl Handover {
    /// Plans the end of a tenure. A layer that has never kept a change is not asked.
    pub(crate) fn begin(tenure: Tenure, effects: &mut Vec<Effect>) -> Self {
        let has_kept = tenure.plan_end();
        if !has_kept {
            return Self { tenure, phase: Phase::Done { idle_ticks: 0 } };
        }
        effects.push(Effect::HandOver(tenure.clone()));
        Self { tenure, phase: Phase::Writing { ticks: 0, postponed: None } }
    }

    pub(crate) fn is_of(&self, tenure: &Tenure) -> bool {
        self.tenure.is(tenure)
    }

    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.phase, Phase::Writing { .. })
    }

    /// Keeps a request until the layer has written. Only one request waits.
    pub(crate) fn postpone(&mut self, request: Request, effects: &mut Vec<Effect>) {
        if let Phase::Writing { postponed: postponed @ None, .. } = &mut self.phase {
            *postponed = Some(Box::new(request));
        } else {
            let busy = RequestError::ServerIsBusy { reason: "another change of the region is on its way" };
            effects.push(Effect::Answer(request.refuse(busy)));
        }
    }

    /// Ends the wait for the layer. Returns the request that has waited.
    pub(crate) fn finish(&mut self) -> Option<Request> {
        match std::mem::replace(&mut self.phase, Phase::Done { idle_ticks: 0 }) {
            Phase::Writing { postponed, .. } => postponed.map(|request| *request),
            Phase::Done { .. } => None,
        }
    }

    /// One tick passed. Returns whether the layer has had its time.
    pub(crate) fn tick_writing(&mut self, core: &Core) -> bool {
        let Phase::Writing { ticks, .. } = &mut self.phase else { return false };
        *ticks += 1;
        let is_late = *ticks > core.election_timeouts(WAIT_TIMEOUTS);
        if is_late {
            warn!(core.logger(), "the layer has not written its memory in time: the change goes on without it");
        }
        is_late
    }

    /// A change that ends the tenure is on its way, or is tried again.
    pub(crate) fn prolong(&mut self) {
        if let Phase::Done { idle_ticks } = &mut self.phase {
            *idle_ticks = 0;
        }
    }

    /// Ticks passed without a change on its way. After enough of them the end is no longer planned, and the handover is
    /// over.
    pub(crate) fn pass_idle(mut self, core: &Core, ticks: u32) -> Option<Self> {
        let Phase::Done { idle_ticks } = &mut self.phase else { return Some(self) };
        *idle_ticks += ticks;
        if *idle_ticks <= core.election_timeouts(IDLE_TIMEOUTS) {
            return Some(self);
        }
        self.tenure.cancel_end();
        None
    }

    /// The leadership has ended.
    pub(crate) fn abandon(mut self, error: &RequestError, effects: &mut Vec<Effect>) {
        effects.extend(self.finish().map(|request| Effect::Answer(request.refuse(error.clone()))));
    }
}
