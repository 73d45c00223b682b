//! The raw messages in one table: their answers, their labels, their purposes, and the place for the text of an error.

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

/// For answers with a text field of their own, which clients do not repeat.
macro_rules! in_field {
    ($text:ident) => {
        Self { error: $text, ..Self::default() }
    };
}

/// For answers without one, all of them of reads. The text goes into a region error of the one kind that ends the
/// retries of TiKV's clients and is shown to their users: with a message alone, clients take the region for moved and
/// ask again for minutes. The pairs' own error field will not do: client-go takes such a pair for data.
macro_rules! in_region_error {
    ($text:ident) => {{
        let raft_entry_too_large = Some(errorpb::RaftEntryTooLarge::default());
        let error = errorpb::Error { message: $text, raft_entry_too_large, ..Default::default() };
        Self { region_error: Some(Box::new(error)), ..Self::default() }
    }};
}

/// client-go ignores the text field of a checksum, and would take the answer for that of an empty range.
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
