//! Listening, and knowing where.

use tokio::net::TcpListener;

use crate::error::NodeError;

/// Listens on `address`. Returns the socket, and `advertised` with the port that the system has chosen for port 0.
///
/// # Errors
/// When the address is in use or not this machine's.
pub(super) async fn listen(address: &str, advertised: &str) -> Result<(TcpListener, String), NodeError> {
    let failed = |source| NodeError::Listen { address: address.to_owned(), source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    let advertised = match advertised.rsplit_once(':') {
        Some((host, "0")) => format!("{host}:{port}"),
        _ => advertised.to_owned(),
    };
    Ok((listener, advertised))
}
