//! Parses the arguments of a command into the name of an object and a list of assignments.

use super::alias::{self, Change};
use super::flags::{FlagAction, flags};
use super::put::{Assignment, Op};
use super::schema::{self, Kind, Table};
use super::section::Section;
use super::{Edit, Names, Noun, Usage, Verb};
use crate::document::spelling;

/// One argument of the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Argument {
    /// An option, by its long name.
    Flag { long: String, value: Option<String> },
    /// A name, or `KEY=VALUE`.
    Plain(String),
}

pub(super) fn table(noun: Noun) -> &'static Table {
    match noun {
        Noun::VirtualServer => &schema::SERVER,
        Noun::RealServer => &schema::REAL,
        Noun::Instance => &schema::INSTANCE,
        Noun::Script => &schema::SCRIPT,
        Noun::Endpoint => &schema::ENDPOINT,
        Noun::Global => &schema::GLOBAL,
    }
}

/// # Errors
/// If the arguments are not a valid command, whatever the configuration.
pub(super) fn edit(noun: Noun, verb: Verb, words: &[Argument]) -> Result<Edit, Usage> {
    let mut parser = Parser::new(noun, verb);
    for word in words {
        parser.take(word)?;
    }
    parser.finish()
}

/// A name, and the index of the argument that it came from.
type Name = (String, usize);

struct Parser {
    noun: Noun,
    verb: Verb,
    /// The arguments as typed, for messages.
    words: Vec<String>,
    assignments: Vec<Assignment>,
    /// Positional names.
    plain: Vec<Name>,
    server: Option<Name>,
    inet6: Option<usize>,
    real: Option<Name>,
}

impl Parser {
    fn new(noun: Noun, verb: Verb) -> Self {
        Self {
            noun,
            verb,
            words: Vec::new(),
            assignments: Vec::new(),
            plain: Vec::new(),
            server: None,
            inet6: None,
            real: None,
        }
    }

    fn take(&mut self, word: &Argument) -> Result<(), Usage> {
        let number = self.words.len();
        match word {
            Argument::Plain(text) => {
                self.words.push(text.clone());
                match split_assignment(text) {
                    Some((key, op, value)) => self.assign(number, key, op, value),
                    None => {
                        self.plain.push((text.clone(), number));
                        Ok(())
                    }
                }
            }
            Argument::Flag { long, value } => {
                let mut all = flags(self.noun, self.verb);
                let flag = all
                    .find(|flag| flag.long == long)
                    .ok_or_else(|| Usage(format!("--{long} is not an option of this command")))?;
                let name = match flag.short {
                    Some(short) => format!("-{short}"),
                    None => format!("--{long}"),
                };
                let given = value.as_deref().filter(|value| Some(*value) != flag.default);
                self.words.push(given.map_or(name.clone(), |value| format!("{name} {value}")));
                self.flag(number, flag.action, value.as_deref().unwrap_or_default())
            }
        }
    }

    fn flag(&mut self, number: usize, means: FlagAction, value: &str) -> Result<(), Usage> {
        match means {
            FlagAction::Service(protocol) => {
                let name = with_port(value);
                let name = match protocol {
                    "tcp" => name,
                    other => format!("{name}/{other}"),
                };
                self.name_server(name, number)
            }
            FlagAction::Fwmark => self.name_server(format!("fwmark {value}"), number),
            FlagAction::Inet6 => {
                self.inet6 = Some(number);
                Ok(())
            }
            FlagAction::RealServer => {
                self.real = Some((value.to_owned(), number));
                Ok(())
            }
            FlagAction::Key(key) => self.set(number, key, value),
            FlagAction::Fixed(key, value) => self.set(number, key, value),
        }
    }

    fn name_server(&mut self, name: String, number: usize) -> Result<(), Usage> {
        if let Some((_, first)) = &self.server {
            let first = &self.words[*first];
            let second = &self.words[number];
            return Err(Usage(format!(
                "{first} and {second} both name a virtual server; give only one"
            )));
        }
        self.server = Some((name, number));
        Ok(())
    }

    fn set(&mut self, number: usize, key: &str, value: &str) -> Result<(), Usage> {
        if value.is_empty() {
            let word = self.words[number].trim_end();
            return Err(Usage(format!(
                "{word} has an empty value; use {key}= to unset the setting"
            )));
        }
        self.assign(number, key, Op::Set, value)
    }

    fn assign(&mut self, number: usize, key: &str, op: Op, value: &str) -> Result<(), Usage> {
        let wrong = |why: &str| Usage(format!("{}: {why}", self.words[number]));
        if self.verb == Verb::Rm {
            return Err(wrong("rm does not take settings"));
        }
        let own = table(self.noun);
        let first = key.split('.').next().unwrap_or_default();
        let known = own.key(first).is_some();
        let alias = alias::aliases(own).into_iter().find(|alias| alias.keyword == key);
        let (key, change) = match &alias {
            Some(alias) if !known => (alias.path.as_str(), alias.change),
            Some(_) | None => (key, Change::Same),
        };
        if op != Op::Set && change == Change::Not {
            return Err(wrong("expected KEY=true or KEY=false"));
        }
        let value = match op {
            Op::Unset => String::new(),
            Op::Set | Op::Add | Op::Remove => change.of(value).map_err(wrong)?,
        };
        let path = split(key).ok_or_else(|| wrong("a quote in the key is not closed"))?;
        if self.noun == Noun::Instance && key == "priority" && value.contains('=') {
            return self.priorities(number, op, &value);
        }
        check(self.noun, own, &path).map_err(|why| wrong(&why))?;
        self.push(Assignment { path, op, value, argument_index: number })
    }

    /// Parses per-director priorities such as `ds1=150,ds2=100`.
    fn priorities(&mut self, number: usize, op: Op, value: &str) -> Result<(), Usage> {
        for pair in value.split(',') {
            let wrong = || {
                let word = &self.words[number];
                Usage(format!(
                    "{word}: {pair:?} is not DIRECTOR=PRIORITY; write for example ds1=150,ds2=100"
                ))
            };
            let (director, value) = pair.trim().split_once('=').ok_or_else(wrong)?;
            if op != Op::Set || director.is_empty() || value.is_empty() {
                return Err(wrong());
            }
            let path = ["director", director, "priority"].map(str::to_owned).to_vec();
            self.push(Assignment { path, op, value: value.to_owned(), argument_index: number })?;
        }
        Ok(())
    }

    fn push(&mut self, assignment: Assignment) -> Result<(), Usage> {
        let whole = |op| matches!(op, Op::Set | Op::Unset);
        let is_same = |earlier: &&Assignment| {
            earlier.path == assignment.path
                && whole(earlier.op)
                && (whole(assignment.op) || earlier.op == assignment.op)
        };
        if let Some(first) = self.assignments.iter().find(is_same) {
            let first = &self.words[first.argument_index];
            let second = &self.words[assignment.argument_index];
            let again = self.noun == Noun::Instance && first.starts_with("--vip ");
            if !again || !second.starts_with("--vip ") {
                return Err(Usage(format!(
                    "{first} and {second} change the same setting; give only one"
                )));
            }
            self.assignments.push(Assignment { op: Op::Add, ..assignment });
            return Ok(());
        }
        self.assignments.push(assignment);
        Ok(())
    }

    fn finish(mut self) -> Result<Edit, Usage> {
        if let Some(number) = self.inet6 {
            match &mut self.server {
                Some((name, _)) if name.starts_with("fwmark ") => name.push_str(" inet6"),
                Some(_) | None => {
                    let word = &self.words[number];
                    return Err(Usage(format!("{word} requires a firewall mark; add -f MARK")));
                }
            }
        }
        let names = self.names()?;
        if self.verb == Verb::Set && self.assignments.is_empty() {
            return Err(Usage("nothing to set; give at least one KEY=VALUE".to_owned()));
        }
        // Order the assignments so that a table is created before it is modified: `check=...` and
        // `check.type=...` come before `check.retry=...`.
        let creating_keys = ["type", "path", "address", "connect", "tunnel", "command", "begins"];
        self.assignments.sort_by_key(|assignment| {
            let last = assignment.path.last().map(String::as_str).unwrap_or_default();
            (assignment.path.len(), !creating_keys.contains(&last))
        });
        Ok(Edit { verb: self.verb, names, assignments: self.assignments, arguments: self.words })
    }

    fn names(&mut self) -> Result<Names, Usage> {
        let mut plain = std::mem::take(&mut self.plain);
        match self.noun {
            Noun::Global => match plain.first() {
                Some((word, _)) => {
                    Err(Usage(format!("unexpected argument {word}; expected KEY=VALUE")))
                }
                None => Ok(Names::Global),
            },
            Noun::Instance => section_named(Section::Instance, &plain),
            Noun::Script => section_named(Section::Script, &plain),
            Noun::Endpoint => section_named(Section::Endpoint, &plain),
            Noun::VirtualServer => {
                let (server, argument_index) = self.server_named(plain)?;
                Ok(Names::Server { server, argument_index })
            }
            Noun::RealServer => {
                let missing = "give the virtual server, and then the real server: ADDRESS:PORT";
                let real = self.real.take().or_else(|| plain.pop());
                let (real, argument_index) = real.ok_or_else(|| Usage(missing.to_owned()))?;
                Ok(Names::Real { server: self.server_named(plain)?.0, real, argument_index })
            }
        }
    }

    fn server_named(&mut self, plain: Vec<Name>) -> Result<Name, Usage> {
        match (self.server.take(), plain.first()) {
            (Some(named), None) => Ok(named),
            (Some((_, first)), Some((second, _))) => {
                let first = &self.words[first];
                Err(Usage(format!(
                    "{first} and {second} both name a virtual server; give only one"
                )))
            }
            (None, Some((_, argument_index))) => {
                let argument_index = *argument_index;
                let all: Vec<&str> = plain.iter().map(|(name, _)| name.as_str()).collect();
                Ok((all.join(" "), argument_index))
            }
            (None, None) => Err(Usage(format!(
                "give the virtual server{}: ADDRESS:PORT[/udp|/sctp], fwmark N or group NAME",
                if self.noun == Noun::RealServer { " before the real server" } else { "" }
            ))),
        }
    }
}

fn section_named(section: Section, plain: &[Name]) -> Result<Names, Usage> {
    let key = section.key();
    match plain {
        [(name, index)] => {
            Ok(Names::Section { section, name: name.clone(), argument_index: *index })
        }
        [] => Err(Usage(format!("the name of the {key} is missing"))),
        [_, (second, _), ..] => Err(Usage(format!(
            "unexpected argument {second}; give one {key} name, and settings as KEY=VALUE"
        ))),
    }
}

/// Splits `KEY=VALUE`, `KEY=`, `KEY+=VALUE` or `KEY-=VALUE`.
fn split_assignment(text: &str) -> Option<(&str, Op, &str)> {
    let (key, value) = text.split_once('=')?;
    let begins = key.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    if !begins || key.contains(char::is_whitespace) {
        return None;
    }
    Some(match (key.strip_suffix('+'), key.strip_suffix('-')) {
        (Some(key), _) => (key, Op::Add, value),
        (None, Some(key)) => (key, Op::Remove, value),
        (None, None) if value.is_empty() => (key, Op::Unset, value),
        (None, None) => (key, Op::Set, value),
    })
}

/// As in ipvsadm, an address without a port means every port.
fn with_port(address: &str) -> String {
    let alone = address.parse::<std::net::IpAddr>();
    match alone {
        Ok(ip) => std::net::SocketAddr::new(ip, 0).to_string(),
        Err(_) => address.to_owned(),
    }
}

/// Splits a key at the dots outside quotes.
fn split(key: &str) -> Option<Vec<String>> {
    let mut path = vec![String::new()];
    let mut quoted = false;
    for c in key.chars() {
        match c {
            '"' => quoted = !quoted,
            '.' if !quoted => path.push(String::new()),
            other => path.last_mut()?.push(other),
        }
    }
    (!quoted).then_some(path)
}

/// Checks that `path` leads to a setting.
fn check(noun: Noun, table: &'static Table, path: &[String]) -> Result<(), String> {
    let (name, rest) = path.split_first().ok_or("the name of a setting is missing")?;
    let Some(key) = table.key(name) else {
        if let Some(why) = alias::other_command_hint(noun, name) {
            return Err(why.to_owned());
        }
        return Err(unknown(noun, table, name));
    };
    below(noun, name, &key.kind, rest)
}

fn below(noun: Noun, name: &str, kind: &'static Kind, rest: &[String]) -> Result<(), String> {
    let Some((next, after)) = rest.split_first() else { return Ok(()) };
    match kind {
        Kind::Table(table) => check(noun, table, rest),
        // `next` selects an item, by index or by identifying value: `check.tcp.retry`.
        Kind::Tables(table) if !after.is_empty() && table.key(next).is_none() => {
            check(noun, table, after)
        }
        Kind::Tables(table) => check(noun, table, rest),
        Kind::Map(inner) => below(noun, next, inner, after),
        Kind::Plain(_) | Kind::List(_) => Err(format!("{name} has no nested settings")),
    }
}

fn unknown(noun: Noun, table: &'static Table, name: &str) -> String {
    let mut known = table.names();
    if std::ptr::eq(table, self::table(noun)) {
        known.extend(alias::aliases(table).iter().map(|alias| alias.keyword));
    }
    match spelling::nearest(name, &known) {
        Some(near) => format!("{name} is not a setting of {}; did you mean {near}?", table.noun),
        None => {
            let all = table.names().join(", ");
            format!("{name} is not a setting of {}; valid settings: {all}", table.noun)
        }
    }
}
