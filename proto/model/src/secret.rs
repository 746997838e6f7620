//! URLs that may contain a password or a token.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A URL, or the path of a request. Formatting leaves out the parts that may be secret, so it is safe
/// in logs, events and the status page. Of a URL that leaves scheme, host and port. Of a path it
/// leaves all but the query.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretUrl(String);

impl SecretUrl {
    /// The whole text, for a request or an export.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// The file that holds the URL, if the setting is `file:PATH`.
    #[must_use]
    pub fn file(&self) -> Option<&str> {
        self.0.strip_prefix("file:")
    }
}

impl From<&str> for SecretUrl {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let public = self.0.split(['?', '#']).next().unwrap_or_default();
        if public.starts_with('/') {
            return f.write_str(public);
        }
        let (scheme, rest) = public.split_at(public.find("://").map_or(0, |at| at + 3));
        let authority = rest.split('/').next().unwrap_or_default();
        if self.0[scheme.len() + authority.len()..].contains('@') {
            // What looks like the host may be the start of a password that is not percent-encoded.
            return write!(f, "{scheme}...");
        }
        write!(f, "{scheme}{}", authority.rsplit('@').next().unwrap_or_default())
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_string().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_shows_no_password_and_no_token() {
        for (whole, shown) in [
            ("http://ops:p@ss@[fd00::1]:8080/hook/token", "http://[fd00::1]:8080"),
            ("http://ops:pa/ss@example.org", "http://..."),
            ("http://example.org?token", "http://example.org"),
            ("ops:pass@example.org/token", "example.org"),
            ("/health?next=http://token", "/health"),
        ] {
            let url = SecretUrl::from(whole);
            assert_eq!(format!("{url} {url:?}"), format!("{shown} {shown:?}"));
        }
    }
}
