//! A hash for names that must give the same number on every machine and in every version.

/// The 32-bit FNV-1a hash.
#[must_use]
pub fn fnv1a(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}
