//! `[cluster.arbiter]`: the store that awards a pair's spare vote. No error quotes a value, since a
//! command or a mistaken URL can have a password.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::words::{self, WordsError};

const KEYS: [&str; 5] = ["command", "s3", "credentials_file", "region", "ca_file"];

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum ArbiterSetting {
    Command(String),
    S3(S3Setting),
}

/// A relative path starts at the directory of the cluster file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Setting {
    /// The bucket, and an optional prefix.
    pub url: String,
    pub credentials_file: String,
    pub region: Option<String>,
    pub ca_file: Option<String>,
}

impl ArbiterSetting {
    /// The keys of the table, with their values.
    #[must_use]
    pub fn keys(&self) -> BTreeMap<String, String> {
        let values = match self.clone() {
            Self::Command(command) => [Some(command), None, None, None, None],
            Self::S3(S3Setting { url, credentials_file, region, ca_file }) => {
                [None, Some(url), Some(credentials_file), region, ca_file]
            }
        };
        let pairs = KEYS.into_iter().zip(values);
        pairs.filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
    }
}

impl TryFrom<toml::Value> for ArbiterSetting {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let table = value
            .as_table()
            .ok_or("arbiter must be a table; write arbiter.command or arbiter.s3")?;
        for (key, value) in table {
            if !KEYS.contains(&key.as_str()) {
                return Err(format!("the arbiter has no key {key:?}; use {}", KEYS.join(", ")));
            }
            if value.as_str().is_none_or(str::is_empty) {
                return Err(format!("the arbiter's {key} must be a string that is not empty"));
            }
        }
        let setting = match KEYS.map(|key| Some(table.get(key)?.as_str()?.to_owned())) {
            [Some(command), None, None, None, None] => {
                check_command(&command).map(|()| Self::Command(command))
            }
            [Some(_), ..] => Err("an arbiter with a command takes no other key; remove either"),
            [None, Some(url), Some(credentials_file), region, ca_file] => check_url(&url)
                .map(|()| Self::S3(S3Setting { url, credentials_file, region, ca_file })),
            [None, Some(_), None, ..] => {
                Err("the arbiter has no credentials; add credentials_file")
            }
            [None, None, ..] => Err("the arbiter names no store; add command or s3"),
        };
        setting.map_err(str::to_owned)
    }
}

fn check_command(command: &str) -> Result<(), &'static str> {
    let words = words::split(command).map_err(|error| match error {
        WordsError::OpenQuote(_) => "the arbiter's command has an open quote; close it",
        WordsError::Empty => "the arbiter's command is empty; name a program",
        WordsError::Nul => "the arbiter's command has a NUL byte; remove it",
    })?;
    let program = &words[0];
    if program.contains('=') || words::shell_operator(&words).is_some() {
        return Err("the arbiter's command runs without a shell; put shell syntax into a script");
    }
    if program.contains('/') && !program.starts_with('/') {
        return Err("the arbiter's program has a relative path; use an absolute path");
    }
    Ok(())
}

fn check_url(url: &str) -> Result<(), &'static str> {
    if url.contains(['@', '?']) {
        return Err("the arbiter's URL has a user or a query; put the key into credentials_file");
    }
    let rest = url.strip_prefix("https://").or(url.strip_prefix("http://")).unwrap_or_default();
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let has_only = |text: &str, signs: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || signs.contains(c))
    };
    let port = host.rsplit(']').next().and_then(|end| end.split_once(':'));
    let has_bad_port = port.is_some_and(|(_, port)| port.parse::<u16>().is_err());
    if host.is_empty() || !has_only(host, ".-_:[]") || has_bad_port {
        return Err("the arbiter's s3 is not an HTTP URL; write https://HOST/BUCKET/PREFIX");
    }
    // Stores disagree on how other characters are signed.
    if !has_only(path, "/.-_") {
        return Err("the arbiter's bucket and prefix may have only letters, digits and / . - _");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::cluster_file::{parse, rewrite, split};

    const MEMBERS: &str = "[cluster]\ndirectors.a = 'h'\n";

    #[test]
    fn every_spelling_survives_an_export_and_a_rewrite() {
        for arbiter in [
            "arbiter.command = 'ssh \"the nas\"'",
            "arbiter = { s3 = 'http://[2001:db8::1]:8333/b', credentials_file = 'c' }",
            "[global]\n[cluster.arbiter]\ns3 = 'https://b.h'\ncredentials_file = 'c'\nregion = 'r'",
        ] {
            let read = |text: &str| parse("c.toml", &split(text).0).unwrap();
            let section = read(&format!("{MEMBERS}{arbiter}"));
            assert!(section.arbiter.is_some());
            assert_eq!(read(&section.to_toml()), section);
            for rest in ["[script.a]\nscript = '/bin/true'", "[broken"] {
                let text = format!("{MEMBERS}{arbiter}\n{rest}");
                let rewritten = rewrite(&text, "", &[("timing", "wan".to_owned())]).unwrap();
                assert_eq!(read(&rewritten).arbiter, section.arbiter);
            }
        }
    }

    #[test]
    fn a_mistake_is_one_line_without_the_value() {
        for (value, words) in [
            ("'ssh SECRET'", "must be a table"),
            ("{}", "names no store"),
            ("{ password = 'SECRET' }", "no key \"password\""),
            ("{ command = ['SECRET'] }", "must be a string"),
            ("{ command = 'x \"SECRET' }", "open quote"),
            ("{ command = 'KEY=SECRET x' }", "without a shell"),
            ("{ command = 'x SECRET | y' }", "without a shell"),
            ("{ command = './x' }", "relative path"),
            ("{ command = 'x', s3 = 'http://h' }", "no other key"),
            ("{ s3 = 'http://h/b' }", "add credentials_file"),
            ("{ s3 = 'http://a:SECRET@h', credentials_file = 'c' }", "has a user"),
            ("{ s3 = 'http://h:SECRET', credentials_file = 'c' }", "not an HTTP URL"),
            ("{ s3 = 's3://b', credentials_file = 'c' }", "not an HTTP URL"),
            ("{ s3 = 'http://h/a b', credentials_file = 'c' }", "only letters"),
        ] {
            let error =
                parse("c.toml", &format!("{MEMBERS}arbiter = {value}")).unwrap_err().to_string();
            assert!(error.starts_with("c.toml:3:") && error.contains(words), "{error}");
            assert!(!error.contains("SECRET") && !error.contains('\n'), "{error}");
        }
    }
}
