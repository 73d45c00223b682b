//! WATCH: how quickly a watch shows a commit, and what watches cost the stores.

mod costs;
mod delays;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use proto::feed::WatchRequest;
use proto::feed::feed_client::FeedClient;
use tokio::runtime::Runtime;
use types::KeyRange;

use super::turns::{Part, measure_parts};
use crate::harness::load::{Load, TIMEOUT};
use crate::harness::options::Options;
use crate::harness::report::Report;

const LOAD: Load = Load { writers: 64, regions: 16, value_bytes: 256, rate: None };

/// The changed keys of a watch, batch by batch. It ends when the watch fails.
type Events = BoxStream<'static, Vec<bytes::Bytes>>;

/// Measures the wanted parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let parts: [(&str, Part); 6] = [
        ("WATCH-embedded", delays::embedded),
        ("WATCH-grpc", delays::over_grpc),
        ("WATCH-pauses", delays::pauses),
        ("WATCH-commits", costs::commits),
        ("WATCH-sleep", costs::sleep),
        ("WATCH-stopped", costs::stopped),
    ];
    measure_parts(&parts, options, report)
}

fn words(error: impl ToString) -> String {
    error.to_string()
}

/// Opens a stream for each range, all on one connection to a server.
fn open(address: &str, ranges: impl IntoIterator<Item = KeyRange>, runtime: &Runtime) -> Result<Vec<Events>, String> {
    runtime.block_on(async {
        let channel = net::grpc::connect(address, TIMEOUT, &net::Security::plain()).await.map_err(words)?;
        let mut all = Vec::new();
        for KeyRange { start, end } in ranges {
            let request = WatchRequest { start_key: start, end_key: end, ..WatchRequest::default() };
            let responses = FeedClient::new(channel.clone()).watch(request).await.map_err(words)?.into_inner();
            let events = stream::unfold(responses, async |mut responses| {
                let changes = responses.message().await.ok()??.changes;
                Some((changes.into_iter().map(|change| change.key).collect(), responses))
            });
            all.push(events.boxed());
        }
        Ok(all)
    })
}
