//! Surveys the stores for a new coordinator, after the disk of the last one is lost.
//!
//! [`metadata::rebuild`] judges their answers.

mod earlier;

use std::collections::BTreeSet;
use std::time::Duration;

use client::store_report;
use coordinator::api::convert::store_description;
use engine::HeartbeatAnswer;
use futures::future::join_all;
use metadata::StoreDescription;
use metadata::rebuild::StoreSurvey;
use net::Security;
use proto::coordinator::TestifyResponse;
use slog::{Logger, info, warn};
use tonic::{Code, Status};
use types::{ClusterKind, StoreState};

use super::survey::HAS_COORDINATOR;
use crate::error::NodeError;

/// How long a store may take for its answer: it looks through all of its regions.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(60);

/// Out of what a coordinator is made anew.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoverFrom {
    /// Stores of the cluster, by their addresses or status addresses: `host:port`. Those that they know are found by
    /// themselves.
    pub addresses: Vec<String>,
    /// Whether to go on although too many stores are missing.
    pub incomplete: bool,
}

/// Asks stores what they know, and those that they name, until no new store is named.
///
/// # Errors
/// `NoSurvey` when no store answers, and `HostedAlready` when one of them has a membership list.
pub(crate) async fn survey_stores(
    addresses: &[String],
    security: &Security,
    logger: &Logger,
) -> Result<Vec<StoreSurvey>, NodeError> {
    let mut asked = BTreeSet::new();
    let mut surveys = Vec::new();
    let mut silent = Vec::new();
    let mut next: BTreeSet<String> = addresses.iter().cloned().collect();
    while !next.is_empty() {
        let answers = join_all(next.iter().map(|address| ask(address, security))).await;
        for (address, answer) in std::mem::take(&mut next).into_iter().zip(answers) {
            match answer {
                Ok(survey) => {
                    info!(logger, "a store describes its cluster"; "store_id" => survey.description.id.0,
                        "address" => &address, "cluster_id" => survey.cluster.0, "regions" => survey.regions.len(),
                        "told" => ?survey.told, "largest_id" => survey.largest_id);
                    let addresses = survey.others.iter().map(|other| other.address.clone());
                    next.extend(addresses.filter(|address| !address.is_empty()));
                    surveys.push(survey);
                }
                Err(NoAnswer::Hosted) => return Err(NodeError::HostedAlready { address }),
                Err(NoAnswer::Because(cause)) => {
                    warn!(logger, "a store tells nothing"; "address" => &address, "cause" => &cause);
                    silent.push(format!("{address}: {cause}"));
                }
            }
            asked.insert(address);
        }
        next.retain(|address| !asked.contains(address));
    }
    if surveys.is_empty() { Err(NodeError::NoSurvey { causes: silent.join("; ") }) } else { Ok(surveys) }
}

/// Why a store tells nothing.
enum NoAnswer {
    /// The stores of its cluster host the coordinator.
    Hosted,
    Because(String),
}

/// Asks the process at an address, which may be a store's address or its status address.
async fn ask(address: &str, security: &Security) -> Result<StoreSurvey, NoAnswer> {
    let refused = match store_report(address, SURVEY_TIMEOUT, security).await {
        Ok(answer) => return survey(answer).map_err(NoAnswer::Because),
        Err(refused) if refused.code() == HAS_COORDINATOR => return Err(NoAnswer::Hosted),
        Err(refused) => refused,
    };
    match earlier::ask(address, SURVEY_TIMEOUT, security).await {
        Some(answer) => answer,
        None => Err(NoAnswer::Because(explain(&refused))),
    }
}

fn explain(refused: &Status) -> String {
    match refused.code() {
        Code::Unimplemented => "its release tells nothing here: give its status address instead".to_owned(),
        _ => refused.message().to_owned(),
    }
}

fn survey(answer: TestifyResponse) -> Result<StoreSurvey, String> {
    let store = answer.store.ok_or("its answer names no store")?;
    let state = u8::try_from(store.state).ok().and_then(StoreState::from_number);
    let state = state.ok_or_else(|| format!("its answer has the unknown state {}", store.state))?;
    let regions = answer.regions.into_iter().map(TryInto::try_into);
    Ok(StoreSurvey {
        cluster: answer.cluster_id.into(),
        kind: ClusterKind::from_field(&store.kind).ok_or("its answer has an unknown kind")?,
        description: store_description(store),
        instance: Some(answer.instance.into()),
        told: answer.bounds.map(|bounds| HeartbeatAnswer { bounds: bounds.into(), state }),
        largest_id: answer.largest_id,
        regions: regions.collect::<Result<_, _>>().map_err(|error: proto::convert::ConvertError| error.to_string())?,
        others: answer.others.into_iter().map(store_description).collect::<Vec<StoreDescription>>(),
    })
}
