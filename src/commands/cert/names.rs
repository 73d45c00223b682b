//! The hosts and names that a certificate can hold.

use std::net::IpAddr;

/// A common name has at most 64 bytes, with the mark of a read-only certificate.
const MAX_NAME_BYTES: usize = 64 - rights::READ_ONLY_PREFIX.len();

const MAX_HOST_BYTES: usize = 253;
const MAX_LABEL_BYTES: usize = 63;

/// An IP address or a host name, which may begin with `*.`. A port is left out, so that a list of seeds can be given.
pub fn host(text: &str) -> Result<String, &'static str> {
    let without_port =
        text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(text, |(host, _)| host);
    let bare = without_port.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(without_port);
    match text.parse::<IpAddr>().or_else(|_| bare.parse()) {
        Ok(address) if address.is_unspecified() => Err("no client connects to this address: give the machine's own"),
        Ok(address) => Ok(address.to_string()),
        Err(_) if is_host_name(without_port) => Ok(without_port.to_ascii_lowercase()),
        Err(_) => Err("give an IP address or a host name in ASCII, such as 10.0.0.1, db1.example.com or *.example.com"),
    }
}

fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let has_letters = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        has_letters && (1..=MAX_LABEL_BYTES).contains(&label.len()) && !label.starts_with('-') && !label.ends_with('-')
    };
    // TLS libraries take no wildcard for a whole top-level domain.
    let name = text.strip_prefix("*.").filter(|rest| rest.contains('.')).unwrap_or(text);
    let is_mistyped_address =
        name.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    text.len() <= MAX_HOST_BYTES && name.split('.').all(is_label) && !is_mistyped_address
}

/// The name of a client, or of a directory inside that of the authority.
pub fn name(text: &str) -> Result<String, String> {
    let has_letters = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if has_letters && text.len() <= MAX_NAME_BYTES && text.starts_with(|first: char| first.is_ascii_alphanumeric()) {
        return Ok(text.to_owned());
    }
    Err(format!("give up to {MAX_NAME_BYTES} letters, digits, dots, - and _, with a letter or a digit first"))
}
