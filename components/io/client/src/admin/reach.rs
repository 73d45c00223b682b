//! Finds out why a cluster cannot be used at all: no server answers, the certificates do not fit, or the coordinator
//! has no quorum.

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use overview::hosting::Mode;

use super::cluster::AdminClient;
use super::error::AskError;
use super::probe::STATUS_TIMEOUT;

impl AdminClient {
    /// Checks that a program answers at one of the addresses. Asks all of them at once, for a few seconds at most.
    ///
    /// # Errors
    /// [`AskError::Tls`], or else [`AskError::Unreachable`] with all addresses.
    pub async fn check_reach(&self) -> Result<(), AskError> {
        let quick = &self.with_timeout(STATUS_TIMEOUT);
        let mut answers = FuturesUnordered::new();
        for (place, address) in self.pd.iter().enumerate() {
            answers.push(async move { (place, quick.hosting_at(address).await) });
        }
        let mut failures = Vec::new();
        while let Some((place, answer)) = answers.next().await {
            let Some(failure) = answer.as_ref().err().and_then(AskError::unanswered) else { return Ok(()) };
            failures.push((place, failure.clone()));
        }
        failures.sort_by_key(|(place, _)| *place);
        AskError::of_addresses(failures.into_iter().map(|(_, failure)| failure).collect()).map_or(Ok(()), Err)
    }

    /// Checks that a hosted coordinator has a leader, or enough voters to elect one.
    ///
    /// # Errors
    /// [`AskError::NoQuorum`]. What cannot be found out is no error.
    pub async fn check_quorum(&self) -> Result<(), AskError> {
        let quick = self.with_timeout(STATUS_TIMEOUT);
        let Ok(view) = quick.hosting().await else { return Ok(()) };
        // The voters may hear each other although this caller reaches none of them.
        let follows = view.leader.is_some() && view.leader != view.store_id;
        if view.mode != Mode::Hosted || view.serving.is_some() || follows {
            return Ok(());
        }
        let mut questions = Vec::new();
        for &voter in &view.voters {
            let quick = &quick;
            let address = view.address_of(voter);
            questions.push(async move {
                let Some(address) = address else { return Some(format!("store {voter}")) };
                // A server with an empty disk, or of another cluster, may have taken the voter's address.
                let own = quick.hosting_at(address).await;
                let is_there = own.is_ok_and(|own| own.store_id == Some(voter) && own.cluster_id == view.cluster_id);
                (!is_there).then(|| address.to_owned())
            });
        }
        let silent: Vec<String> = join_all(questions).await.into_iter().flatten().collect();
        let voters = view.voters.len();
        if !silent.is_empty() && 2 * silent.len() >= voters {
            Err(AskError::NoQuorum { silent, voters })
        } else {
            Ok(())
        }
    }
}
