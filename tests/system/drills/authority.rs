//! The certificate authority of a drill.
//!
//! Its keys are on the curve P-256. The other tests use P-384, which takes many times the CPU time for a handshake.
//! With fast clocks, such handshakes make health and the replicators miss their deadlines.

use std::fs;
use std::path::{Path, PathBuf};

use net::CertificateFiles;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ECDSA_P256_SHA256};

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The file with its own certificate. All other files lie beside it.
    ca: PathBuf,
}

fn request(common_name: &str, address: Option<&str>) -> (CertificateParams, KeyPair) {
    let mut params = CertificateParams::new(Vec::from_iter(address.map(str::to_owned))).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params, KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap())
}

impl Authority {
    pub fn new(dir: &Path) -> Self {
        let (mut params, key) = request("the drill's authority", None);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca = dir.join("ca.pem");
        fs::write(&ca, params.self_signed(&key).unwrap().pem()).unwrap();
        Self { issuer: Issuer::new(params, key), ca }
    }

    /// The names of the files begin with `holder`. Only a server needs an address.
    pub fn issue(&self, holder: &str, common_name: &str, address: Option<&str>) -> CertificateFiles {
        let (params, key_pair) = request(common_name, address);
        let [cert, key] = ["cert", "key"].map(|kind| self.ca.with_file_name(format!("{holder}.{kind}.pem")));
        fs::write(&cert, params.signed_by(&key_pair, &self.issuer).unwrap().pem()).unwrap();
        fs::write(&key, key_pair.serialize_pem()).unwrap();
        CertificateFiles { ca: self.ca.clone(), cert, key, allowed_names: Vec::new() }
    }
}
