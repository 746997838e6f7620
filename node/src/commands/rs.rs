//! `leasehold rs`: dispatches the subcommands, and sets overrides of real servers.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{bail, ensure};
use leasehold_daemon::api::grpc::refusal;
use leasehold_daemon::support::out;
use leasehold_model::RefusalCode;
use leasehold_proto::control::override_real_server_request::Word;
use leasehold_proto::control::{CountConnectionsRequest, Done, OverrideRealServerRequest};
use serde_json::json;

use super::edit;
use super::members;
use super::rs_wait::{Unfinished, wait_until_drained, wait_until_used};
use super::show;
use crate::args::{Rs, edit_args};
use crate::support::client::{Target, refusal_of};
use crate::support::daemon_version::require_current_members;
use crate::support::question::{ask_yes, can_ask};

const ASKING: &str = "asking the leader";

/// How long the holders may take to reset a server's connections. IPVS lists them first.
const RESET_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn rs(target: &Target, command: &Rs) -> anyhow::Result<()> {
    let (words, word, weight, options) = match command {
        Rs::Add(args) => return edit::edit(target, args),
        Rs::Set(args) => return edit::edit(target, args),
        Rs::Rm(args) => return edit::edit(target, args),
        Rs::List { name, json } => return show::real_servers(target, &name.join(" "), *json),
        Rs::Drain { named, .. } => (&named.words[..], Word::Drain, 0, named.options),
        Rs::Disable(named) => (&named.words[..], Word::Disable, 0, named.options),
        Rs::Enable { named, .. } => (&named.words[..], Word::Enable, 0, named.options),
        Rs::Weight { words, options } => {
            let (names, weight) = split_last_argument(words);
            (names, Word::Weight, weight_of(weight), *options)
        }
    };
    let request =
        OverrideRealServerRequest { word: word.into(), weight: weight.into(), ..naming(words) };
    let counted = CountConnectionsRequest {
        virtual_server: request.virtual_server.clone(),
        real_server: request.real_server.clone(),
        hosts: request.hosts.clone(),
        only_here: false,
        skip_count: word == Word::Enable,
    };
    if !request.hosts.is_empty() {
        require_current_members(target, "overrides of a whole server")?;
    } else if let Rs::Drain { reset: true, .. } = command {
        require_current_members(target, "--reset")?;
    }
    let Done { message, unchanged } = set_override(target, request.clone(), options.keep_serving)?;
    // JSON is one object, which must not claim a success before the wait has ended.
    let is_json = options.output.json;
    if !is_json {
        out::data(&message)?;
    }
    let mut json = json!({ "message": message, "changed": !unchanged });
    let outcome = if let Rs::Drain { wait: true, timeout, reset, .. } = *command {
        let reset_count = match wait_until_drained(target, &counted, timeout)? {
            Some(Unfinished { open, .. }) if reset => {
                end_by_resets(target, request, &counted)?;
                json["changed"] = json!(true);
                open
            }
            Some(Unfinished { why, .. }) => bail!(
                "the drain is not over after {}: {why}; the server stays drained, so run the \
                 command again to wait longer, or add --reset",
                humantime::format_duration(timeout)
            ),
            None => Some(0),
        };
        json["reset"] = json!(reset_count);
        Some(match reset_count {
            Some(0) => "it has no open TCP connection".to_owned(),
            Some(1) => "1 connection was still open, and was reset".to_owned(),
            Some(count) => format!("{count} connections were still open, and were reset"),
            None => "any connections that were still open were reset".to_owned(),
        })
    } else if let Rs::Enable { wait: true, timeout, .. } = *command {
        wait_until_used(target, &counted, timeout)?;
        Some("it gets clients".to_owned())
    } else {
        None
    };
    out::text(&if is_json { json.to_string() } else { outcome.unwrap_or_default() })
}

/// A request that names the real servers as `words` do. A group that is called like an address
/// needs the word `group`.
fn naming(words: &[String]) -> OverrideRealServerRequest {
    if words.len() == 1 || words.iter().all(|word| word.parse::<IpAddr>().is_ok()) {
        return OverrideRealServerRequest { hosts: words.to_vec(), ..Default::default() };
    }
    let (virtual_server, real_server) = split_last_argument(words);
    OverrideRealServerRequest {
        virtual_server: virtual_server.join(" "),
        real_server: real_server.to_owned(),
        ..Default::default()
    }
}

/// An override is no revision, and has no dry run. Its try is a call that makes it unless that is an
/// outage.
fn set_override(
    target: &Target,
    request: OverrideRealServerRequest,
    keep_serving: bool,
) -> anyhow::Result<Done> {
    if keep_serving || can_ask() {
        let tried = members::make_change(target, ASKING, async |mut client| {
            client.override_keeping_service(request.clone()).await
        });
        let outage = match tried {
            Err(error) if refusal_of(&error) == Some(RefusalCode::Outage) => error.to_string(),
            other => return other,
        };
        ensure!(!keep_serving, refusal(&[outage], "to force it, leave out --keep-serving"));
        ask_yes(&format!("{outage}\nApply it anyway?"))?;
    }
    members::make_change(target, ASKING, async |mut client| {
        client.override_real_server(request).await
    })
}

/// Resets the connections of a drain, and waits until they are gone.
fn end_by_resets(
    target: &Target,
    drain: OverrideRealServerRequest,
    counted: &CountConnectionsRequest,
) -> anyhow::Result<()> {
    let request = OverrideRealServerRequest { word: Word::Reset.into(), ..drain };
    members::make_change(target, ASKING, async |mut client| {
        client.override_real_server(request).await
    })?;
    match wait_until_drained(target, counted, RESET_WITHIN)? {
        Some(Unfinished { why, .. }) => bail!(
            "the drain is not over although resets were ordered: {why}; the server stays drained, \
             and reference/limits.md in the manual says what can't be reset"
        ),
        None => Ok(()),
    }
}

/// Splits off the last argument.
fn split_last_argument(words: &[String]) -> (&[String], &str) {
    words.split_last().map_or((&[], ""), |(last, before)| (before, last))
}

/// Parses a weight, or exits with a usage error.
fn weight_of(word: &str) -> u16 {
    word.parse().unwrap_or_else(|_| {
        let why = format!(
            "invalid weight {word}: the last argument must be a whole number from 0 to 65535"
        );
        edit_args::exit_with_usage_error(&["rs", "weight"], &why)
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;

    use super::*;
    use crate::args::{Arguments, Command, Named};

    fn parsed(line: &str) -> Result<Rs, ErrorKind> {
        let words = ["leasehold", "rs"].into_iter().chain(line.split(' '));
        let read = Arguments::try_parse_from(words).map_err(|error| error.kind())?;
        let Command::Rs { command } = read.command else { panic!("{read:?}") };
        Ok(command)
    }

    #[test]
    fn a_name_of_several_words_needs_no_quotes() {
        let Ok(Rs::Drain { named: Named { words, .. }, .. }) =
            parsed("drain fwmark 8 inet6 [fd00::9]:0")
        else {
            panic!("it is `rs drain`")
        };
        let (server, real) = split_last_argument(&words);
        assert_eq!((server.join(" "), real), ("fwmark 8 inet6".to_owned(), "[fd00::9]:0"));
        let Ok(Rs::Weight { words, .. }) = parsed("weight 192.168.1.100:80 10.0.0.9:80 5") else {
            panic!("it is `rs weight`")
        };
        let (names, weight) = split_last_argument(&words);
        assert_eq!(weight_of(weight), 5);
        let (server, real) = split_last_argument(names);
        assert_eq!((server.join(" "), real), ("192.168.1.100:80".to_owned(), "10.0.0.9:80"));
    }

    #[test]
    fn only_addresses_without_a_virtual_server_name_whole_hosts() {
        let hosts = |line: &str| naming(&Vec::from_iter(line.split(' ').map(str::to_owned))).hosts;
        for line in ["10.0.0.9", "10.0.0.9:80", "10.0.0.9 fd00::9"] {
            assert_eq!(hosts(line).join(" "), line);
        }
        // The last has an empty variable in place of the virtual server.
        for line in ["192.0.2.1:80 10.0.0.9", "192.0.2.1 80 10.0.0.9", "web 10.0.0.9", " 10.0.0.9"]
        {
            assert!(hosts(line).is_empty(), "{line}");
        }
    }

    #[test]
    fn too_few_arguments_are_a_usage_error() {
        for line in ["drain", "weight 5", "drain 10.0.0.9 --reset"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
