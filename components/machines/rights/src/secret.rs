//! Passwords and tokens (J16, J17, M6).

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::alphabet::BCRYPT;
use base64::engine::GeneralPurpose;
use base64::engine::general_purpose::NO_PAD;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use ring::pbkdf2::{PBKDF2_HMAC_SHA256, derive};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// Part of the record's format: another number needs a field in [`Password`].
const ROUNDS: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not zero");
/// etcd's default.
const BCRYPT_COST: u32 = 10;
/// All logins share one thread, and each further step doubles their time.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=14;
/// bcrypt reads so many bytes, with a zero byte behind the password.
const BCRYPT_INPUT_BYTES: usize = 72;
const BCRYPT_SALT_BYTES: usize = 16;
const BCRYPT_HASH_BYTES: usize = 23;
const BCRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(&BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
/// The start of the text of a hash that is no bcrypt.
const PBKDF2_TEXT: &str = "$raftyard-pbkdf2$";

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
    /// bcrypt uses only the first bytes of these two.
    salt: Secret,
    hash: Secret,
    /// `None` for PBKDF2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    bcrypt_cost: Option<u32>,
}

impl Password {
    /// A hash by PBKDF2, which all releases know. Takes a core for up to a tenth of a second. The salt must be random.
    pub fn new(password: &str, salt: Secret) -> Self {
        let mut hash = Secret::default();
        derive(PBKDF2_HMAC_SHA256, ROUNDS, &salt.0, password.as_bytes(), &mut hash.0);
        Self { salt, hash, bcrypt_cost: None }
    }

    /// The same for a cluster of this level: by bcrypt, if the stores know it and it reads the whole password.
    pub fn at_level(level: u32, password: &str, salt: Secret) -> Self {
        let is_read_whole = password.len() < BCRYPT_INPUT_BYTES && !password.contains('\0');
        if level >= types::level::ETCD_FILES && is_read_whole {
            Self::bcrypt(password, salt, BCRYPT_COST)
        } else {
            Self::new(password, salt)
        }
    }

    /// No password fits it, and a guess takes as long as with a new hash at this level.
    pub fn decoy(level: u32) -> Self {
        Self { bcrypt_cost: (level >= types::level::ETCD_FILES).then_some(BCRYPT_COST), ..Self::default() }
    }

    fn bcrypt(password: &str, salt: Secret, cost: u32) -> Self {
        let input = Vec::from_iter(password.bytes().chain([0]).take(BCRYPT_INPUT_BYTES));
        let salt = *salt.0.first_chunk::<BCRYPT_SALT_BYTES>().expect("a secret is longer");
        let hash = bcrypt::bcrypt(cost, salt, &input);
        Self { salt: padded(&salt), hash: padded(&hash[..BCRYPT_HASH_BYTES]), bcrypt_cost: Some(cost) }
    }

    /// Takes as long as the making of the hash.
    pub fn fits(&self, password: &str) -> bool {
        match self.bcrypt_cost {
            None => Self::new(password, self.salt) == *self,
            Some(cost) => BCRYPT_COSTS.contains(&cost) && Self::bcrypt(password, self.salt, cost) == *self,
        }
    }

    /// Whether etcd can check this hash.
    pub fn is_bcrypt(&self) -> bool {
        self.bcrypt_cost.is_some()
    }

    /// Only the kind of the hash.
    pub(crate) fn without_secrets(self) -> Self {
        Self { bcrypt_cost: self.bcrypt_cost, ..Self::default() }
    }

    /// The hash as etcd stores it, or in a form of our own that no password fits there.
    pub fn to_text(&self) -> String {
        let Some(cost) = self.bcrypt_cost else {
            return format!("{PBKDF2_TEXT}{}${}", String::from(self.salt), String::from(self.hash));
        };
        let salt = BCRYPT_BASE64.encode(&self.salt.0[..BCRYPT_SALT_BYTES]);
        format!("$2a${cost:02}${salt}{}", BCRYPT_BASE64.encode(&self.hash.0[..BCRYPT_HASH_BYTES]))
    }

    /// Reads both forms of [`to_text`](Self::to_text).
    ///
    /// # Errors
    /// What is wrong with the hash, in words that show nothing of it.
    pub fn from_text(text: &[u8]) -> Result<Self, String> {
        let password = str::from_utf8(text).ok().and_then(Self::parse).ok_or("is no hash of bcrypt")?;
        match password.bcrypt_cost.filter(|cost| !BCRYPT_COSTS.contains(cost)) {
            Some(cost) => {
                Err(format!("has the bcrypt cost {cost}, and not {} to {}", BCRYPT_COSTS.start(), BCRYPT_COSTS.end()))
            }
            None => Ok(password),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        if let Some(own) = text.strip_prefix(PBKDF2_TEXT) {
            let (salt, hash) = own.split_once('$')?;
            let [salt, hash] = [salt, hash].map(|part| Secret::try_from(part.to_owned()).ok());
            return Some(Self { salt: salt?, hash: hash?, bcrypt_cost: None });
        }
        let rest = ["$2a$", "$2b$", "$2y$"].iter().find_map(|version| text.strip_prefix(version))?;
        let (cost, rest) = rest.split_once('$')?;
        let (salt, hash) = rest.split_at_checked((4 * BCRYPT_SALT_BYTES).div_ceil(3))?;
        let part = |text: &str, bytes: usize| {
            BCRYPT_BASE64.decode(text).ok().filter(|part| part.len() == bytes).map(|part| padded(&part))
        };
        let (salt, hash) = (part(salt, BCRYPT_SALT_BYTES)?, part(hash, BCRYPT_HASH_BYTES)?);
        Some(Self { salt, hash, bcrypt_cost: Some(cost.parse().ok()?) })
    }
}

fn padded(bytes: &[u8]) -> Secret {
    let mut secret = Secret::default();
    secret.0[..bytes.len()].copy_from_slice(bytes);
    secret
}
