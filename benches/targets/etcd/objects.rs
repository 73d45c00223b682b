//! Numbered keys below one prefix: their puts, and their list.

use std::ops::Range;

use bytes::Bytes;
use proto::etcdserverpb::{KeyValue, RangeRequest, RangeStreamResponse};
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;
use types::seed::Rng;
use types::{KeyRange, successor};

use super::words;
use crate::sides::etcd_client::EtcdClient;

const PREFIX: &str = "/registry/pods/";
/// The pairs of a page, as kubectl asks for them.
const PAGE: i64 = 500;
/// The puts of one Txn.
pub const BATCH: u64 = 100;

pub fn key(number: u64) -> Bytes {
    Bytes::from(format!("{PREFIX}{number:012}"))
}

/// A value that does not compress, and that no other object has.
pub fn value(number: u64, bytes: usize) -> Bytes {
    let mut rng = Rng::new(number);
    let mut value = vec![0; bytes];
    value.chunks_exact_mut(8).for_each(|word| word.copy_from_slice(&rng.next_u64().to_le_bytes()));
    value.into()
}

/// Puts at most [`BATCH`] objects.
pub async fn put(client: &EtcdClient, numbers: Range<u64>, bytes: usize) -> Result<(), tonic::Status> {
    client.put_all(numbers.map(|number| (key(number), value(number, bytes)))).await
}

/// Lists all objects in pages of one revision, as kube-apiserver does. Gives their number.
pub async fn list(client: &EtcdClient, mut visit: impl FnMut(&KeyValue)) -> Result<u64, String> {
    let KeyRange { start, end } = KeyRange::prefix(PREFIX);
    let mut request = RangeRequest { key: start, range_end: end, limit: PAGE, ..RangeRequest::default() };
    let mut count = 0;
    loop {
        let page = client.range(request.clone()).await.map_err(words)?;
        page.kvs.iter().for_each(&mut visit);
        count += page.kvs.len() as u64;
        let Some(last) = page.kvs.last().filter(|_| page.more) else { return Ok(count) };
        request.key = successor(&last.key);
        if request.revision == 0 {
            request.revision = page.header.map_or(0, |header| header.revision);
        }
    }
}

/// Lists all objects with one RangeStream. Gives their number.
pub async fn stream(client: &EtcdClient) -> Result<u64, String> {
    let KeyRange { start, end } = KeyRange::prefix(PREFIX);
    let request = tonic::Request::new(RangeRequest { key: start, range_end: end, ..RangeRequest::default() });
    let path = PathAndQuery::from_static("/etcdserverpb.KV/RangeStream");
    let codec = ProstCodec::<RangeRequest, RangeStreamResponse>::default();
    let mut connection = client.ready().await.map_err(words)?;
    let mut pieces = connection.server_streaming(request, path, codec).await.map_err(words)?.into_inner();
    let mut count = 0;
    while let Some(piece) = pieces.message().await.map_err(words)? {
        count += piece.range_response.map_or(0, |piece| piece.kvs.len() as u64);
    }
    Ok(count)
}
