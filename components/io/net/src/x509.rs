//! The fields of a certificate that rustls does not tell: the names of subject and issuer, and the last day.
//!
//! TiKV's setting `cert-allowed-cn` goes by the subject's common name, and the warning before a certificate's end by the date.

/// Tags of DER.
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const VERSION: u8 = 0xA0;

/// 2.5.4.3, the attribute "common name".
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];

/// The fields of a certificate, still encoded.
pub(crate) struct Fields<'a> {
    /// Version 1 has no field for the version.
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    validity: &'a [u8],
    pub(crate) subject: &'a [u8],
}

impl<'a> Fields<'a> {
    /// `None` when the bytes are no certificate.
    pub(crate) fn of(certificate: &'a [u8]) -> Option<Self> {
        let mut fields = Elements(Elements(Elements(certificate).expect(SEQUENCE)?).expect(SEQUENCE)?);
        let is_version_1 = fields.0.first() != Some(&VERSION);
        // The version, the serial number and the algorithm stand first.
        fields.nth(if is_version_1 { 1 } else { 2 })?;
        let (issuer, validity, subject) =
            (fields.expect(SEQUENCE)?, fields.expect(SEQUENCE)?, fields.expect(SEQUENCE)?);
        Some(Self { is_version_1, issuer, validity, subject })
    }

    /// The first common name of the subject.
    pub(crate) fn common_name(&self) -> Option<&'a str> {
        let attributes = Elements(self.subject).filter(|(tag, _)| *tag == SET).flat_map(|(_, set)| Elements(set));
        let mut names = attributes.filter_map(|(_, attribute)| {
            let mut parts = Elements(attribute);
            (parts.expect(OBJECT_ID)? == COMMON_NAME).then(|| parts.next()).flatten()
        });
        std::str::from_utf8(names.next()?.1).ok()
    }

    /// The last second in which the certificate is valid, since the Unix epoch.
    pub(crate) fn not_after(&self) -> Option<u64> {
        let (tag, text) = Elements(self.validity).nth(1)?;
        let digits = text.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
        let pairs = digits.chunks_exact(2).map(|pair| u64::from(pair[0] - b'0') * 10 + u64::from(pair[1] - b'0'));
        let pairs: Vec<u64> = pairs.collect();
        let (year, rest) = match (tag, &pairs[..]) {
            (UTC_TIME, [year @ ..50, rest @ ..]) => (2000 + year, rest),
            (UTC_TIME, [year, rest @ ..]) => (1900 + year, rest),
            (GENERALIZED_TIME, [century, year, rest @ ..]) => (century * 100 + year, rest),
            _ => return None,
        };
        let &[month @ 1..=12, day @ 1..=31, hour, minute, second] = rest else { return None };
        Some(((days_since_epoch(year, month, day)? * 24 + hour) * 60 + minute) * 60 + second)
    }
}

/// `None` before 1970. Years are counted from March on, so that the leap day is a year's last.
fn days_since_epoch(year: u64, month: u64, day: u64) -> Option<u64> {
    let (year, month) = if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    (year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 1).checked_sub(719_468)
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
    use std::time::Duration;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(name: &str, not_after: u64) -> Vec<u8> {
        let mut params = CertificateParams::new(vec!["host".to_owned()]).expect("the name is one");
        params.distinguished_name.push(DnType::OrganizationName, "an organisation");
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(not_after);
        let key = KeyPair::generate().expect("a key");
        params.self_signed(&key).expect("a certificate").der().to_vec()
    }

    fn read(bytes: &[u8]) -> Option<(Option<&str>, Option<u64>)> {
        Fields::of(bytes).map(|fields| (fields.common_name(), fields.not_after()))
    }

    #[test]
    fn the_name_is_found() {
        for name in ["tikv-server", "", "ä name of more than 127 bytes ".repeat(9).as_str()] {
            assert_eq!(read(&certificate(name, 1)), Some((Some(name), Some(1))));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            read(&bytes);
        }

        /// Dates from 2050 on have another form.
        #[test]
        fn the_end_is_read_to_the_second(end in 0..10_000_000_000_u64) {
            prop_assert_eq!(Fields::of(&certificate("name", end)).and_then(|fields| fields.not_after()), Some(end));
        }
    }

    #[test]
    fn a_damaged_certificate_has_fields_or_none() {
        let whole = certificate("name", 2_000_000_000);
        for end in 0..whole.len() {
            assert_eq!(read(&whole[..end]), None);
            for bits in [0x01, 0x08, 0x81] {
                let mut flipped = whole.clone();
                flipped[end] ^= bits;
                read(&flipped);
            }
        }
    }
}
