//! Reads the keys of `auth_hmac` that are kept in files.

use std::fs::{self, File};
use std::io::{self, Read};

use leasehold_model::{AuthHmac, HmacKey};

/// More than the longest key takes.
const MAX_FILE_BYTES: u64 = 256;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HmacKeys {
    configured: AuthHmac,
    /// The settings with the values of all keys, or why a file can't be used.
    pub(crate) loaded: Result<AuthHmac, String>,
}

impl HmacKeys {
    /// Reads the files again only if the settings differ from `known`, or after a failure.
    pub(crate) fn load(configured: &AuthHmac, known: Option<&Self>) -> Self {
        if let Some(known) =
            known.filter(|known| known.configured == *configured && known.loaded.is_ok())
        {
            return known.clone();
        }
        let with_value = |key: &HmacKey| match key.file() {
            Some(path) => read(key.id, path).map_err(|error| {
                format!("cannot read key {} of auth_hmac from {path}: {error}", key.id)
            }),
            None => Ok(key.clone()),
        };
        let keys: Result<_, _> = configured.keys.iter().map(with_value).collect();
        Self {
            configured: configured.clone(),
            loaded: keys.map(|keys| AuthHmac { keys, ..configured.clone() }),
        }
    }
}

fn read(id: u8, path: &str) -> io::Result<HmacKey> {
    // Opening a pipe would block.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let text = io::read_to_string(File::open(path)?.take(MAX_FILE_BYTES))?;
    let key = HmacKey { id, value: text.trim_end_matches(['\r', '\n']).to_owned() };
    key.padded()
        .map(|_| key)
        .ok_or_else(|| io::Error::other("expected 32 to 64 bytes, as text or as hex:DIGITS"))
}
