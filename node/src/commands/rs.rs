//! `leasehold rs`: dispatches the subcommands, and sets overrides of real servers.

use leasehold_proto::control::OverrideRealServerRequest;
use leasehold_proto::control::override_real_server_request::Word;

use super::edit;
use super::members;
use super::show;
use crate::args::Rs;
use crate::args::edit_args;
use crate::support::client::Target;

pub(crate) fn rs(target: &Target, command: &Rs) -> anyhow::Result<()> {
    let (words, word, weight, output) = match command {
        Rs::Add(args) => return edit::edit(target, args),
        Rs::Set(args) => return edit::edit(target, args),
        Rs::Rm(args) => return edit::edit(target, args),
        Rs::List { name, json } => return show::real_servers(target, &name.join(" "), *json),
        Rs::Drain(named) => (&named.words[..], Word::Drain, 0, named.output),
        Rs::Disable(named) => (&named.words[..], Word::Disable, 0, named.output),
        Rs::Enable(named) => (&named.words[..], Word::Enable, 0, named.output),
        Rs::Weight { words, output } => {
            let (names, weight) = split_last_argument(words);
            (names, Word::Weight, weight_of(weight), *output)
        }
    };
    let (virtual_server, real_server) = split_last_argument(words);
    let request = OverrideRealServerRequest {
        virtual_server: virtual_server.join(" "),
        real_server: real_server.to_owned(),
        word: word.into(),
        weight: weight.into(),
        author: String::new(),
    };
    members::request_change(target, "asking the leader", output, async |mut client| {
        client.override_real_server(request).await
    })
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
        let Ok(Rs::Drain(Named { words, .. })) = parsed("drain fwmark 8 inet6 [fd00::9]:0") else {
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
    fn too_few_arguments_are_a_usage_error() {
        for line in ["drain 192.168.1.100:80", "weight 192.168.1.100:80 10.0.0.9:80"] {
            assert!(parsed(line).is_err(), "{line}");
        }
    }
}
