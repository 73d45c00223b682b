//! How each answer says that its request was not served.

use proto::backup::ExportResponse;
use proto::convert::Refusal;
use proto::errorpb;
use proto::kvrpcpb::{
    RawBatchDeleteResponse, RawBatchGetResponse, RawBatchPutResponse, RawBatchScanResponse, RawCasResponse,
    RawChecksumResponse, RawCoprocessorResponse, RawDeleteRangeResponse, RawDeleteResponse, RawGetKeyTtlResponse,
    RawGetResponse, RawPutResponse, RawScanResponse,
};

use super::plan::RawResponse;

/// Answers with a text field of their own, which clients do not repeat.
macro_rules! with_text {
    ($($response:ident)*) => {
        $(
            impl RawResponse for $response {
                fn refused(refusal: Refusal) -> Self {
                    match refusal {
                        Refusal::Region(error) => Self { region_error: Some(error), ..Self::default() },
                        Refusal::Text(error) => Self { error, ..Self::default() },
                    }
                }
            }
        )*
    };
}

/// Answers without one, all of them of reads. The text goes into a region error of the one kind that ends the retries of TiKV's
/// clients and is shown to their users: with a message alone, clients take the region for moved and ask again for minutes. The
/// pairs' own error field will not do: client-go takes such a pair for data.
macro_rules! without_text {
    ($($response:ident)*) => {
        $(
            impl RawResponse for $response {
                fn refused(refusal: Refusal) -> Self {
                    let error = match refusal {
                        Refusal::Region(error) => error,
                        Refusal::Text(message) => {
                            let raft_entry_too_large = Some(errorpb::RaftEntryTooLarge::default());
                            errorpb::Error { message, raft_entry_too_large, ..Default::default() }
                        }
                    };
                    Self { region_error: Some(error), ..Self::default() }
                }
            }
        )*
    };
}

with_text! {
    RawGetResponse RawPutResponse RawBatchPutResponse RawDeleteResponse RawBatchDeleteResponse RawDeleteRangeResponse
    RawGetKeyTtlResponse RawCasResponse RawChecksumResponse RawCoprocessorResponse ExportResponse
}

without_text! { RawBatchGetResponse RawScanResponse RawBatchScanResponse }
