//! Protects a port against foreign web pages (CSRF and DNS rebinding). An administrator's browser can reach this port,
//! so a foreign page that is open there could send commands to it. If the page's host name is made to resolve to this
//! machine ("DNS rebinding"), the page could read the answers too.
//!
//! | request | passes when |
//! |---|---|
//! | of a program that is no browser | always: `curl`, `pd-ctl`, TiKV's clients, Prometheus, probes |
//! | of a browser | `Host` is an IP address, `localhost`, or the host of an address that this process is configured with |
//! | of a browser, neither GET nor HEAD | besides, `Origin` is the port's own and `Sec-Fetch-Site` is `same-origin` or `none`, as far as they are there |
//!
//! A browser is recognized by the headers `Origin`, `Sec-Fetch-*` or `Accept-Language`. The first two are not enough.
//! Over plain HTTP to a host name, browsers leave `Sec-Fetch-*` out. They also leave `Origin` out of a page's GET to
//! its own origin, and a request to a rebound name is such a GET. But browsers always send `Accept-Language`, and no
//! script can prevent that.
//!
//! Programs do not send these headers, except those that use the `fetch` of Node.js. That is recognized because it
//! sends `Sec-Fetch-Mode` without `Sec-Fetch-Site`. A browser sends both or neither, and no script can set or remove
//! one of them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

use super::error::refuse;

/// Decides which requests of browsers are answered; clones share the names.
#[derive(Clone, Debug, Default)]
pub struct Guard(Arc<BTreeSet<String>>);

/// Why a request is not answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Intrusion {
    #[error(
        "a browser may not ask for this port by the name {0:?}, which is in no address of this process: use the IP address, or set \
         an advertise-status-addr with that name"
    )]
    Name(String),
    #[error("a page of {0:?} may not send commands here: use the page of this port, or a program such as curl")]
    Origin(String),
}

impl Guard {
    /// Creates a guard that accepts the host names in this process's own addresses, which have the form `host:port`.
    pub fn new<'a>(addresses: impl IntoIterator<Item = &'a str>) -> Self {
        let hosts = addresses.into_iter().filter_map(|address| address.parse::<Authority>().ok());
        Self(Arc::new(hosts.map(|address| address.host().to_ascii_lowercase()).collect()))
    }

    /// Checks whether a request may be answered.
    ///
    /// # Errors
    /// When a foreign page may have sent the request.
    pub(crate) fn admit(&self, request: &Request) -> Result<(), Intrusion> {
        // HTTP/2 has the host in the request's URI, and not in a `Host` header.
        let host = match request.headers().get(header::HOST) {
            Some(host) => String::from_utf8_lossy(host.as_bytes()),
            None => request.uri().authority().map_or("", Authority::as_str).into(),
        };
        self.check(request.method(), &host, request.headers())
    }

    /// Applies the table at the top of this file. `host` is the host and port that the request is addressed to.
    fn check(&self, method: &Method, host: &str, headers: &HeaderMap) -> Result<(), Intrusion> {
        let text = |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
        let is_browser = headers.keys().any(|name| {
            *name == header::ORIGIN || *name == header::ACCEPT_LANGUAGE || name.as_str().starts_with("sec-fetch-")
        });
        let is_node = || {
            headers.contains_key("sec-fetch-mode")
                && !headers.contains_key("sec-fetch-site")
                && !headers.contains_key(header::ORIGIN)
        };
        if !is_browser || is_node() {
            return Ok(());
        }
        if !self.is_own(host) {
            return Err(Intrusion::Name(host.to_owned()));
        }
        if matches!(*method, Method::GET | Method::HEAD) {
            return Ok(());
        }
        let is_ours = |origin: &str| {
            let authority = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
            authority.is_some_and(|authority| authority.eq_ignore_ascii_case(host))
        };
        if let Some(origin) = text("origin").filter(|origin| !is_ours(origin)) {
            return Err(Intrusion::Origin(origin));
        }
        match text("sec-fetch-site") {
            Some(site) if !["same-origin", "none"].contains(&site.as_str()) => Err(Intrusion::Origin(site)),
            _ => Ok(()),
        }
    }

    fn is_own(&self, host: &str) -> bool {
        let Ok(authority) = host.parse::<Authority>() else { return false };
        let name = authority.host().to_ascii_lowercase();
        let is_v6 = || name.strip_prefix('[')?.strip_suffix(']')?.parse::<Ipv6Addr>().ok();
        name == "localhost" || name.parse::<Ipv4Addr>().is_ok() || is_v6().is_some() || self.0.contains(&name)
    }
}

/// The middleware that refuses requests which a foreign page may have sent.
pub async fn keep_out(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let mut response = match guard.admit(&request) {
        Ok(()) => next.run(request).await,
        // Close the connection. A foreign page could otherwise use up the connections that health probes need.
        Err(intrusion) => ([(header::CONNECTION, "close")], refuse(StatusCode::FORBIDDEN, intrusion)).into_response(),
    };
    // These headers keep a foreign page from loading an answer as a script or an image.
    let headers = response.headers_mut();
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The outcome of a request: "ok", "name" or "origin".
    fn outcome(method: &Method, host: &str, headers: &[(&'static str, &str)]) -> &'static str {
        let guard = Guard::new(["0.0.0.0:20180", "Node-1.example:20180", "[::1]:1"]);
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        match guard.check(method, host, &headers) {
            Ok(()) => "ok",
            Err(Intrusion::Name(_)) => "name",
            Err(Intrusion::Origin(_)) => "origin",
        }
    }

    /// A request's method, host and headers, and what comes of the request.
    type Row<'a> = (&'a Method, &'a str, &'a [(&'static str, &'a str)], &'a str);

    #[test]
    fn foreign_pages_are_kept_out_and_programs_are_not() {
        const LANGUAGE: (&str, &str) = ("accept-language", "en");
        let get = Method::GET;
        let post = Method::POST;
        let origin = |origin| ("origin", origin);
        let site = |site| ("sec-fetch-site", site);
        #[rustfmt::skip]
        let table: &[Row<'_>] = &[
            // Programs pass with any host name.
            (&get, "store-0.stores.svc:20180", &[], "ok"),
            (&post, "store-0.stores.svc:20180", &[("user-agent", "curl/8")], "ok"),
            (&Method::DELETE, "pd", &[], "ok"),
            (&post, "", &[], "ok"),
            (&post, "store-0.stores.svc:20180", &[("accept-language", "*"), ("sec-fetch-mode", "cors")], "ok"),
            // The port's own page passes with each of the port's names.
            (&get, "127.0.0.1:20180", &[LANGUAGE, site("same-origin")], "ok"),
            (&post, "127.0.0.1:20180", &[LANGUAGE, origin("http://127.0.0.1:20180"), site("same-origin")], "ok"),
            (&post, "localhost:20180", &[origin("http://localhost:20180")], "ok"),
            (&post, "[::1]:20180", &[origin("https://[::1]:20180")], "ok"),
            (&post, "node-1.example", &[origin("http://Node-1.example")], "ok"),
            (&post, "10.0.0.5:20180", &[LANGUAGE, site("none")], "ok"),
            // Any site may link to the page.
            (&get, "10.0.0.5:20180", &[LANGUAGE, site("cross-site"), ("sec-fetch-mode", "navigate")], "ok"),
            // Foreign pages must not send commands.
            (&post, "127.0.0.1:20180", &[origin("http://evil.example")], "origin"),
            (&post, "127.0.0.1:20180", &[origin("null")], "origin"),
            (&post, "127.0.0.1:20180", &[origin("http://127.0.0.1:8080")], "origin"),
            (&post, "127.0.0.1:20180", &[origin("http://127.0.0.1:20180.evil.example")], "origin"),
            (&post, "127.0.0.1:20180", &[LANGUAGE, site("cross-site")], "origin"),
            (&Method::DELETE, "127.0.0.1:2379", &[site("same-site")], "origin"),
            (&Method::OPTIONS, "127.0.0.1:2379", &[origin("http://evil.example")], "origin"),
            // Names that DNS rebinding has pointed at this machine are refused.
            (&get, "evil.example:20180", &[LANGUAGE], "name"),
            (&get, "evil.example:20180", &[site("same-origin")], "name"),
            (&post, "evil.example:20180", &[origin("http://evil.example:20180"), site("same-origin")], "name"),
            (&get, "127.0.0.1.evil.example", &[LANGUAGE], "name"),
            (&get, "localhost.evil.example", &[LANGUAGE], "name"),
            (&get, "evil.example@127.0.0.1 x", &[LANGUAGE], "name"),
            (&get, "", &[LANGUAGE], "name"),
        ];
        for (method, host, headers, expected) in table {
            assert_eq!(outcome(method, host, headers), *expected, "{method} to {host:?} with {headers:?}");
        }
    }
}
