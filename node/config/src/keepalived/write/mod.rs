//! Exports the cluster configuration as one director's keepalived.conf.
//!
//! Importing the text gives the same configuration again, except for the settings that keepalived
//! can't express. Those are listed with their TOML path and the reason. A name that can't be
//! written fails the whole export, because the object with that name would be lost.

mod check_http;
mod check_kinds;
mod global;
mod instance;
mod real_server;
mod track;
mod virtual_server;
mod words;

#[cfg(test)]
mod tests;

use std::fmt;

use leasehold_model::{Config, Notify, Script};

/// The longest line to write. keepalived's line buffer (`MAXBUF`) has 1024 bytes, including the
/// line end.
const MAX_LINE: usize = 1000;
const INDENT: &str = "    ";
/// The reason given for a value that can't be quoted or is too long.
const UNWRITABLE_TEXT: &str = "this value can't be written in a keepalived.conf";

/// A setting that the exported text omits or only approximates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftOut {
    /// The TOML path of the setting: keys and array indices.
    pub path: Vec<String>,
    /// The path for messages, with names instead of the indices of servers.
    shown: String,
    pub why: String,
}

/// One node's keepalived.conf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub text: String,
    pub left_out: Vec<LeftOut>,
}

/// Names that can't be written in a keepalived.conf.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the configuration can't be exported, because keepalived can't read these names: {}; rename \
     them",
    .0.join(", ")
)]
pub struct UnwritableNames(pub Vec<String>);

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.shown, self.why)
    }
}

/// The keepalived.conf of the director called `director`.
///
/// # Errors
/// If a name, such as an instance's or an interface's, has a quote or a control character.
pub fn to_keepalived(config: &Config, director: &str) -> Result<Written, UnwritableNames> {
    let mut writer = Writer {
        config,
        director,
        text: String::new(),
        depth: 0,
        path: Vec::new(),
        left_out: Vec::new(),
        unwritable: Vec::new(),
        needs_user: has_own_script_without_user(config),
        has_script: false,
    };
    writer.everything();
    if writer.has_script {
        // Scripts need settings in `global_defs`, which is already written. Write the file again.
        writer =
            Writer { text: String::new(), left_out: Vec::new(), unwritable: Vec::new(), ..writer };
        writer.everything();
    }
    let Writer { text, left_out, unwritable, .. } = writer;
    if !unwritable.is_empty() {
        return Err(UnwritableNames(unwritable));
    }
    Ok(Written { text, left_out })
}

/// Whether any instance or group has a notify script without a user, on any director. All directors are
/// checked because all exported files need the same `script_user`.
fn has_own_script_without_user(config: &Config) -> bool {
    let all = config.instances.values().flat_map(|instance| {
        instance.directors.values().map(|own| &own.notify).chain([&instance.notify])
    });
    let of_groups = config.sync_groups.values().flat_map(|group| group.directors.values());
    let all = all.chain(of_groups.map(|own| &own.notify));
    let mut scripts = all.flat_map(Notify::scripts).filter_map(|(_, script)| script.as_ref());
    scripts.any(|script| script.user.is_none())
}

/// One step of a TOML path: a key, or an array's key with an index. Messages show the step as
/// `name`.
struct Step {
    keys: Vec<String>,
    name: Option<String>,
}

struct Writer<'a> {
    config: &'a Config,
    director: &'a str,
    text: String,
    depth: usize,
    path: Vec<Step>,
    left_out: Vec<LeftOut>,
    unwritable: Vec<String>,
    /// Whether a script without a user was written, so that `script_user` is needed.
    needs_user: bool,
    has_script: bool,
}

impl Writer<'_> {
    fn everything(&mut self) {
        let director = self.director;
        self.line(&format!("! keepalived.conf of {director}, written by leasehold export"));
        self.global();
        self.tracked();
        self.sync_groups();
        self.instances();
        self.groups();
        self.servers();
    }

    fn line(&mut self, line: &str) {
        for _ in 0..self.depth {
            self.text.push_str(INDENT);
        }
        self.text.push_str(line);
        self.text.push('\n');
    }

    /// Writes `head { ... }`, after an empty line if the block is at the top level.
    fn block(&mut self, head: &str, inner: impl FnOnce(&mut Self)) {
        if self.depth == 0 {
            self.text.push('\n');
        }
        self.line(&format!("{head} {{"));
        self.depth += 1;
        inner(self);
        self.depth -= 1;
        self.line("}");
    }

    /// Writes `keyword name { ... }` for the TOML table `section.name`.
    fn named_block(
        &mut self,
        keyword: &str,
        section: &str,
        name: &str,
        inner: impl FnOnce(&mut Self),
    ) {
        let head = format!("{keyword} {}", self.name(name));
        self.at_named(section, name, |writer| writer.block(&head, inner));
    }

    /// Writes a block with one item per line, unless it would be empty.
    fn list(&mut self, head: &str, items: &[impl fmt::Display]) {
        if !items.is_empty() {
            self.block(head, |writer| items.iter().for_each(|item| writer.line(&item.to_string())));
        }
    }

    fn flag(&mut self, word: &str, is_set: bool) {
        if is_set {
            self.line(word);
        }
    }

    /// Writes `word value` if there is a value, which must need no quoting.
    fn optional(&mut self, word: &str, value: Option<impl fmt::Display>) {
        if let Some(value) = value {
            self.line(&format!("{word} {value}"));
        }
    }

    fn switch(&mut self, word: &str, switch: Option<bool>) {
        self.optional(word, switch.map(|on| if on { "on" } else { "off" }));
    }

    /// Writes `word text` if there is a text, quoted as needed.
    fn text(&mut self, word: &str, text: Option<&str>) {
        if let Some(text) = text {
            self.value(word, word, words::word(text));
        }
    }

    fn script(&mut self, word: &str, script: Option<&Script>) {
        if let Some(script) = script {
            self.has_script = true;
            self.needs_user |= script.user.is_none();
            self.value(word, word, words::script(script));
        }
    }

    /// Writes a mandatory line: without it, keepalived would ignore the whole block. `quoted` is
    /// the quoted form of `original`. The export fails if `quoted` is `None` or too long.
    fn required(&mut self, word: &str, quoted: Option<String>, original: &str) {
        match quoted.filter(|quoted| self.fits(quoted)) {
            Some(quoted) => self.line(&format!("{word} {quoted}")),
            None => self.unwritable.push(format!("{original:?}")),
        }
    }

    /// Writes `word value`. Reports `key` as left out if the value could not be quoted (`None`) or
    /// the line is too long for keepalived.
    fn value(&mut self, key: &str, word: &str, value: Option<String>) {
        let line = value.map(|value| format!("{word} {value}"));
        match line.filter(|line| self.fits(line)) {
            Some(line) => self.line(&line),
            None => self.leave_out(key, UNWRITABLE_TEXT),
        }
    }

    fn fits(&self, line: &str) -> bool {
        line.len() + self.depth * INDENT.len() <= MAX_LINE
    }

    /// Quotes a name, and fails the export if that is impossible.
    fn name(&mut self, name: &str) -> String {
        match words::word(name).filter(|word| word.len() < MAX_LINE / 4) {
            Some(word) => word,
            None => {
                let shown = format!("{name:?}");
                if !self.unwritable.contains(&shown) {
                    self.unwritable.push(shown);
                }
                String::new()
            }
        }
    }

    /// Runs `inner` with `key` appended to the TOML path that `leave_out` reports.
    fn at(&mut self, key: &str, inner: impl FnOnce(&mut Self)) {
        self.step(Step { keys: vec![key.to_owned()], name: None }, inner);
    }

    fn at_named(&mut self, list: &str, name: &str, inner: impl FnOnce(&mut Self)) {
        self.at(list, |writer| writer.at(name, inner));
    }

    fn at_item(&mut self, list: &str, index: usize, name: String, inner: impl FnOnce(&mut Self)) {
        let keys = vec![list.to_owned(), index.to_string()];
        self.step(Step { keys, name: Some(name) }, inner);
    }

    fn step(&mut self, step: Step, inner: impl FnOnce(&mut Self)) {
        self.path.push(step);
        inner(self);
        self.path.pop();
    }

    /// Records that the setting `key`, below the current path, is omitted or approximated.
    fn leave_out(&mut self, key: &str, why: impl Into<String>) {
        let last = Step { keys: vec![key.to_owned()], name: None };
        let steps = || self.path.iter().chain([&last]);
        let path = steps().flat_map(|step| step.keys.clone()).collect();
        let mut parts: Vec<String> = Vec::new();
        let mut is_open = false;
        for step in steps() {
            let keys = step.keys.join(".");
            match (&step.name, parts.last_mut()) {
                (Some(name), _) => parts.push(name.clone()),
                (None, Some(part)) if is_open => *part = format!("{part}.{keys}"),
                (None, _) => parts.push(keys),
            }
            is_open = step.name.is_none();
        }
        self.left_out.push(LeftOut { path, shown: parts.join(", "), why: why.into() });
    }
}

/// Appends ` word value` to the line if there is a value.
fn push(line: &mut String, word: &str, value: Option<impl std::fmt::Display>) {
    if let Some(value) = value {
        line.push_str(&format!(" {word} {value}"));
    }
}
