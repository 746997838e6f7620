//! The cluster file: a `[cluster]` section that lists the members, and optionally a first
//! configuration in the same file.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv6Addr;

use leasehold_model::Role;
use serde::{Deserialize, Serialize};

use crate::{Diagnostic, Place};

const DEFAULT_PORT: u16 = 7400;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSection {
    /// Each director's address.
    pub directors: BTreeMap<String, String>,
    #[serde(default)]
    pub witnesses: BTreeMap<String, String>,
    /// A relative path starts at the directory of the cluster file.
    pub secret_file: Option<String>,
    /// The first timing profile.
    pub profile: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    pub name: String,
    /// host:port.
    pub address: String,
    pub role: Role,
}

impl ClusterSection {
    /// The directors by name, and then the witnesses.
    #[must_use]
    pub fn members(&self) -> Vec<ListedMember> {
        let lists = [(&self.directors, Role::Director), (&self.witnesses, Role::Witness)];
        let all =
            lists.into_iter().flat_map(|(list, role)| list.iter().map(move |entry| (entry, role)));
        all.map(|((name, host), role)| ListedMember {
            name: name.clone(),
            address: with_port(host),
            role,
        })
        .collect()
    }
}

fn with_port(host: &str) -> String {
    if host.parse::<Ipv6Addr>().is_ok() {
        format!("[{host}]:{DEFAULT_PORT}")
    } else if host.ends_with(']') || !host.contains(':') {
        format!("{host}:{DEFAULT_PORT}")
    } else {
        host.to_owned()
    }
}

/// Splits a file into its `[cluster]` section and the configuration. Each part has empty lines in
/// place of the other, so that line numbers stay right.
#[must_use]
pub fn split(text: &str) -> (String, String) {
    let (mut section, mut document, mut is_in_section) = (String::new(), String::new(), false);
    let mut has_seen_header = false;
    for line in text.split_inclusive('\n') {
        let header = line.trim_start().strip_prefix('[');
        has_seen_header |= header.is_some();
        // Before the first header, each line has its whole key, as in `cluster.profile = ...`.
        if let Some(key) = header.or((!has_seen_header).then_some(line)) {
            is_in_section = key.split([']', '.', '=']).next().map(str::trim) == Some("cluster");
        }
        let (own, other) = match is_in_section {
            true => (&mut section, &mut document),
            false => (&mut document, &mut section),
        };
        own.push_str(line);
        other.extend(line.ends_with('\n').then_some('\n'));
    }
    (section, document)
}

/// Parses the first part of [`split`].
///
/// # Errors
/// If the section is missing or invalid.
pub fn parse(file: &str, section: &str) -> Result<ClusterSection, Diagnostic> {
    #[derive(Deserialize)]
    struct File {
        cluster: Option<ClusterSection>,
    }
    let error_at = |offset: usize, message: String| {
        let before = section.get(..offset).unwrap_or_default();
        let number = |count: usize| (count + 1).try_into().unwrap_or_default();
        let column = number(before.chars().rev().take_while(|c| *c != '\n').count());
        let line = number(before.matches('\n').count());
        Diagnostic::error(Some(Place { file: file.to_owned(), line, column }), message)
    };
    let parsed: File = toml::from_str(section).map_err(|error| {
        error_at(error.span().map_or(0, |span| span.start), error.message().to_owned())
    })?;
    let start = section.find('[').unwrap_or_default();
    let Some(cluster) = parsed.cluster.filter(|cluster| !cluster.directors.is_empty()) else {
        let why = "no director is listed; add a line NAME = \"ADDRESS\" under [cluster.directors]";
        return Err(error_at(start, why.to_owned()));
    };
    let mut seen = BTreeSet::new();
    let mut words = cluster.members().into_iter().flat_map(|member| [member.name, member.address]);
    match words.find(|word| !seen.insert(word.clone())) {
        Some(word) => Err(error_at(start, format!("{word} is listed twice; remove one entry"))),
        None => Ok(cluster),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, String> {
        let section = parse("c.toml", &split(text).0).map_err(|error| error.to_string())?;
        Ok(section.members().into_iter().map(|member| member.address).collect())
    }

    #[test]
    fn the_port_is_optional_and_witnesses_come_last() {
        let text = "[cluster.witnesses]\r\na = 'w:7401'\r\n[instance.x]\n[ cluster.directors ]\n\
                    b = '192.0.2.1'\nc = '2001:db8::1'\nd = '[2001:db8::2]'";
        let all = ["192.0.2.1:7400", "[2001:db8::1]:7400", "[2001:db8::2]:7400", "w:7401"];
        assert_eq!(read(text), Ok(all.map(str::to_owned).to_vec()));
        assert_eq!(split(text).1, "\n\n[instance.x]\n\n\n\n");
    }

    #[test]
    fn dotted_keys_need_no_header() {
        let text = "cluster.directors.a = 'h'\nglobal.x = 1\n[script]\ncluster.weight = 1";
        assert_eq!(read(text), Ok(vec!["h:7400".to_owned()]));
        assert_eq!(split(text).1, "\nglobal.x = 1\n[script]\ncluster.weight = 1");
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        let cases = [
            ("[global]\n[cluster]\nsecret = 'x'\n", "c.toml:3:1", "unknown field `secret`"),
            ("[global]\n", "c.toml:1:1", "no director is listed"),
            (
                "\n[cluster.directors]\na = 'h'\nb = 'h:7400'",
                "c.toml:2:1",
                "h:7400 is listed twice",
            ),
        ];
        for (text, place, words) in cases {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(place) && error.contains(words), "{error}");
        }
    }
}
