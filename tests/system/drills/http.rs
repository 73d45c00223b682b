//! Requests to the HTTP ports of the servers.

use std::time::Duration;

use bytes::Bytes;
use client::http::{Method, request};
use net::Security;
use serde_json::Value;

/// A client with one certificate, or without TLS.
#[derive(Clone)]
pub struct Http(Security);

impl Http {
    /// A real time, because the machine's load decides how long an answer takes.
    const REAL_TIMEOUT: Duration = Duration::from_secs(5);

    pub fn new(security: Security) -> Self {
        Self(security)
    }

    pub async fn get(&self, address: &str, path: &str) -> Result<Value, String> {
        self.ask(address, Method::Get, path, None, Self::REAL_TIMEOUT).await
    }

    pub async fn post(&self, address: &str, path: &str, body: String) -> Result<Value, String> {
        self.ask(address, Method::Post, path, Some(body.into()), Self::REAL_TIMEOUT).await
    }

    /// A POST that makes much work.
    pub async fn post_patiently(&self, address: &str, path: &str, body: String) -> Result<Value, String> {
        self.ask(address, Method::Post, path, Some(body.into()), Self::REAL_TIMEOUT * 4).await
    }

    async fn ask(
        &self,
        address: &str,
        method: Method,
        path: &str,
        body: Option<Bytes>,
        wait: Duration,
    ) -> Result<Value, String> {
        let answer = request(address, method, path, body, wait, &self.0).await.map_err(|error| error.to_string())?;
        match serde_json::from_slice(&answer.body) {
            Ok(value) if answer.status == 200 => Ok(value),
            _ => Err(format!("{address}{path} answers {}: {}", answer.status, String::from_utf8_lossy(&answer.body))),
        }
    }
}
