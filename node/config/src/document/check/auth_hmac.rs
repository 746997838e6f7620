//! Validates `auth_hmac`.

use std::collections::BTreeSet;

use leasehold_model::Instance;

use super::Check;

impl Check {
    pub(super) fn auth_hmac(&mut self, instance: &Instance) {
        let Some(auth) = &instance.adverts.auth_hmac else { return };
        if instance.authentication.is_some() {
            self.warn("authentication has no effect beside auth_hmac", "remove authentication");
        }
        let mut ids = BTreeSet::new();
        for key in &auth.keys {
            if !ids.insert(key.id) {
                self.error(format!("key {} is given twice", key.id), "give each key its own id");
            }
            if key.padded().is_none() && !key.file().is_some_and(|path| path.starts_with('/')) {
                self.error(
                    format!("key {} is not valid", key.id),
                    "expected 32 to 64 bytes, as text or as hex:DIGITS, or file:/PATH",
                );
            }
        }
        if !ids.contains(&auth.active_key) {
            self.error(
                "active_key names none of the keys",
                "set it to the id of the key that signs",
            );
        }
    }
}
