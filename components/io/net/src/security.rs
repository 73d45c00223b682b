//! Mutual TLS out of three files, or nothing. The files are read again when they change.

use std::fmt;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use observe::{Registry, day, discard_logger};
use parking_lot::Mutex;
use rights::{Certificate, READ_ONLY_PREFIX};
use rustls::pki_types::UnixTime;
use slog::{Logger, info, warn};
use tokio::time::Instant;
use types::StoreId;

use crate::dial::host_and_port;
use crate::tls::{self, Configs};
use crate::x509::Fields;

/// How often the files are looked at, at the most.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

const DAY: Duration = Duration::from_secs(86_400);

/// So long before the end of a certificate, the log begins to warn once a day.
const WARNING_DAYS: u64 = 30;

/// Certificates in files, as PEM. A process shows the same certificate where it listens and where it connects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The authorities whose certificates are taken.
    pub ca: PathBuf,
    /// This side's certificate, followed by those between it and its authority.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The common names of those that may connect; empty for all with a certificate.
    pub allowed_names: Vec<String>,
}

/// How connections are protected. Clones are the same.
#[derive(Clone, Default)]
pub struct Security(Option<Arc<Certificates>>);

/// Why certificates cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecurityError {
    /// A file cannot be read, or does not hold what it should.
    #[error("{}: {problem}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
}

impl Security {
    /// None at all: for networks in which all programs are trusted.
    pub fn plain() -> Self {
        Self::default()
    }

    /// Mutual TLS: both sides show certificates, and take those of the authorities alone. When the files change,
    /// connections that begin later go by the new ones; files that cannot be used change nothing, and the log says so,
    /// if there is one.
    ///
    /// # Errors
    /// When one of the files is missing or has the wrong content, or no server would take the certificate from a
    /// client.
    pub fn open(files: CertificateFiles, logger: impl Into<Option<Logger>>) -> Result<Self, SecurityError> {
        Self::load(files, Vec::new(), Vec::new(), None, logger.into().unwrap_or_else(discard_logger))
    }

    /// TLS for a client that checks the server, and shows no certificate. A change of the file has no effect.
    ///
    /// # Errors
    /// When the file holds no authority.
    #[doc(hidden)]
    pub fn anonymous(ca: PathBuf) -> Result<Self, SecurityError> {
        let configs = tls::load_anonymous(&ca)?;
        let files = CertificateFiles { ca, ..CertificateFiles::default() };
        let stamps = files.stamps();
        let seen = Seen { stamps, looked: Instant::now(), configs, failure: None, warned: None, must_be_store: false };
        let (seen, logger) = (Mutex::new(seen), discard_logger());
        let own = Certificates { files, readers: Vec::new(), stores: Vec::new(), host: None, seen, logger };
        Ok(Self(Some(Arc::new(own))))
    }

    /// The same files, for a process that others reach at `address`. The certificate must be one that these others take
    /// from a server, now and at each renewal.
    ///
    /// # Errors
    /// When the certificate is for clients alone, names another address, or is of none of the authorities.
    pub fn for_server(&self, address: &str) -> Result<Self, SecurityError> {
        let Some(certificates) = self.certificates() else { return Ok(Self::plain()) };
        let host = host_and_port(address).map_or(address, |(host, _)| host);
        let Certificates { files, readers, stores, logger, .. } = certificates;
        Self::load(files.clone(), readers.clone(), stores.clone(), Some(host.to_owned()), logger.clone())
    }

    /// The same files, with common names that may connect beside the allowed ones, and may only read.
    ///
    /// # Errors
    /// When the files have become unusable.
    pub fn with_readers(&self, names: Vec<String>) -> Result<Self, SecurityError> {
        let Some(Certificates { files, stores, host, logger, .. }) = self.certificates() else {
            return Ok(Self::plain());
        };
        Self::load(files.clone(), names, stores.clone(), host.clone(), logger.clone())
    }

    /// The same files, with the common names of stores (J2).
    ///
    /// # Errors
    /// When the files have become unusable.
    #[doc(hidden)]
    pub fn with_stores(&self, names: Vec<String>) -> Result<Self, SecurityError> {
        let Some(own) = self.certificates() else { return Ok(Self::plain()) };
        Self::load(own.files.clone(), own.readers.clone(), names, own.host.clone(), own.logger.clone())
    }

    fn load(
        files: CertificateFiles,
        readers: Vec<String>,
        stores: Vec<String>,
        host: Option<String>,
        logger: Logger,
    ) -> Result<Self, SecurityError> {
        // In front of the reading: a change in between is seen later.
        let stamps = files.stamps();
        let configs = tls::load(&files, &readers, host.as_deref())?;
        let seen = Seen { stamps, looked: Instant::now(), configs, failure: None, warned: None, must_be_store: false };
        Ok(Self(Some(Arc::new(Certificates { files, readers, stores, host, seen: Mutex::new(seen), logger }))))
    }

    /// With `true`, a renewal must have the name of a store, or the old certificate stays.
    #[doc(hidden)]
    pub fn demand_store_name(&self, is_demanded: bool) {
        self.0.iter().for_each(|certificates| certificates.seen.lock().must_be_store = is_demanded);
    }

    /// # Errors
    /// When the certificate in use does not have the name of a store.
    #[doc(hidden)]
    pub fn check_store_name(&self) -> Result<(), SecurityError> {
        self.0.iter().try_for_each(|own| own.check_store(&own.configs()))
    }

    /// The common name of the certificate in use.
    #[doc(hidden)]
    pub fn name(&self) -> Option<Arc<str>> {
        Some(self.certificates()?.configs().name)
    }

    /// Why the files have changed, and the old certificate stays in use.
    #[doc(hidden)]
    pub fn failed_renewal(&self) -> Option<SecurityError> {
        self.certificates()?.seen.lock().failure.clone()
    }

    /// Whether connections are encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.0.is_some()
    }

    /// When the certificate in use ends, or one between it and its authority, or the authority: in seconds since the
    /// Unix epoch. `None` without certificates.
    pub fn expires_at(&self) -> Option<u64> {
        Some(self.certificates()?.configs().expires_at)
    }

    /// Shows [`expires_at`](Self::expires_at) as a metric: of an embedded `store`, or of the process.
    pub fn show_in(&self, registry: &Registry, store: Option<StoreId>) {
        let security = self.clone();
        observe::metrics::connections::certificate_expiry(registry, store, move || security.expires_at());
    }

    pub(crate) fn certificates(&self) -> Option<&Certificates> {
        self.0.as_deref()
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(certificates) => f.debug_tuple("Security").field(&certificates.files).finish(),
            None => f.write_str("Security(none)"),
        }
    }
}

/// The files, and what they held when they could be used last.
pub(crate) struct Certificates {
    pub(crate) files: CertificateFiles,
    /// The common names that may only read.
    readers: Vec<String>,
    /// The common names of stores (J2).
    stores: Vec<String>,
    /// The name that the certificate must have; `None` for a process that only connects.
    host: Option<String>,
    seen: Mutex<Seen>,
    logger: Logger,
}

struct Seen {
    stamps: [Option<Stamp>; 3],
    looked: Instant,
    configs: Configs,
    /// Why the files of `stamps` are not in use.
    failure: Option<SecurityError>,
    /// When the log warned last of the certificate's end.
    warned: Option<Instant>,
    /// Whether a renewed certificate must have the name of a store (J2).
    must_be_store: bool,
}

/// Tells one state of a file from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl From<Metadata> for Stamp {
    fn from(file: Metadata) -> Self {
        // A copy may keep the time of modification, but not this one.
        Self { inode: file.ino(), bytes: file.len(), changed: (file.ctime(), file.ctime_nsec()) }
    }
}

impl Certificates {
    /// What the files mean now.
    pub(crate) fn configs(&self) -> Configs {
        let mut seen = self.seen.lock();
        if seen.looked.elapsed() >= LOOK_INTERVAL {
            seen.looked = Instant::now();
            self.renew(&mut seen);
            self.warn_of_end(&mut seen);
        }
        seen.configs.clone()
    }

    /// The facts of a certificate of one of the authorities; `None` if its name may not connect.
    pub(crate) fn accept(&self, certificate: &[u8]) -> Option<Certificate> {
        let fields = Fields::of(certificate)?;
        let name = fields.common_name().unwrap_or_default();
        let is_among = |names: &[String]| !name.is_empty() && names.iter().any(|listed| listed == name);
        let is_reader = is_among(&self.readers);
        let is_read_only = is_reader || name.starts_with(READ_ONLY_PREFIX);
        let is_store = !is_read_only && is_among(&self.stores) && fields.allows_server_auth();
        // The mark takes rights away, and gives none to a name that is not allowed.
        (is_reader || self.files.allows(certificate)).then(|| Certificate { name: name.into(), is_read_only, is_store })
    }

    fn check_store(&self, Configs { name, .. }: &Configs) -> Result<(), SecurityError> {
        let stores = &self.stores;
        if stores.iter().any(|store| **store == **name) {
            return Ok(());
        }
        let problem = format!(
            "with rights on, the certificate {name:?} is not that of a store: \
             add its name to security.cert-server-cn at all servers, or use one of {stores:?}"
        );
        Err(SecurityError::File { path: self.files.cert.clone(), problem })
    }

    fn renew(&self, seen: &mut Seen) {
        let stamps = self.files.stamps();
        let has_changed = std::mem::replace(&mut seen.stamps, stamps) != stamps;
        // Files that failed can become good without a change: a certificate's first second comes, or a directory is
        // opened.
        if !has_changed && seen.failure.is_none() {
            return;
        }
        let loaded = tls::load(&self.files, &self.readers, self.host.as_deref());
        let check = |configs: &Configs| if seen.must_be_store { self.check_store(configs) } else { Ok(()) };
        match loaded.and_then(|configs| check(&configs).map(|()| configs)) {
            Ok(configs) => {
                (seen.configs, seen.failure) = (configs, None);
                info!(self.logger, "new certificates are used from now on"; "cert" => %self.files.cert.display());
            }
            Err(error) if !has_changed && seen.failure.as_ref() == Some(&error) => {}
            Err(error) => {
                warn!(self.logger, "certificates have changed and cannot be used; the last ones stay"; "cause" => %error);
                seen.failure = Some(error);
            }
        }
    }

    fn warn_of_end(&self, seen: &mut Seen) {
        let end = seen.configs.expires_at;
        let is_near = end.saturating_sub(UnixTime::now().as_secs()) < WARNING_DAYS * DAY.as_secs();
        if is_near && seen.warned.is_none_or(|warned| warned.elapsed() >= DAY) {
            seen.warned = Some(Instant::now());
            warn!(self.logger, "renew the certificate: no connection can be made after its last day";
                "cert" => %self.files.cert.display(), "last_day" => day(Duration::from_secs(end)));
        }
    }
}

impl CertificateFiles {
    fn stamps(&self) -> [Option<Stamp>; 3] {
        [&self.ca, &self.cert, &self.key].map(|path| std::fs::metadata(path).ok().map(Stamp::from))
    }

    /// Whether a certificate of one of the authorities has a name that is allowed.
    pub(crate) fn allows(&self, certificate: &[u8]) -> bool {
        tls::has_name_among(certificate, &self.allowed_names)
    }
}
