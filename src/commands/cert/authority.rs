//! The certificate authority of `raftyard cert`, and the certificates that it signs.
//!
//! All keys are ECDSA P-256 in PKCS #8, which each TLS library reads. The authority's name is made from its public key.
//! So a later command needs only the key to sign, and the name shows that a certificate belongs to that key.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, date_time_ymd,
};
use types::range::HexKey;

use super::directory::File;
use super::error::CertError;
use crate::commands::tls::{CA_FILE, Holder};

pub const DAY_SECONDS: u64 = 86_400;

/// The life of an authority.
pub const LIFE_DAYS: u64 = 3650;

const KEY_FILE: &str = "ca-key.pem";

/// The last bytes of the public key, which stand in the authority's name.
const NAME_BYTES: usize = 8;

pub struct Authority {
    key: KeyPair,
    /// The text of its file. While a cluster changes its authority, the file has further authorities.
    certificates: String,
    /// Its last second, since the Unix epoch.
    pub end: u64,
}

impl Authority {
    pub fn new(now: u64) -> Result<Self, CertError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let end = now + LIFE_DAYS * DAY_SECONDS;
        let certificates = valid_in(own_fields(&key), now..end).self_signed(&key)?.pem();
        Ok(Self { key, certificates, end })
    }

    /// The authority that an earlier command has made in a directory.
    pub fn read(directory: &Path, now: u64) -> Result<Self, CertError> {
        let unusable = |problem: String| CertError::Authority { directory: directory.to_owned(), problem };
        let read =
            |file: &str| fs::read_to_string(directory.join(file)).map_err(|error| unusable(format!("{file}: {error}")));
        let key = KeyPair::from_pem(&read(KEY_FILE)?).map_err(|error| unusable(format!("{KEY_FILE}: {error}")))?;
        let end = net::end_of_authority(&directory.join(CA_FILE), &name(&key));
        match end.map_err(|error| unusable(error.to_string()))? {
            None => Err(unusable(format!("{CA_FILE} was not made by `raftyard cert` for {KEY_FILE}"))),
            Some(end) if end <= now => {
                Err(unusable(format!("it has expired on {}", observe::day(Duration::from_secs(end)))))
            }
            Some(end) => Ok(Self { key, certificates: read(CA_FILE)?, end }),
        }
    }

    pub fn certificate_file(&self) -> File {
        File::public(CA_FILE, self.certificates.clone(), "the authority: all servers and clients need it".to_owned())
    }

    pub fn key_file(&self) -> File {
        File::secret(
            KEY_FILE,
            self.key.serialize_pem(),
            "its key: only `raftyard cert` needs it, so copy it to no server",
        )
    }

    /// A certificate and its key. `valid` is in seconds since the Unix epoch.
    pub fn issue(
        &self,
        holder: Holder,
        name: &str,
        hosts: &[String],
        valid: Range<u64>,
    ) -> Result<[File; 2], CertError> {
        let mut fields = CertificateParams::new(hosts)?;
        fields.distinguished_name = named(name);
        fields.is_ca = IsCa::ExplicitNoCa;
        fields.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Python refuses a certificate without it.
        fields.use_authority_key_identifier_extension = true;
        let (usages, purpose) = match holder {
            // A server is a client of the other servers.
            Holder::Server => (vec![ServerAuth, ClientAuth], format!("for servers at {}", hosts.join(", "))),
            Holder::Client => (vec![ClientAuth], format!("for the client {name}")),
        };
        fields.extended_key_usages = usages;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let certificate = valid_in(fields, valid).signed_by(&key, &Issuer::new(own_fields(&self.key), &self.key))?;
        let [certificate_file, key_file] = holder.files();
        Ok([
            File::public(certificate_file, certificate.pem(), purpose),
            File::secret(key_file, key.serialize_pem(), "its key"),
        ])
    }
}

fn name(key: &KeyPair) -> String {
    let public = key.public_key_raw();
    format!("Raftyard CA {}", HexKey(&public[public.len().saturating_sub(NAME_BYTES)..]))
}

fn own_fields(key: &KeyPair) -> CertificateParams {
    let mut fields = CertificateParams::default();
    fields.distinguished_name = named(&name(key));
    fields.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    fields.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    fields
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// The certificate begins a day earlier, for machines whose clocks are behind.
fn valid_in(mut fields: CertificateParams, seconds: Range<u64>) -> CertificateParams {
    let time = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    fields.not_before = time(seconds.start.saturating_sub(DAY_SECONDS));
    fields.not_after = time(seconds.end);
    fields
}
