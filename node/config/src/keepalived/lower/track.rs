//! Reads the definitions `vrrp_script`, `vrrp_track_process` and `track_file`, and the `track_*`
//! blocks that refer to them.

use leasehold_model::{ParamMatch, Script, TrackFile, TrackProcess, TrackScript, Tracking, Weight};

use super::value::{number, shell_join, timer};
use super::{Lower, Positions};
use crate::document::canonical;
use crate::document::tracks::{COUNT, DELAY_MS, INTERVAL_MS, QUORUM, Tracked};
use crate::keepalived::keywords::Block;
use crate::keepalived::keywords::values::Spelled;
use crate::keepalived::syntax::{Statement, Word};

impl Lower<'_> {
    pub(super) fn track_script(
        &mut self,
        name: &Word,
        lines: &[Statement],
        places: &mut Positions,
    ) -> Option<TrackScript> {
        self.warn_unsupported(Block::Script, lines);
        let unread = Script { command: String::new(), user: None, group: None };
        let mut script = TrackScript::new(unread);
        let mut user = None;
        let mut after_command = None;
        let times = timer(*INTERVAL_MS.start(), *INTERVAL_MS.end());
        let seconds = "0.001 to 86400 seconds";
        for line in self.effective_lines(Block::Script, lines) {
            match line.name() {
                "script" => (script.script.command, after_command) = self.tracked_command(line),
                "interval" | "rise" | "fall" if self.is_zero_for_one(line) => {}
                "interval" => {
                    script.interval_ms = self.value(line, seconds, &times).unwrap_or(1000);
                }
                "timeout" if self.is_zero_for_one(line) => script.timeout_ms = Some(1000),
                "timeout" => script.timeout_ms = self.value(line, seconds, &times),
                "weight" => script.weight = self.weight_line(line, Tracked::Script),
                "rise" => script.rise = self.count(line),
                "fall" => script.fall = self.count(line),
                "user" => user = self.user(line),
                "init_fail" => script.init_fail = self.is_on(line),
                _ => continue,
            }
            places.record(line);
        }
        if script.script.command.is_empty() {
            let message = format!("vrrp_script {} has no script, and is ignored", name.text);
            self.report.warn(
                name.at,
                message,
                "add a line such as script \"/usr/bin/killall -0 haproxy\"",
            );
            return None;
        }
        let at = places.find("script").unwrap_or(name.at);
        script.script = self.script(script.script.command, user.or(after_command), at);
        canonical::track_script(&mut script);
        Some(script)
    }

    fn count(&mut self, line: &Statement) -> u32 {
        let read = number(*COUNT.start(), *COUNT.end());
        self.value(line, "1 or more", read).unwrap_or(1)
    }

    pub(super) fn track_process(
        &mut self,
        name: &Word,
        lines: &[Statement],
        places: &mut Positions,
    ) -> Option<TrackProcess> {
        self.warn_unsupported(Block::TrackProcess, lines);
        let mut process = TrackProcess::new("");
        for line in self.effective_lines(Block::TrackProcess, lines) {
            match line.name() {
                "process" => {
                    self.no_block(line);
                    let words: Vec<String> = line.arguments.iter().map(Word::unescaped).collect();
                    process.process = match words.as_slice() {
                        // `process "nginx -g x"` means the same as without the quotes.
                        [only] if !only.contains(['"', '\'', '\\']) => only.clone(),
                        words => shell_join(words),
                    };
                    process.full_command |= process.process.contains(' ');
                }
                "param_match" => {
                    process.full_command = true;
                    process.param_match = self.param_match(line);
                }
                "full_command" => process.full_command = self.is_on(line),
                "weight" => process.weight = self.weight_line(line, Tracked::Process),
                "quorum" => process.quorum = self.process_count(line),
                "quorum_max" => process.quorum_max = Some(self.process_count(line)),
                "delay" => {
                    let delay = self.delay(line);
                    (process.fork_delay_ms, process.terminate_delay_ms) = (delay, delay);
                }
                "fork_delay" => process.fork_delay_ms = self.delay(line),
                "terminate_delay" => process.terminate_delay_ms = self.delay(line),
                _ => continue,
            }
            places.record(line);
        }
        if process.process.is_empty() {
            let message = format!("vrrp_track_process {} has no process", name.text);
            self.report.error(name.at, message, "add a line such as process haproxy");
        }
        if process.quorum_max == Some(0) {
            process.quorum = 0;
        }
        canonical::weight(&mut process.weight, 0);
        Some(process)
    }

    fn param_match(&mut self, line: &Statement) -> ParamMatch {
        if line.arguments.is_empty() {
            return ParamMatch::Exact;
        }
        self.value(line, "initial or partial", ParamMatch::from_word).unwrap_or_default()
    }

    fn process_count(&mut self, line: &Statement) -> u32 {
        let read = number(*QUORUM.start(), *QUORUM.end());
        self.value(line, "0 to 65535", read).unwrap_or(1)
    }

    fn delay(&mut self, line: &Statement) -> u32 {
        let read = timer(*DELAY_MS.start(), *DELAY_MS.end());
        self.value(line, "0 to 86400 seconds", read).unwrap_or(0)
    }

    pub(super) fn track_file(
        &mut self,
        name: &Word,
        lines: &[Statement],
        places: &mut Positions,
    ) -> Option<TrackFile> {
        self.warn_unsupported(Block::TrackFile, lines);
        let weight = Weight::default();
        let mut file = TrackFile { file: String::new(), weight, init: None, overwrite: false };
        for line in self.effective_lines(Block::TrackFile, lines) {
            match line.name() {
                "file" => file.file = self.text(line).unwrap_or_default(),
                "weight" => file.weight = self.weight_line(line, Tracked::File),
                "init_file" => self.init_file(line, &mut file),
                _ => continue,
            }
            places.record(line);
        }
        if file.file.is_empty() {
            let message = format!("track_file {} has no file", name.text);
            self.report.error(
                name.at,
                message,
                "add a line such as file \"/run/keepalived.priority\"",
            );
        }
        canonical::weight(&mut file.weight, 1);
        Some(file)
    }

    /// Reads `init_file [VALUE] [overwrite]`. The value defaults to 0.
    fn init_file(&mut self, line: &Statement, file: &mut TrackFile) {
        self.no_block(line);
        file.init = Some(0);
        for word in &line.arguments {
            match word.text.as_str() {
                "overwrite" => file.overwrite = true,
                text => match text.parse() {
                    Ok(value) => file.init = Some(value),
                    Err(_) => {
                        let message = format!("init_file {text} is not a number");
                        self.report.error(word.at, message, "for example init_file 0 overwrite");
                    }
                },
            }
        }
    }

    /// Reads a `track_*` block of an instance or sync group; ignores other lines.
    pub(super) fn track_line(
        &mut self,
        statement: &Statement,
        tracking: &mut Tracking,
        places: &mut Positions,
    ) {
        let (kind, slot) = match statement.name() {
            "track_interface" => (Tracked::Interface, &mut tracking.interfaces),
            "track_script" => (Tracked::Script, &mut tracking.scripts),
            "track_process" => (Tracked::Process, &mut tracking.processes),
            "track_file" => (Tracked::File, &mut tracking.files),
            _ => return,
        };
        places.record(statement);
        for line in self.block(statement).unwrap_or_default() {
            self.no_block(line);
            let name = &line.keyword.text;
            if slot.contains_key(name) {
                self.warn_repeated(line, &format!("{} {name}", statement.name()), "first");
                continue;
            }
            if !self.is_defined(kind, &line.keyword) {
                continue;
            }
            let reversed = self.inherits_reverse(kind, name, &line.arguments);
            let mut weight = self.weight(&line.arguments, kind);
            weight.reverse |= reversed && weight.weight.is_some();
            if kind == Tracked::Interface {
                canonical::weight(&mut weight, 0);
            }
            places.add(format!("{}.{name}", kind.setting()), line.keyword.at);
            slot.insert(name.clone(), weight);
        }
    }

    /// Whether the file defines the tracked `name`. Warns if the definition is missing or comes
    /// later.
    fn is_defined(&mut self, kind: Tracked, name: &Word) -> bool {
        let block = format!("{} {}", kind.keyword(), name.text);
        if kind != Tracked::Interface && !self.weights.contains_key(&(kind, name.text.clone())) {
            let message = format!("{block} is not defined, so it is not tracked, as in keepalived");
            self.report.warn(name.at, message, &format!("add {block} {{ ... }}"));
            return false;
        }
        if kind == Tracked::Script && self.scripts_below.contains(&name.text) {
            let message = format!(
                "{block} is defined after this instance: Leasehold tracks the script, but \
                 keepalived would not"
            );
            self.report.warn(
                name.at,
                message,
                "check that the script works, and move it above the instance",
            );
        }
        true
    }

    /// Whether a tracker inherits `reverse` from the definition of `name`. `noreverse` in the
    /// tracker's `options` prevents this; the definition is then recorded in `unreversed`.
    pub(super) fn inherits_reverse(&mut self, kind: Tracked, name: &str, options: &[Word]) -> bool {
        let key = (kind, name.to_owned());
        let reversed = self.weights.get(&key).is_some_and(|weight| weight.reverse);
        let overruled = reversed && options.iter().any(|word| word.text == "noreverse");
        if overruled {
            self.unreversed.insert(key);
        }
        reversed && !overruled
    }

    fn weight_line(&mut self, line: &Statement, kind: Tracked) -> Weight {
        self.no_block(line);
        let words: Vec<Word> = line.words().cloned().collect();
        self.weight(&words, kind)
    }

    /// Parses `weight -20 reverse`.
    fn weight(&mut self, words: &[Word], kind: Tracked) -> Weight {
        let mut weight = Weight::default();
        let mut words = words.iter();
        let most = kind.max_weight();
        while let Some(word) = words.next() {
            match word.text.as_str() {
                "weight" => {
                    let wanted = format!("-{most} to {most}");
                    weight.weight = self.after(word, words.next(), &wanted, number(-most, most));
                }
                "reverse" => weight.reverse = true,
                "noreverse" => {}
                other if other.starts_with("//") => {
                    self.report.warn(
                        word.at,
                        "the rest of the line is ignored, but `//` begins no comment",
                        "write #",
                    );
                    break;
                }
                other => {
                    let message = format!("{other:?} is not an option of {}", kind.setting());
                    self.report.error(
                        word.at,
                        message,
                        "write one name per line, optionally followed by weight N and reverse",
                    );
                }
            }
        }
        weight
    }
}
