//! What certificate files mean to TLS, and whether other processes would take them.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, RootCertStore, ServerConfig,
    SignatureScheme,
};

use crate::explain;
use crate::security::{CertificateFiles, SecurityError};
use crate::x509::Fields;

/// The largest file of certificates or of a key. The bundle of all public authorities has a quarter of a MiB.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The server's side of [`Configs`].
#[derive(Clone)]
pub(crate) struct PortConfigs {
    /// For ports that take no client without a certificate and an allowed name.
    pub(crate) strict: Arc<ServerConfig>,
    /// For ports that people, probes and Prometheus look at. A client needs no certificate, and may have any name.
    pub(crate) lenient: Arc<ServerConfig>,
}

/// What the files mean to TLS.
#[derive(Clone)]
pub(crate) struct Configs {
    pub(crate) client: Arc<ClientConfig>,
    /// `None` for a client without a certificate.
    pub(crate) ports: Option<PortConfigs>,
    /// The last second in which all certificates up to the authority are valid, since the Unix epoch.
    pub(crate) expires_at: u64,
    /// The common name of the own certificate.
    pub(crate) name: Arc<str>,
}

/// Reads the files of a client, or of a process that is also a server at `host`. `readers` may connect beside the
/// allowed names.
pub(crate) fn load(files: &CertificateFiles, readers: &[String], host: Option<&str>) -> Result<Configs, SecurityError> {
    let wrong = |path: &Path, problem: String| SecurityError::File { path: path.to_owned(), problem };
    let authorities = read_certificates(&files.ca)?;
    let mut roots = RootCertStore::empty();
    for authority in &authorities {
        roots.add(authority.clone()).map_err(|error| wrong(&files.ca, error.to_string()))?;
    }
    let roots = Arc::new(roots);
    let provider = Arc::new(provider());
    let chain = read_certificates(&files.cert)?;
    let key = read_file(&files.key).and_then(|bytes| PrivateKeyDer::from_pem_slice(&bytes));
    let key = key.map_err(|error| wrong(&files.key, explain::pem(&error, "a private key")))?;

    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
    let optional = verifier.clone().allow_unauthenticated();
    let built = verifier.build().and_then(|strict| Ok((strict, optional.build()?)));
    let (strict, lenient) = built.map_err(|error| wrong(&files.ca, error.to_string()))?;

    // Before the key is tried: rustls blames the key for a certificate that it cannot parse.
    let refused = |problem: String| wrong(&files.cert, format!("the certificate {problem}"));
    if Fields::of(&chain[0]).is_some_and(|fields| fields.is_version_1) {
        return Err(refused(explain::VERSION_1.to_owned()));
    }
    match strict.verify_client_cert(&chain[0], &chain[1..], UnixTime::now()) {
        Ok(_) => {}
        // The servers of a mere client may trust other authorities than their own.
        Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature))
            if host.is_none() => {}
        Err(error) => return Err(refused(explain::own_certificate(&error, "clientAuth", files))),
    }
    if let Some(host) = host {
        let name = ServerName::try_from(host).map_err(|_| refused(format!("cannot name the host {host:?}")))?;
        verify_as_server(&chain, &name, &roots, &provider)
            .map_err(|error| refused(explain::own_certificate(&error, "serverAuth", files)))?;
    }

    let mismatch = |error: rustls::Error| wrong(&files.key, explain::own_key(&error, &files.cert));
    let server = |verifier: Arc<dyn ClientCertVerifier>| {
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(mismatch)?
            .with_client_cert_verifier(verifier);
        let mut config = config.with_single_cert(chain.clone(), key.clone_key()).map_err(mismatch)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // Connections last. One that went on from an older one would not show its certificate again.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    };
    let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(mismatch)?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(mismatch)?;
    let allowed = if files.allowed_names.is_empty() { Vec::new() } else { [&files.allowed_names, readers].concat() };
    Ok(Configs {
        client: Arc::new(client),
        ports: Some(PortConfigs {
            strict: server(Arc::new(NameCheck { inner: strict, allowed }))?,
            lenient: server(lenient)?,
        }),
        name: Fields::of(&chain[0]).and_then(|fields| fields.common_name()).unwrap_or_default().into(),
        expires_at: expiry(&chain, &authorities).ok_or_else(|| refused("has no last day".to_owned()))?,
    })
}

/// Reads the authorities of a client without a certificate.
pub(crate) fn load_anonymous(ca: &Path) -> Result<Configs, SecurityError> {
    let wrong = |error: rustls::Error| SecurityError::File { path: ca.to_owned(), problem: error.to_string() };
    let mut roots = RootCertStore::empty();
    read_certificates(ca)?.into_iter().try_for_each(|authority| roots.add(authority)).map_err(wrong)?;
    let client = ClientConfig::builder_with_provider(Arc::new(provider())).with_safe_default_protocol_versions();
    let client = Arc::new(client.map_err(wrong)?.with_root_certificates(roots).with_no_client_auth());
    Ok(Configs { client, ports: None, expires_at: u64::from(u32::MAX), name: "".into() })
}

/// Judges a chain as a client does that connects to `name`.
fn verify_as_server(
    chain: &[CertificateDer<'_>],
    name: &ServerName<'_>,
    roots: &RootCertStore,
    provider: &CryptoProvider,
) -> Result<(), rustls::Error> {
    let own = ParsedCertificate::try_from(&chain[0])?;
    let algorithms = provider.signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&own, roots, &chain[1..], UnixTime::now(), algorithms)?;
    verify_server_name(&own, name)
}

/// The first end on the way from a certificate to its authority. rustls ignores the end of an authority, but other
/// libraries do not.
fn expiry(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Option<u64> {
    let issuers: Vec<_> = chain[1..].iter().chain(authorities).filter_map(|issuer| Fields::of(issuer)).collect();
    let mut link = &Fields::of(&chain[0])?;
    let mut end = link.not_after()?;
    // The bound ends the walk at an authority, which is its own issuer.
    for _ in 0..issuers.len() {
        // An authority that was renewed may stand there twice.
        let same = issuers.iter().filter(|issuer| issuer.subject == link.issuer);
        let Some(issuer) = same.max_by_key(|issuer| issuer.not_after()) else { break };
        (link, end) = (issuer, issuer.not_after().map_or(end, |last| last.min(end)));
    }
    Some(end)
}

/// The last second of the authority with this common name, since the Unix epoch. `None` if the file has no such
/// authority.
///
/// # Errors
/// When the file cannot be read, or holds no certificate.
pub fn end_of_authority(file: &Path, common_name: &str) -> Result<Option<u64>, SecurityError> {
    let authorities = read_certificates(file)?;
    let all = authorities.iter().filter_map(|authority| Fields::of(authority));
    Ok(all.filter(|fields| fields.common_name() == Some(common_name)).filter_map(|fields| fields.not_after()).max())
}

/// How connections are encrypted.
#[expect(deprecated, reason = "the one that withstands quantum computers needs more tools than a C compiler to build")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn read_file(path: &Path) -> Result<Vec<u8>, pem::Error> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)).map_err(pem::Error::Io)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let problem = format!("it is larger than {} MiB: name a PEM file", MAX_FILE_BYTES >> 20);
        return Err(pem::Error::Io(io::Error::new(io::ErrorKind::FileTooLarge, problem)));
    }
    Ok(bytes)
}

/// The certificates of a file; one at least.
fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let read = read_file(path).and_then(|bytes| CertificateDer::pem_slice_iter(&bytes).collect::<Result<Vec<_>, _>>());
    let problem = match read {
        Ok(certificates) if !certificates.is_empty() => return Ok(certificates),
        Ok(_) => "it holds no certificate".to_owned(),
        Err(error) => explain::pem(&error, "a certificate"),
    };
    Err(SecurityError::File { path: path.to_owned(), problem })
}

/// Whether a certificate's common name is one of `allowed`. An empty list allows all.
pub(crate) fn has_name_among(certificate: &[u8], allowed: &[String]) -> bool {
    let name = Fields::of(certificate).and_then(|fields| fields.common_name());
    allowed.is_empty() || allowed.iter().any(|allowed| Some(allowed.as_str()) == name)
}

/// Takes clients by the common names of their certificates, once their authority is right.
#[derive(Debug)]
struct NameCheck {
    inner: Arc<dyn ClientCertVerifier>,
    allowed: Vec<String>,
}

impl ClientCertVerifier for NameCheck {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.inner.verify_client_cert(certificate, intermediates, now)?;
        if has_name_among(certificate, &self.allowed) {
            return Ok(verified);
        }
        // The client hears "access denied".
        Err(CertificateError::ApplicationVerificationFailure.into())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
