//! What is wrong with certificates and handshakes, in words that name the file to repair.

use std::io;
use std::path::Path;
use std::time::Duration;

use observe::day;
use rustls::pki_types::{UnixTime, pem};
use rustls::{AlertDescription, CertificateError, Error, PeerIncompatible};

use crate::security::CertificateFiles;

/// Why a file holds nothing that can be used.
pub(crate) fn pem(error: &pem::Error, wanted: &str) -> String {
    match error {
        pem::Error::Io(error) => format!("it cannot be read: {error}"),
        pem::Error::NoItemsFound => format!("it does not hold {wanted} in PEM form"),
        other => format!("it is no PEM file: {other}"),
    }
}

/// What `openssl x509 -req` makes when it gets no extensions.
pub(crate) const VERSION_1: &str =
    "is of X.509 version 1, which has no extensions: sign it again with a subjectAltName";

/// Why others would refuse this side's certificate, when they need it for `purpose`.
pub(crate) fn own_certificate(error: &Error, purpose: &str, files: &CertificateFiles) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) => {
            format!("lacks {purpose} in its extended key usage: a process that listens needs serverAuth and clientAuth")
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { expected, presented }) => {
            let names = if presented.is_empty() { "none".to_owned() } else { presented.join(", ") };
            format!(
                "does not name {}, where others reach this process; its subjectAltName has: {names}",
                expected.to_str()
            )
        }
        Error::InvalidCertificate(error) => certificate(error, files),
        other => format!("is refused: {other}"),
    }
}

/// Why a key cannot be used with its certificate.
pub(crate) fn own_key(error: &Error, cert: &Path) -> String {
    match error {
        Error::InconsistentKeys(_) => format!("the key is not that of the certificate in {}", cert.display()),
        other => format!("the key cannot be used ({other}): take RSA with 2048 bits or more, P-256, P-384 or Ed25519"),
    }
}

/// Whether a certificate is wrong at this time of day, and since when.
fn out_of_date(error: &CertificateError) -> Option<String> {
    let day = |moment: &UnixTime| day(Duration::from_secs(moment.as_secs()));
    Some(match error {
        CertificateError::Expired => "is expired".to_owned(),
        CertificateError::ExpiredContext { not_after, .. } => format!("is expired since {}", day(not_after)),
        CertificateError::NotValidYet => "is not valid yet".to_owned(),
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}", day(not_before))
        }
        _ => return None,
    })
}

/// What is wrong with a certificate.
fn certificate(error: &CertificateError, files: &CertificateFiles) -> String {
    if let Some(problem) = out_of_date(error) {
        return problem;
    }
    match error {
        // A bad signature is that of another authority with the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!("is of no authority in {}", files.ca.display())
        }
        CertificateError::ApplicationVerificationFailure => {
            "has a common name that is not among those allowed".to_owned()
        }
        CertificateError::NotValidForName => "is for another address".to_owned(),
        CertificateError::NotValidForNameContext { presented, .. } => {
            format!("is for other addresses: {}", presented.join(", "))
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not made for this side of a connection: see its extended key usage".to_owned()
        }
        // rustls has no variant for this verdict of its verifier.
        CertificateError::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
            "is that of an authority (CA:TRUE): let the authority sign another one for this process".to_owned()
        }
        other => format!("is refused: {other}"),
    }
}

/// What the other side said to this side's certificate.
fn alert(alert: AlertDescription, files: &CertificateFiles) -> String {
    match (alert, fault_of_certificate(alert)) {
        (_, Some(fault)) => {
            format!("the other side refuses the certificate in {}: it is {fault}", files.cert.display())
        }
        (AlertDescription::HandshakeFailure, _) => {
            "the other side has no certificates, or speaks no kind of TLS that is known here".to_owned()
        }
        (AlertDescription::CertificateRequired, _) => "the other side asks for a certificate".to_owned(),
        (other, _) => format!("the other side ends the connection: {other:?}"),
    }
}

/// What is wrong with this side's certificate, if the alert is about that.
pub(crate) fn fault_of_certificate(alert: AlertDescription) -> Option<&'static str> {
    Some(match alert {
        AlertDescription::CertificateExpired => "expired",
        AlertDescription::CertificateRevoked => "revoked",
        AlertDescription::UnknownCA | AlertDescription::DecryptError => "of an authority that is unknown there",
        AlertDescription::AccessDenied => "of a name that is not allowed there",
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown => "invalid there; the log of that side has the reason",
        _ => return None,
    })
}

/// The verdict of TLS in an error. A connection that only broke has none.
pub(crate) fn verdict(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Why a handshake failed, or a connection ended by its encryption.
pub(crate) fn tls(error: &io::Error, files: &CertificateFiles) -> String {
    let Some(cause) = verdict(error) else {
        return match error.kind() {
            io::ErrorKind::UnexpectedEof => "the other side ended the connection; it may not speak TLS".to_owned(),
            _ => error.to_string(),
        };
    };
    match cause {
        Error::InvalidCertificate(error) => format!("the other side's certificate {}", certificate(error, files)),
        Error::NoCertificatesPresented => "the other side shows no certificate".to_owned(),
        Error::AlertReceived(received) => alert(*received, files),
        Error::InvalidMessage(_) => "the other side does not speak TLS".to_owned(),
        Error::PeerIncompatible(PeerIncompatible::NoCertificateRequestSignatureSchemesInCommon) => {
            "the other side's certificate is of a kind that is not known here".to_owned()
        }
        other => other.to_string(),
    }
}
