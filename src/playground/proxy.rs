//! A socket that passes each connection on to another address.

use std::io;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// Bytes that wait in a proxy, for each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// Listens until its runtime ends.
pub struct Proxy {
    /// Where it listens.
    pub address: String,
    target: watch::Sender<Option<String>>,
}

impl Proxy {
    /// Listens at an address. `serve` gets each caller with the present target, and [passes](pass) it on or drops it.
    ///
    /// # Errors
    /// When the address is taken.
    pub fn open<F>(
        runtime: &Handle,
        address: &str,
        serve: impl Fn(TcpStream, String) -> F + Send + 'static,
    ) -> io::Result<Self>
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let _inside = runtime.enter();
        let listener = std::net::TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let address = listener.local_addr()?.to_string();
        let (target, targets) = watch::channel(None);
        runtime.spawn(async move {
            loop {
                // A caller may be gone before it is accepted.
                let Ok((caller, _)) = listener.accept().await else { continue };
                let Some(target) = targets.borrow().clone() else { continue };
                // Both ends learn of a failure by their own sockets.
                tokio::spawn(serve(caller, target));
            }
        });
        Ok(Self { address, target })
    }

    /// Lets new connections go to this address; without one, they end at once.
    pub fn lead_to(&self, target: Option<&str>) {
        self.target.send_replace(target.map(str::to_owned));
    }
}

/// Copies in both directions until the connection ends.
pub async fn pass(mut caller: TcpStream, target: String) -> io::Result<()> {
    let mut target = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    target.set_nodelay(true)?;
    tokio::io::copy_bidirectional_with_sizes(&mut caller, &mut target, BUFFER_BYTES, BUFFER_BYTES).await.map(drop)
}
