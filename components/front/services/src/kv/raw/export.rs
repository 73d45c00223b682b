//! The service `raftyard.backup.Exports`. `Export` reads a page of raw keys for a backup (K1). `Import` writes raw keys
//! with their absolute times of expiry, which `RawPut` cannot do (X8).

use std::sync::Arc;

use proto::backup::exports_server::Exports;
use proto::backup::{ExportRequest, ExportResponse, ImportRequest, ImportResponse};
use store::Query;
use tonic::{Request, Response, Status};
use types::{ColumnFamily, RequestError};

use super::plan::{Plan, RawRequest, Target, invalid};
use crate::kv::evaluate::Evaluator;

/// Serves `raftyard.backup.Exports` for one store.
pub(in crate::kv) struct ExportsService(pub(in crate::kv) Arc<Evaluator>);

#[tonic::async_trait]
impl Exports for ExportsService {
    async fn export(&self, request: Request<ExportRequest>) -> Result<Response<ExportResponse>, Status> {
        self.0.serve(request).await
    }

    async fn import(&self, request: Request<ImportRequest>) -> Result<Response<ImportResponse>, Status> {
        self.0.serve(request).await
    }
}

impl RawRequest for ExportRequest {
    const WAITS_WHEN_BUSY: bool = true;

    fn plan(self, _: &Target<'_>) -> Result<Plan<ExportResponse>, RequestError> {
        let export = self.export.ok_or_else(|| invalid("the request names no range to export"))?;
        Ok(Plan::read(Query::Export(export), |response| ExportResponse {
            page: Some(response.into_found().into_page()),
            ..ExportResponse::default()
        }))
    }
}

impl RawRequest for ImportRequest {
    fn write_bytes(&self) -> usize {
        self.pairs.iter().map(|pair| pair.key.len() + pair.value.len()).sum()
    }

    fn plan(self, _: &Target<'_>) -> Result<Plan<ImportResponse>, RequestError> {
        let puts = self.pairs.into_iter().map(|pair| apply::build::put(ColumnFamily::Default, pair.key, pair.value));
        let command = apply::build::with_ends(apply::build::batch(puts.collect()), self.ends_ms);
        Ok(Plan::write(command, |_| ImportResponse::default()))
    }
}
