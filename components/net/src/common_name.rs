//! The common name in a certificate's subject.
//!
//! TLS libraries do not tell it, since names stand elsewhere today. TiKV's setting `cert-allowed-cn` goes by it.

/// Tags of DER.
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const VERSION: u8 = 0xA0;

/// 2.5.4.3, the attribute "common name".
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// The first common name of a certificate's subject; `None` when there is none, or the bytes are no certificate.
pub(crate) fn common_name(certificate: &[u8]) -> Option<&str> {
    let mut fields = Elements(content(certificate, SEQUENCE)?);
    let mut fields = Elements(fields.expect(SEQUENCE)?);
    if fields.0.first() == Some(&VERSION) {
        fields.next()?;
    }
    // Serial number, algorithm, issuer and validity stand before the subject.
    let subject = fields.nth(4).filter(|(tag, _)| *tag == SEQUENCE)?.1;
    let attributes = Elements(subject).filter(|(tag, _)| *tag == SET).flat_map(|(_, set)| Elements(set));
    let mut names = attributes.filter_map(|(_, attribute)| {
        let mut parts = Elements(attribute);
        (parts.expect(OBJECT_ID)? == COMMON_NAME).then(|| parts.next()).flatten()
    });
    std::str::from_utf8(names.next()?.1).ok()
}

fn content(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    Elements(bytes).expect(tag)
}

/// The elements that stand one behind the other; ends where the bytes make no sense.
struct Elements<'a>(&'a [u8]);

impl<'a> Elements<'a> {
    /// The content of the next element, if that has this tag.
    fn expect(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.next().filter(|(found, _)| *found == tag).map(|(_, content)| content)
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7F => (usize::from(first), rest),
            // The length itself takes that many bytes. Certificates need three at the most.
            0x81..=0x83 => {
                let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7F))?;
                (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    fn certificate(name: &str) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["host".to_owned()]).expect("the name is one");
        params.distinguished_name.push(DnType::OrganizationName, "an organisation");
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("a certificate").der().to_vec()
    }

    #[test]
    fn the_name_is_found() {
        for name in ["tikv-server", "", "ä name of more than 127 bytes ".repeat(9).as_str()] {
            assert_eq!(common_name(&certificate(name)), Some(name));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            common_name(&bytes);
        }
    }

    #[test]
    fn a_damaged_certificate_has_a_name_or_none() {
        let whole = certificate("name");
        for end in 0..whole.len() {
            common_name(&whole[..end]);
            let mut flipped = whole.clone();
            flipped[end] ^= 0x81;
            common_name(&flipped);
        }
    }
}
