//! The header that all requests to the coordinator have, and the header of all answers.

use proto::pdpb::{self, ErrorType, ResponseHeader};

use crate::pd::error::PdError;

/// Sends a request by a method of the stub, with the retries of `PdClient::call`. Fills the header of the request in.
macro_rules! call {
    ($client:expr, $name:expr, $method:ident, $request:expr) => {{
        let request = $request;
        $client.call($name, move |mut stub, header| {
            let mut request = request.clone();
            request.header = Some(header);
            async move { stub.$method(request).await }
        })
    }};
}
pub(super) use call;

/// An answer with a header.
pub(crate) trait Answer {
    fn header(&self) -> Option<&ResponseHeader>;
}

macro_rules! answers {
    ($($name:ident),* $(,)?) => {
        $(impl Answer for pdpb::$name {
            fn header(&self) -> Option<&ResponseHeader> {
                self.header.as_ref()
            }
        })*
    };
}

answers!(
    AdvanceTxnSafePointResponse,
    AllocIdResponse,
    AskBatchSplitResponse,
    BootstrapResponse,
    GetAllStoresResponse,
    GetGcSafePointResponse,
    GetGcStateResponse,
    GetMembersResponse,
    GetRegionResponse,
    GetStoreResponse,
    IsBootstrappedResponse,
    PutStoreResponse,
    ScanRegionsResponse,
    ScatterRegionResponse,
    SetGcBarrierResponse,
    StoreHeartbeatResponse,
    TsoResponse,
    UpdateGcSafePointResponse,
    UpdateServiceGcSafePointResponse,
);

/// Gives the answer back unless its header says that the call was refused.
pub(crate) fn checked<R: Answer>(call: &'static str, answer: R) -> Result<R, PdError> {
    let Some(header) = answer.header() else {
        return Err(PdError::Answer { call, problem: "it has no header".to_owned() });
    };
    match &header.error {
        Some(error) if error.r#type() != ErrorType::Ok => {
            Err(PdError::Refused { call, kind: error.r#type(), message: error.message.clone() })
        }
        _ => Ok(answer),
    }
}
