//! When a store with a broken link gives its leaders away (B11).

use std::time::Duration;

use bytes::Bytes;
use slog::{info, warn};
use store::Contact;
use types::{ClusterKind, Instant, planted};

use crate::agent::contract::AgentEnv;

/// An answer of the coordinator is fresh for so long, and a call that takes longer counts as failed.
const CONTACT_TIME: Duration = Duration::from_secs(2);
/// A store gives its leaders away after so many seconds. The neighbours of a store that starts hear it one by one.
const CUT_OFF_TIMEOUT_SECONDS: u32 = 3;

#[derive(Default)]
pub(super) struct Links {
    /// When the open heartbeat has left.
    asked: Option<Instant>,
    /// The same for the heartbeat before, and whether the coordinator has answered it.
    ended: Option<(Instant, bool)>,
    /// For how many seconds in a row a neighbour has found the store partly cut off.
    cut_off_seconds: u32,
    /// Whether the store needs a heartbeat each second: for a neighbour, or to see the end of its own trouble.
    pub(super) needs_contact: bool,
    next_key: Bytes,
}

impl Links {
    pub(super) fn note_call(&mut self, now: Instant) {
        self.asked = Some(now);
    }

    pub(super) fn note_outcome(&mut self, is_answered: bool) {
        self.ended = self.asked.take().map(|asked| (asked, is_answered)).or(self.ended);
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.cut_off_seconds >= CUT_OFF_TIMEOUT_SECONDS
    }

    /// Call it each second.
    pub(super) fn sample(&mut self, now: Instant, env: &AgentEnv) {
        if planted!("cut-off-store-leads") {
            return;
        }
        let contact = self.contact(now);
        let survey = env.store.survey_links(contact);
        self.needs_contact = survey.needs_contact || contact == Contact::Lost;
        let was_cut_off = self.is_cut_off();
        // Raw requests need no leader on another store. They need only the routes that leaders report.
        let is_harmed = env.store.is_cut_from_coordinator() || matches!(env.store.kind(), ClusterKind::Layer(_));
        self.cut_off_seconds = if survey.is_cut_off && is_harmed { self.cut_off_seconds.saturating_add(1) } else { 0 };
        match (was_cut_off, self.is_cut_off()) {
            (false, true) => warn!(env.logger, "this store has a broken link, and gives its leaders to other stores";
                "silent" => ?env.store.silent_neighbours(), "coordinator" => ?contact),
            (true, false) => info!(env.logger, "this store may lead again"),
            _ => {}
        }
        if self.is_cut_off() {
            self.next_key = env.store.hand_leaders_to(&survey.successors, &self.next_key);
        }
    }

    fn contact(&self, now: Instant) -> Contact {
        match self.ended {
            _ if self.asked.is_some_and(|asked| now.since(asked) >= CONTACT_TIME) => Contact::Lost,
            Some((_, false)) => Contact::Lost,
            Some((asked, true)) if now.since(asked) < CONTACT_TIME => Contact::Fresh,
            _ => Contact::Old,
        }
    }
}
