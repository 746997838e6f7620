//! Rewrites BFD settings as scripts that query the routing daemon, before the rest of the file is
//! read.
//!
//! `bfd_instance` becomes a `vrrp_script`, `track_bfd` a `track_script` and `BFD_CHECK` a
//! `MISC_CHECK`. Weights and failures have the same effect as before. The new lines keep the source
//! positions of the old lines.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Lower;
use super::value::host;
use crate::keepalived::keywords::Block;
use crate::keepalived::report::Pos;
use crate::keepalived::syntax::{Statement, Word};

/// The `bfd_instance`s of a file by name. `None` means that it was ignored with a warning.
type Sessions = BTreeMap<String, Option<Session>>;

struct Session {
    at: Pos,
    neighbour: IpAddr,
    weight: Option<Statement>,
    for_vrrp: bool,
    for_checkers: bool,
    /// Whether the session is tracked with `reverse`, without it, or both. Each case needs its own
    /// script: see [`command`].
    tracked: BTreeSet<bool>,
}

/// The addresses of directors that a file mentions: its source addresses and unicast peers.
pub(in crate::keepalived) fn directors(file: &[Statement]) -> impl Iterator<Item = IpAddr> {
    let blocks = file
        .iter()
        .filter(|statement| matches!(statement.name(), "vrrp_instance" | "bfd_instance"));
    let words = blocks.flat_map(lines).flat_map(|statement| match statement.name() {
        "source_ip" | "unicast_src_ip" | "mcast_src_ip" => statement.arguments.iter().collect(),
        "unicast_peer" => lines(statement).iter().map(|peer| &peer.keyword).collect(),
        _ => Vec::new(),
    });
    words.filter_map(|word| host(&word.text))
}

/// The sessions that a `BFD_CHECK` names.
fn checked(file: &[Statement]) -> BTreeSet<String> {
    let in_reals = file.iter().flat_map(lines).flat_map(lines);
    let names = in_reals.filter(|statement| statement.name() == "BFD_CHECK").flat_map(lines);
    let names = names
        .filter(|statement| statement.name() == "name")
        .flat_map(|statement| &statement.arguments);
    names.map(|word| word.text.clone()).collect()
}

impl Lower<'_> {
    pub(super) fn rewrite_bfd(&mut self, file: &mut Vec<Statement>, directors: &BTreeSet<IpAddr>) {
        let mut sessions = Sessions::new();
        let checked = checked(file);
        for definition in file.extract_if(.., |statement| statement.name() == "bfd_instance") {
            let Some(name) = self.block_name(&definition) else { continue };
            if sessions.contains_key(&name.text) {
                self.warn_repeated(&definition, &format!("bfd_instance {}", name.text), "first");
            } else {
                // A BFD session to a director is redundant, because the lease detects the
                // director's failure. The exception is a session that a `BFD_CHECK` uses for a real
                // server.
                let is_needless = |at| directors.contains(&at) && !checked.contains(&name.text);
                sessions.insert(name.text.clone(), self.session(&definition, name, is_needless));
            }
        }
        for statement in file.iter_mut() {
            match (statement.keyword.text.as_str(), &mut statement.block) {
                ("vrrp_instance" | "vrrp_sync_group", Some(block)) => {
                    self.rewrite_trackers(block, &mut sessions);
                }
                ("virtual_server", Some(block)) => {
                    let reals =
                        block.iter_mut().filter(|statement| statement.name() == "real_server");
                    for real in reals.filter_map(|server| server.block.as_mut()) {
                        real.retain_mut(|statement| {
                            statement.name() != "BFD_CHECK"
                                || self.rewrite_check(statement, &sessions)
                        });
                    }
                }
                _ => {}
            }
        }
        let sessions =
            sessions.iter().filter_map(|(name, session)| Some((name, session.as_ref()?)));
        let scripts = sessions.flat_map(|(name, session)| {
            session.tracked.iter().map(|reverse| script(name, session, *reverse))
        });
        file.splice(..0, scripts);
    }

    fn session(
        &mut self,
        statement: &Statement,
        name: &Word,
        is_needless: impl Fn(IpAddr) -> bool,
    ) -> Option<Session> {
        let at = statement.keyword.at;
        let name = &name.text;
        let block = self.block(statement)?;
        let last = |names: &[&str]| block.iter().rfind(|line| names.contains(&line.name()));
        let Some(neighbour) = last(&["neighbor_ip", "neighbour_ip"]) else {
            let message = format!("bfd_instance {name} has no neighbor_ip, and is ignored");
            self.report.warn(at, message, "add a line such as neighbor_ip 192.0.2.1");
            return None;
        };
        let neighbour =
            self.value(neighbour, "an address", |text| host(text.split('%').next()?))?;
        if is_needless(neighbour) {
            let message = format!(
                "bfd_instance {name} is not needed: {neighbour} is a director, and the lease \
                 already detects a failed director"
            );
            self.report.warn(
                at,
                message,
                "remove the bfd_instance and the track_bfd lines that name it; Leasehold ignores \
                 them",
            );
            return None;
        }
        self.warn_unsupported(Block::Bfd, block);
        let message = format!(
            "bfd_instance {name} has no effect until BIRD or FRR runs a session to {neighbour}"
        );
        let hint = format!(
            "in BIRD, add `protocol bfd {{ neighbor {neighbour}; }}`; in FRR, add `peer \
             {neighbour}` below `bfd`"
        );
        self.report.warn(at, message, &hint);
        let vrrp = last(&["vrrp"]).is_some();
        let checker = last(&["checker"]).is_some();
        Some(Session {
            at,
            neighbour,
            weight: last(&["weight"]).cloned(),
            for_vrrp: vrrp || !checker,
            for_checkers: checker || !vrrp,
            tracked: BTreeSet::new(),
        })
    }

    /// Moves the lines of `track_bfd` to the `track_script` of the same block.
    fn rewrite_trackers(&mut self, block: &mut Vec<Statement>, sessions: &mut Sessions) {
        let mut trackers = Vec::new();
        for tracker_block in block.extract_if(.., |statement| statement.name() == "track_bfd") {
            for mut line in self.block(&tracker_block).unwrap_or_default().iter().cloned() {
                if self.session_for(&line.keyword, sessions, |session| session.for_vrrp).is_some()
                    && let Some(Some(session)) = sessions.get_mut(line.name())
                {
                    let inherited =
                        session.weight.as_ref().is_some_and(|line| has(line, "reverse"));
                    let reverse = has(&line, "reverse") || (inherited && !has(&line, "noreverse"));
                    session.tracked.insert(reverse);
                    line.keyword = word(&script_name(line.name(), reverse), line.keyword.at);
                    trackers.push(line);
                }
            }
        }
        let Some(at) = trackers.first().map(|first| first.keyword.at) else { return };
        match block.iter_mut().find(|statement| statement.name() == "track_script") {
            Some(Statement { block: Some(scripts), .. }) => scripts.extend(trackers),
            _ => block.push(Statement { block: Some(trackers), ..line(&["track_script"], at) }),
        }
    }

    /// Rewrites a `BFD_CHECK` as a `MISC_CHECK`. Returns false if the check has to be dropped.
    fn rewrite_check(&mut self, statement: &mut Statement, sessions: &Sessions) -> bool {
        let at = statement.keyword.at;
        let Some(block) = self.block(statement) else { return false };
        self.warn_unsupported(Block::BfdCheck, block);
        let Some(name) = block.iter().find(|line| line.name() == "name") else {
            self.report.warn(
                at,
                "BFD_CHECK without name is ignored",
                "add a name line with the name of a bfd_instance",
            );
            return false;
        };
        let Some(name) = self.argument(name) else { return false };
        let Some(session) = self.session_for(name, sessions, |session| session.for_checkers) else {
            return false;
        };
        let path = ["misc_path", &command(session, false)];
        let new =
            [path, ["user", "root"], ["delay_loop", "1"], ["retry", "0"], ["misc_timeout", "5"]];
        let alpha = block.iter().filter(|line| line.name() == "alpha").cloned();
        let new = new.iter().map(|words| line(words, at)).chain(alpha).collect();
        *statement = Statement { block: Some(new), ..line(&["MISC_CHECK"], at) };
        true
    }

    /// Returns the session `name` if it exists and `serves` accepts it. Otherwise warns, unless the
    /// session's definition already has a warning.
    fn session_for<'s>(
        &mut self,
        name: &Word,
        sessions: &'s Sessions,
        serves: fn(&Session) -> bool,
    ) -> Option<&'s Session> {
        let hint = match sessions.get(&name.text) {
            Some(None) => return None,
            Some(Some(session)) if serves(session) => return Some(session),
            Some(Some(_)) => "remove `vrrp` or `checker` from the bfd_instance",
            None => "define the bfd_instance",
        };
        let message = format!(
            "there is no usable bfd_instance {}, so this reference is ignored, as in keepalived",
            name.text
        );
        self.report.warn(name.at, message, hint);
        None
    }
}

/// The command that queries a session. The session counts as healthy until it is configured in the
/// routing daemon. Otherwise an import would make every director give up the VIP.
fn command(session: &Session, reverse: bool) -> String {
    let missing = if reverse { "down" } else { "up" };
    format!("leasehold bfd {} --missing {missing}", session.neighbour)
}

fn script_name(session: &str, reverse: bool) -> String {
    format!("bfd:{session}{}", if reverse { ":reverse" } else { "" })
}

fn script(name: &str, session: &Session, reverse: bool) -> Statement {
    let new = [["script", &command(session, reverse)], ["user", "root"], ["timeout", "5"]];
    let new = new.iter().map(|words| line(words, session.at)).chain(session.weight.clone());
    let head = line(&["vrrp_script", &script_name(name, reverse)], session.at);
    Statement { block: Some(new.collect()), ..head }
}

fn lines(statement: &Statement) -> &[Statement] {
    statement.block.as_deref().unwrap_or_default()
}

fn has(line: &Statement, option: &str) -> bool {
    line.arguments.iter().any(|word| word.text == option)
}

fn line(words: &[&str], at: Pos) -> Statement {
    let arguments = words[1..].iter().map(|text| word(text, at)).collect();
    Statement { keyword: word(words[0], at), arguments, block: None }
}

fn word(text: &str, at: Pos) -> Word {
    Word { text: text.to_owned(), at, escaped: None, quoted: false }
}
