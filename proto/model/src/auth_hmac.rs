//! The settings of keepalived 2.4's `auth_hmac`, which signs VRRP adverts.

use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthHmac {
    pub keys: Vec<HmacKey>,
    /// The id of the key that signs.
    pub active_key: u8,
    pub mode: HmacMode,
    pub anti_replay: AntiReplay,
    /// Default: three advert intervals, and at least 5.
    pub time_window_s: Option<u32>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HmacKey {
    pub id: u8,
    /// `hex:DIGITS`, `file:PATH`, or the key itself.
    pub value: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HmacMode {
    #[default]
    Enforce,
    /// Unsigned adverts are accepted too.
    Permissive,
    /// Like `Permissive`, and adverts are sent unsigned.
    ReceiveOnly,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AntiReplay {
    /// An advert's time must be near the receiver's, and later than the sender's last.
    #[default]
    Time,
    /// It need only be later than the sender's last.
    Monotonic,
}

impl HmacMode {
    pub const NAMED: [(&str, Self); 3] = [
        ("enforce", Self::Enforce),
        ("permissive", Self::Permissive),
        ("receive-only", Self::ReceiveOnly),
    ];
}

impl AntiReplay {
    pub const NAMED: [(&str, Self); 2] = [("time", Self::Time), ("monotonic", Self::Monotonic)];
}

impl HmacKey {
    /// The file that holds the value on each director.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        self.value.strip_prefix("file:")
    }

    /// The key, padded with zeros as HMAC-SHA-256 does. `None` unless the value is 32 to 64 bytes.
    #[must_use]
    pub fn padded(&self) -> Option<[u8; 64]> {
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let byte =
            |pair: &[u8]| u8::try_from(digit(pair.first()?)? << 4 | digit(pair.get(1)?)?).ok();
        let bytes: Vec<u8> = match self.value.strip_prefix("hex:") {
            Some(digits) => digits.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?,
            None => self.value.clone().into(),
        };
        let mut padded = [0; 64];
        padded.get_mut(..bytes.len())?.copy_from_slice(&bytes);
        (bytes.len() >= 32 && self.file().is_none()).then_some(padded)
    }
}

/// The value stays out of logs.
impl fmt::Debug for HmacKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HmacKey({})", self.id)
    }
}
