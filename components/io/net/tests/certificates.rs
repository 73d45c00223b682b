//! Certificates of all kinds, good ones and bad ones.

use std::path::Path;

use net::{CertificateFiles, Security};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// An authority that issues what it is asked for.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes the files of a program with this common name, for 127.0.0.1 unless it is changed.
    pub fn issue(&self, dir: &Path, name: &str, change: impl FnOnce(&mut CertificateParams)) -> CertificateFiles {
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        let write = |kind: &str, content: &str| {
            let path = dir.join(format!("{name}.{kind}.pem"));
            std::fs::write(&path, content).unwrap();
            path
        };
        let (ca, cert, key) = (write("ca", &self.pem), write("cert", &certificate), write("key", &key.serialize_pem()));
        CertificateFiles { ca, cert, key, allowed_names: Vec::new() }
    }
}

pub fn open(files: &CertificateFiles) -> Security {
    Security::open(files.clone(), observe::discard_logger()).unwrap()
}
