//! The fields of a certificate that rustls does not tell: the names of subject and issuer, the last day, and its use.
//!
//! TiKV's setting `cert-allowed-cn` goes by the subject's common name, and the warning before a certificate's end by
//! the date.

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode, Tag, Tagged};

/// 2.5.4.3, the attribute "common name".
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
/// 2.5.29.37, the extension "extended key usage", and 1.3.6.1.5.5.7.3.1, its value `serverAuth`.
const USAGES: &[u8] = &[0x55, 0x1D, 0x25];
const SERVER_AUTH: &[u8] = &[0x2B, 6, 1, 5, 5, 7, 3, 1];

/// The fields of a certificate, still encoded.
pub(crate) struct Fields<'a> {
    /// Version 1 has no field for the version.
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    validity: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// The extensions, if the certificate has any.
    last: AnyRef<'a>,
}

impl<'a> Fields<'a> {
    /// `None` when the bytes are no certificate.
    pub(crate) fn of(certificate: &'a [u8]) -> Option<Self> {
        let signed = content(elements(certificate).next()?, Tag::Sequence)?;
        let all = content(elements(signed).next()?, Tag::Sequence)?;
        let mut fields = elements(all).peekable();
        let version = fields.next_if(|field| field.tag().is_context_specific());
        // The serial number and the algorithm stand before the issuer.
        let mut sequences = fields.skip(2).map_while(|field| content(field, Tag::Sequence));
        Some(Self {
            is_version_1: version.is_none(),
            issuer: sequences.next()?,
            validity: sequences.next()?,
            subject: sequences.next()?,
            last: elements(all).last()?,
        })
    }

    /// The first common name of the subject.
    pub(crate) fn common_name(&self) -> Option<&'a str> {
        let attributes = elements(self.subject).filter_map(|set| content(set, Tag::Set)).flat_map(elements);
        let mut names = attributes.filter_map(|attribute| {
            let mut parts = elements(attribute.value());
            (content(parts.next()?, Tag::ObjectIdentifier)? == COMMON_NAME).then(|| parts.next())
        });
        // A first name that cannot be read is no name: a later one must not take its place.
        std::str::from_utf8(names.next()??.value()).ok()
    }

    /// Whether clients take it from a server. As in TLS, a certificate that lists no usages has all.
    pub(crate) fn allows_server_auth(&self) -> bool {
        let extensions = elements(self.last.value()).filter(|_| self.last.tag().is_context_specific());
        let usages = extensions.flat_map(|all| elements(all.value())).find_map(|extension| {
            let mut parts = elements(extension.value());
            (parts.next()?.value() == USAGES).then(|| parts.last())?
        });
        usages.is_none_or(|usages| {
            elements(usages.value()).flat_map(|all| elements(all.value())).any(|usage| usage.value() == SERVER_AUTH)
        })
    }

    /// The last second in which the certificate is valid, since the Unix epoch.
    pub(crate) fn not_after(&self) -> Option<u64> {
        let time = elements(self.validity).nth(1)?;
        let since_epoch = match time.tag() {
            Tag::UtcTime => time.decode_as::<UtcTime>().ok()?.to_unix_duration(),
            _ => time.decode_as::<GeneralizedTime>().ok()?.to_unix_duration(),
        };
        Some(since_epoch.as_secs())
    }
}

/// The elements that stand one behind the other; ends where the bytes make no sense.
fn elements(mut bytes: &[u8]) -> impl Iterator<Item = AnyRef<'_>> {
    std::iter::from_fn(move || {
        let element;
        (element, bytes) = AnyRef::from_der_partial(bytes).ok()?;
        Some(element)
    })
}

/// The content of an element, if the element has this tag.
fn content(element: AnyRef<'_>, tag: Tag) -> Option<&[u8]> {
    (element.tag() == tag).then(|| element.value())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair, date_time_ymd};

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
        Fields::of(bytes).filter(Fields::allows_server_auth).map(|fields| (fields.common_name(), fields.not_after()))
    }

    #[test]
    fn the_name_is_found() {
        for name in ["tikv-server", "", "ä name of more than 127 bytes ".repeat(9).as_str()] {
            assert_eq!(read(&certificate(name, 1)), Some((Some(name), Some(1))));
        }
    }

    #[test]
    fn only_a_list_of_usages_without_server_auth_bars_a_server() {
        use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        for (usages, is_allowed) in [(vec![], true), (vec![ClientAuth], false), (vec![ClientAuth, ServerAuth], true)] {
            let mut params = CertificateParams::new(vec!["host".to_owned()]).expect("the name is one");
            params.extended_key_usages = usages;
            let certificate = params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
            assert_eq!(Fields::of(certificate.der()).map(|fields| fields.allows_server_auth()), Some(is_allowed));
        }
    }

    /// `der` does not know the tag of a `UniversalString`.
    #[test]
    fn the_name_is_found_behind_an_attribute_of_a_rare_type() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let rare = DnValue::UniversalString("an organisation".try_into().expect("any text is one"));
        params.distinguished_name.push(DnType::OrganizationName, rare);
        params.distinguished_name.push(DnType::CommonName, "name");
        let certificate = params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
        assert_eq!(Fields::of(certificate.der()).and_then(|fields| fields.common_name()), Some("name"));
    }

    #[test]
    fn a_second_name_does_not_replace_an_unreadable_first_one() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        let rare = DnValue::UniversalString("guest".try_into().expect("any text is one"));
        params.distinguished_name.push(DnType::CommonName, rare);
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "admin");
        let certificate = params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate");
        assert_eq!(Fields::of(certificate.der()).map(|fields| fields.common_name()), Some(None));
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
