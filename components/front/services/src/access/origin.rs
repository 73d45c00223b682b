//! Describes the sender of a request, for the slow log and for the load samples of `ctl top`. No right depends on this
//! description, because a client chooses its own name.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, Request};
use client::forwarding::{CLIENT_NAME, MAX_NAME_BYTES};
use layer::slow::cut;
use overview::activity::text;

use super::guard::decode_caller;
use super::{Access, CALLER};

/// The sender of a request. It is displayed as `user/name@IP`, without the parts that are unknown. Unlike an `Access`,
/// it keeps no auth token and no RBAC policy in memory, so samples can store it.
#[derive(Clone, Default)]
pub(crate) struct Client {
    user: Option<Arc<str>>,
    name: Option<Arc<str>>,
    ip: Option<IpAddr>,
}

impl Client {
    pub(super) fn at(ip: Option<IpAddr>) -> Arc<Self> {
        Arc::new(Self { user: None, name: None, ip })
    }
}

impl Access {
    /// Returns the sender of the request.
    pub(crate) fn client(&self) -> Client {
        let mut client = self.1.as_deref().cloned().unwrap_or_default();
        if let Some(caller) = self.caller() {
            let user = self.rights().shared_user().or_else(|| Some(&caller.identity.certificate()?.name));
            client.user = user.cloned();
            client.ip = caller.address.map(|address| address.ip());
        }
        client
    }

    /// Adds the name that the client gives itself in a header.
    pub(crate) fn named(mut self, headers: &HeaderMap) -> Self {
        static NAME: HeaderName = HeaderName::from_static(CLIENT_NAME);
        if let Some(name) = headers.get(&NAME).filter(|name| !name.is_empty()) {
            let name = text(cut(name.as_bytes(), MAX_NAME_BYTES));
            Arc::make_mut(self.1.get_or_insert_default()).name = Some(name.into());
        }
        self
    }
}

/// Reads the client's name and the original caller from the headers of a request at the main port. Stores them in the
/// request, where [`Access::of`] finds them.
pub(crate) fn note_origin<B>(request: &mut Request<B>) {
    let headers = request.headers();
    if !headers.keys().any(|name| matches!(name.as_str(), CLIENT_NAME | CALLER)) {
        return;
    }
    let mut access = Access::of(request.extensions());
    // If another server has forwarded the request, the header `CALLER` has the original caller's address. Without TLS,
    // take the address from there. With TLS, `guard.rs` has already decided whether to believe this header.
    if access.0.is_none()
        && let Some(caller) = headers.get(CALLER).and_then(decode_caller)
    {
        access.1 = Some(Client::at(caller.address.map(|address| address.ip())));
    }
    let access = access.named(headers);
    request.extensions_mut().insert(access);
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|user| text(user.as_bytes()));
        let name = self.name.as_deref().map(str::to_owned);
        let names = Vec::from_iter(user.into_iter().chain(name)).join("/");
        match (names.as_str(), self.ip.map(|ip| ip.to_canonical())) {
            ("", None) => f.write_str("(unknown)"),
            ("", Some(ip)) => write!(f, "{ip}"),
            (names, None) => f.write_str(names),
            (names, Some(ip)) => write!(f, "{names}@{ip}"),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base64::prelude::{BASE64_STANDARD, Engine};

    use super::*;

    #[test]
    fn a_name_is_short_text_and_a_forwarded_call_keeps_its_machine() {
        let caller = BASE64_STANDARD.encode(r#"{"identity":"plain","address":"192.0.2.7:1"}"#);
        let request = Request::builder().header(CLIENT_NAME, format!("a\t{}", "b".repeat(500)));
        let mut request = request.header(CALLER, caller).body(()).unwrap();
        note_origin(&mut request);
        let shown = Access::of(request.extensions()).client().to_string();
        assert_eq!(shown, format!("a\\t{}@192.0.2.7", "b".repeat(MAX_NAME_BYTES - 2)));
    }
}
