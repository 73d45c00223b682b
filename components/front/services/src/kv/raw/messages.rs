//! The table of all raw requests. A row has the request, its response, its label in the metrics, its `Purpose`, and the
//! macro that puts an error's text into the response.
//!
//! The purpose says whether the request reads, writes or deletes. A cluster is raw or transactional for life, and a new
//! cluster is neither yet. There a raw write makes the cluster raw, but a read or a delete decides nothing (T21).

use node::agent::Purpose;
use observe::metrics::server::RequestType;
use proto::convert::Refusal;
use proto::kvrpcpb::Context;
use proto::{backup, errorpb, kvrpcpb};

use super::plan::{RawMessage, RawResponse};

macro_rules! messages {
    ($($package:ident::$request:ident -> $response:ident, $label:ident, $purpose:ident, $text:ident;)*) => {
        $(
            impl RawMessage for $package::$request {
                type Response = $package::$response;
                const KIND: RequestType = RequestType::$label;
                const PURPOSE: Purpose = Purpose::$purpose;

                fn context(&self) -> Option<&Context> {
                    self.context.as_ref()
                }
            }

            impl RawResponse for $package::$response {
                fn refused(refusal: Refusal) -> Self {
                    match refusal {
                        Refusal::Region(error) => Self { region_error: Some(error), ..Self::default() },
                        Refusal::Text(text) => $text!(text),
                    }
                }
            }
        )*
    };
}

/// Puts the text into the response's own field `error`. Clients do not retry after it.
macro_rules! in_field {
    ($text:ident) => {
        Self { error: $text, ..Self::default() }
    };
}

/// Puts the text into a region error, for the responses of reads that have no field `error`. It uses
/// `RaftEntryTooLarge`, the only region error that ends the retries of TiKV's clients and is shown to their users.
/// After a region error with only a message, clients think that the region has moved, and retry for minutes. The error
/// field of a pair cannot be used, because client-go takes such a pair for data.
macro_rules! in_region_error {
    ($text:ident) => {{
        let raft_entry_too_large = Some(errorpb::RaftEntryTooLarge::default());
        let error = errorpb::Error { message: $text, raft_entry_too_large, ..Default::default() };
        Self { region_error: Some(Box::new(error)), ..Self::default() }
    }};
}

/// Puts the text into both places. client-go ignores the field `error` of a checksum, and would take the response for
/// that of an empty range.
macro_rules! in_both {
    ($text:ident) => {{
        let error = $text.clone();
        Self { error, ..in_region_error!($text) }
    }};
}

messages! {
    kvrpcpb::RawGetRequest -> RawGetResponse, RawGet, RawRead, in_field;
    kvrpcpb::RawBatchGetRequest -> RawBatchGetResponse, RawBatchGet, RawRead, in_region_error;
    kvrpcpb::RawGetKeyTtlRequest -> RawGetKeyTtlResponse, RawGetKeyTtl, RawRead, in_field;
    kvrpcpb::RawCoprocessorRequest -> RawCoprocessorResponse, Other, RawRead, in_field;
    kvrpcpb::RawPutRequest -> RawPutResponse, RawPut, RawWrite, in_field;
    kvrpcpb::RawBatchPutRequest -> RawBatchPutResponse, RawBatchPut, RawWrite, in_field;
    kvrpcpb::RawDeleteRequest -> RawDeleteResponse, RawDelete, RawDelete, in_field;
    kvrpcpb::RawBatchDeleteRequest -> RawBatchDeleteResponse, RawBatchDelete, RawDelete, in_field;
    kvrpcpb::RawDeleteRangeRequest -> RawDeleteRangeResponse, RawDeleteRange, RawDeleteRange, in_field;
    kvrpcpb::RawCasRequest -> RawCasResponse, RawCompareAndSwap, RawWrite, in_field;
    kvrpcpb::RawScanRequest -> RawScanResponse, RawScan, RawRead, in_region_error;
    kvrpcpb::RawBatchScanRequest -> RawBatchScanResponse, RawBatchScan, RawRead, in_region_error;
    kvrpcpb::RawChecksumRequest -> RawChecksumResponse, RawChecksum, RawRead, in_both;
    backup::ExportRequest -> ExportResponse, Other, RawRead, in_field;
    backup::ImportRequest -> ImportResponse, Other, RawWrite, in_field;
}
