//! Removes secrets from what goes into a bug report.
//!
//! In a document, free text is hidden unless its key is known to be public, so a new or mistyped
//! setting is safe. In messages, the values hidden so far are removed, and so is all that scripts
//! printed, because a script can print secrets that no document has.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::LazyLock;

use leasehold_model::SecretUrl;
use regex::{Captures, Regex};
use toml::Value;

use crate::document::codec::Shape;
use crate::document::shape;

/// What replaces a secret.
pub const HIDDEN: &str = "(hidden)";

/// The settings whose free text names an interface, a user, a file, a host or another item.
const PUBLIC: &str = "interface interface_at interface_names dev iif oif bind_if label instance \
    members name cluster_name router_id user group script_user script_group file track_file \
    notify_fifo vrrp_notify_fifo lvs_notify_fifo trust client_certificate persistence_engine helo_name \
    smtp_helo_name sni elastic_ip route_tables";

const PUBLIC_IN_CLUSTER: [&str; 5] = ["directors", "witnesses", "profile", "timing", "quorum"];

/// A shorter value is removed from messages only where it is a whole word.
const SUBSTRING_MIN: usize = 6;

/// What comes before a script's output, a quoted setting or a credential. The rest is hidden.
static BEFORE_SECRET: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r#"(?i) as user \S+: |\w = ["'\[{]|\d \| |error: "|not closed in |-----BEGIN |bearer |"#,
        r"(auth_pass|script_environment|password|authorization|cookie)[=:] ?|(token|secret|key)=",
    ))
});
static URL: LazyLock<Regex> = LazyLock::new(|| pattern(r"(\w+://|/[^\s?]*\?)\S*[^\s:;,]"));
/// A join token, or a generated secret.
static CREDENTIAL: LazyLock<Regex> = LazyLock::new(|| pattern(r"lh1\.[0-9a-f.]+|[0-9a-f]{64,}"));
static WORD: LazyLock<Regex> = LazyLock::new(|| pattern("[A-Za-z0-9_][A-Za-z0-9_-]*"));

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is a constant")
}

/// Whether a configuration or cluster file has anything that a bug report would hide. So has a text
/// that is not TOML.
#[must_use]
pub fn may_have_secrets(document: &str) -> bool {
    Redactor::default().document(document).ok().is_none_or(|redacted| redacted.contains(HIDDEN))
}

/// The same for one setting, by the keys that lead to it and its value without quotes.
#[must_use]
pub fn may_be_secret(keys: &[&str], value: &str) -> bool {
    let found = keys.iter().try_fold(shape(), |shape, key| {
        let table = item_of(shape);
        if let Shape::Named(item) = table { Some(&**item) } else { table.find(key) }
    });
    let found = found.map(item_of);
    let key = keys.last().copied().unwrap_or_default();
    !matches!(found, Some(Shape::Boolean | Shape::Integer(_)))
        && Redactor::default().text(key, found, value) != value
}

fn item_of(shape: &Shape) -> &Shape {
    if let Shape::List(item) = shape { item_of(item) } else { shape }
}

/// Give it all documents first, and then the messages.
#[derive(Default)]
pub struct Redactor {
    values: BTreeSet<String>,
    words: BTreeSet<String>,
}

impl Redactor {
    /// A configuration or cluster file without secrets and comments. It need not be valid.
    ///
    /// # Errors
    /// If the text is not TOML. The message quotes none of it.
    pub fn document(&mut self, text: &str) -> Result<String, String> {
        let mut table: toml::Table = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            format!("line {} is not TOML", before.matches('\n').count() + 1)
        })?;
        self.table(&mut table);
        Ok(table.to_string())
    }

    /// The same for a document that is parsed already.
    pub fn table(&mut self, table: &mut toml::Table) {
        for (key, value) in table {
            match value.as_table_mut() {
                Some(section) if key == "cluster" => section
                    .iter_mut()
                    .filter(|(key, value)| !is_public_in_cluster(key, value))
                    .for_each(|(key, value)| self.setting(key, None, value)),
                Some(_) | None => self.setting(key, shape().find(key), value),
            }
        }
    }

    /// Removes `secret` from later messages.
    pub fn add_secret(&mut self, secret: &str) {
        match secret.len() {
            0..3 => {}
            3..SUBSTRING_MIN => self.words.extend([secret.to_owned()]),
            _ => self.values.extend([secret.to_owned()]),
        }
        self.add_words(secret);
    }

    /// The first line of a message, without secrets. Further lines may quote a file.
    #[must_use]
    pub fn message(&self, text: &str) -> String {
        let line = text.lines().next().unwrap_or_default();
        let line = match BEFORE_SECRET.find(line) {
            Some(found) => format!("{}{HIDDEN}", &line[..found.end()]),
            None => line.to_owned(),
        };
        let line = URL.replace_all(&line, |url: &Captures<'_>| public_part(&url[0]));
        let mut line = CREDENTIAL.replace_all(&line, HIDDEN).into_owned();
        // In this order, a value goes before the values that it begins with.
        for value in self.values.iter().rev() {
            line = line.replace(value, HIDDEN);
        }
        let hide = |word: &Captures<'_>| {
            if self.words.contains(&word[0]) { HIDDEN.to_owned() } else { word[0].to_owned() }
        };
        WORD.replace_all(&line, hide).into_owned()
    }

    /// `shape` is `None` if the key is unknown.
    fn setting(&mut self, key: &str, shape: Option<&Shape>, value: &mut Value) {
        match (shape, value) {
            (Some(Shape::List(item)), value) => self.setting(key, Some(item), value),
            (_, Value::Array(items)) => {
                items.iter_mut().for_each(|item| self.setting(key, shape, item));
            }
            (Some(Shape::Named(item)), Value::Table(items)) => {
                items.iter_mut().for_each(|(_, value)| self.setting(key, Some(item), value));
            }
            (_, Value::Table(table)) => {
                for (key, value) in table {
                    self.setting(key, shape.and_then(|shape| shape.find(key)), value);
                }
            }
            (_, Value::String(text)) => *text = self.text(key, shape, text),
            // A password without its quotes is a number.
            (None | Some(Shape::Text(_)), value) => *value = self.hide(&value.to_string()).into(),
            (Some(_), _) => {}
        }
    }

    fn text(&mut self, key: &str, shape: Option<&Shape>, text: &str) -> String {
        let Some(shape) = shape else { return self.hide(text) };
        let is_command = ["command", "script", "script_at", "process"].contains(&key)
            || shape.find("command").is_some();
        let is_public = has_fixed_syntax(shape) || PUBLIC.split(' ').any(|public| public == key);
        match key {
            "script_environment" => match text.split_once('=') {
                Some((name, value)) => format!("{name}={}", self.hide(value)),
                None if text.chars().all(|c| c.is_alphanumeric() || c == '_') => text.to_owned(),
                None => self.hide(text),
            },
            "webhook" | "slack" | "ntfy" | "alertmanager" => {
                // Some services put the token into the host's name.
                let origin = public_part(text);
                let host = origin.split(['/', ':']).nth(3).unwrap_or_default();
                if host.contains('.') && host.contains(char::is_alphabetic) {
                    self.add_secret(host);
                }
                self.hide(text)
            }
            "token_file" | "smtp_password_file" if text.starts_with('/') => text.to_owned(),
            "url" | "url_at" | "api_url" | "metadata_url" | "path" | "client_check" => {
                self.shorten(text, &public_part(text))
            }
            _ if is_command => {
                let program = text.split_whitespace().next().filter(|word| !word.contains('='));
                self.shorten(text, program.unwrap_or_default())
            }
            _ if is_public && !text.contains('@') => text.to_owned(),
            _ => self.hide(text),
        }
    }

    fn hide(&mut self, secret: &str) -> String {
        self.add_secret(secret);
        HIDDEN.to_owned()
    }

    /// Keeps only the `public` part of `text`.
    fn shorten(&mut self, text: &str, public: &str) -> String {
        if text == public {
            return text.to_owned();
        }
        self.add_words(text.strip_prefix(public).unwrap_or(text));
        format!("{public} {HIDDEN}")
    }

    /// Notes the words of `text` that look like credentials. To hide every word, such as `haproxy`
    /// or `eth0`, would make the messages useless.
    fn add_words(&mut self, text: &str) {
        let is_plain = |word: &str| word.len() < 12 && word.chars().all(|c| c.is_ascii_lowercase());
        let words = WORD.find_iter(text).map(|word| word.as_str());
        let unusual = words.filter(|word| word.len() > SUBSTRING_MIN && !is_plain(word));
        self.words.extend(unusual.map(str::to_owned));
    }
}

/// A `secret_file` that is no absolute path may be the secret itself.
fn is_public_in_cluster(key: &str, value: &Value) -> bool {
    PUBLIC_IN_CLUSTER.contains(&key)
        || (key == "secret_file" && value.as_str().is_some_and(|path| path.starts_with('/')))
}

fn public_part(url: &str) -> String {
    SecretUrl::from(url).to_string()
}

/// Whether a string of this shape is an address, a keyword or the like.
fn has_fixed_syntax(shape: &Shape) -> bool {
    match shape {
        Shape::Text(what) => !["text", "hexadecimal"].contains(what),
        Shape::Choice(_) | Shape::Word => true,
        Shape::Either(short, long) => has_fixed_syntax(short) || has_fixed_syntax(long),
        Shape::Boolean
        | Shape::Integer(_)
        | Shape::List(_)
        | Shape::Named(_)
        | Shape::Table(_)
        | Shape::Variants { .. } => false,
    }
}
