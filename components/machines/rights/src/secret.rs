//! Passwords and tokens (J16, J17).

use std::fmt;
use std::num::NonZeroU32;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::pbkdf2::{PBKDF2_HMAC_SHA256, derive};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// Part of the record's format: another number needs a field in [`Password`].
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");

/// Bytes that no log shows, and that are compared in constant time.
#[derive(Clone, Copy, Default, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Secret(pub [u8; 32]);

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl From<Secret> for String {
    fn from(secret: Secret) -> Self {
        BASE64_URL_SAFE_NO_PAD.encode(secret.0)
    }
}

impl TryFrom<String> for Secret {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or("a secret must be 32 bytes in Base64 for URLs")
    }
}

/// The salted hash of a password. No password fits the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    salt: Secret,
    hash: Secret,
}

impl Password {
    /// Takes a core for up to a tenth of a second. The salt must be random.
    pub fn new(password: &str, salt: Secret) -> Self {
        let mut hash = Secret::default();
        derive(PBKDF2_HMAC_SHA256, ROUNDS, &salt.0, password.as_bytes(), &mut hash.0);
        Self { salt, hash }
    }

    /// Takes as long as [`new`](Self::new).
    pub fn fits(&self, password: &str) -> bool {
        Self::new(password, self.salt) == *self
    }
}
