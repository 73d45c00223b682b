//! Members of different processes meet.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use node::members::Member;
use node::members::agreement::Setup;
use node::members::member::Card;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use types::StoreId;

use super::address_book::AddressBook;
use super::wire::{self, Introduction};
use crate::Transport;

/// Pause between two rounds of questions while a member waits for others, and once it has met all.
const QUICK: Duration = Duration::from_millis(100);
const SLOW: Duration = Duration::from_secs(10);

/// How long a member may take to say who it is.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the other members who they are.
pub(crate) struct Introductions {
    pub(crate) member: Member,
    pub(crate) transport: Arc<Transport>,
    pub(crate) book: Arc<AddressBook>,
    pub(crate) address: String,
}

impl Introductions {
    /// Goes on for as long as it is polled: disks are compared whenever a member comes back.
    pub(crate) async fn run(self) {
        while !self.member.is_refused() {
            sleep(if self.round().await { SLOW } else { QUICK }).await;
        }
    }

    /// Asks all of them once. True when no member is waited for.
    pub(crate) async fn round(&self) -> bool {
        let own = self.member.card();
        let asked = self.member.others().into_iter().map(|other| self.ask(other, &own));
        let told: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let member = self.member.clone();
        let meet = move || {
            member.compare(&told);
            member.meet(&told.into_iter().map(|(card, _)| card).collect::<Vec<_>>())
        };
        tokio::task::spawn_blocking(meet).await.unwrap_or(false)
    }

    async fn ask(&self, other: StoreId, own: &Card) -> Option<(Card, Option<Setup>)> {
        let (answered, answer) = oneshot::channel();
        let told = Box::new(move |result| {
            // An answer that comes too late is not waited for any more.
            let _ = answered.send(result);
        });
        self.transport.call(other, wire::meet(own, self.member.setup(), &self.address), told);
        let answer = timeout(ANSWER_TIMEOUT, answer).await.ok()?.ok()?.ok()?;
        let Ok(Introduction { card, setup, address }) = wire::decode_card_answer(answer.clone()) else {
            self.member.turn_away(wire::decode_turned_away(answer)?);
            return None;
        };
        self.book.learn(card.ident.store, &address);
        (card.ident.store == other).then_some((card, setup))
    }
}
