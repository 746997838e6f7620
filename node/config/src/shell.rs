//! Guesses what a command line or a shell script does, from its words alone.

/// The words that may precede the program of a command.
const PREFIXES: [&str; 21] = [
    "if", "then", "elif", "else", "do", "while", "until", "!", "{", "exec", "nohup", "setsid",
    "sudo", "env", "timeout", "sh", "bash", "python", "python3", "source", ".",
];

/// The programs whose arguments are only text.
const PRINTERS: [&str; 10] =
    ["echo", "printf", "logger", "mail", "mailx", "wall", "log", "info", "warn", "error"];

const KEEPALIVED: [&str; 3] = ["keepalived", "keepalived.service", "keepalived.pid"];

/// The words of each command, from its program on.
fn commands(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let lines = lines.filter_map(|line| line.split(" #").next());
    let all = lines.flat_map(|line| line.split([';', '|', '&'])).map(|part| {
        // This drops the pattern of a `case`.
        let pattern = part
            .split_once(')')
            .filter(|(before, _)| before.split_whitespace().count() == 1 && !before.contains('('));
        let part = pattern.map_or(part, |(_, command)| command);
        let words = part.split(|c: char| c.is_whitespace() || "'\"`()[],".contains(c));
        Vec::from_iter(words.filter(|word| !word.is_empty()).skip_while(|word| is_prefix(word)))
    });
    all.filter(|words| words.first().is_some_and(|word| !PRINTERS.contains(&file_name(word))))
}

fn is_prefix(word: &str) -> bool {
    PREFIXES.contains(&file_name(word))
        || word.contains('=')
        || word.starts_with(|c: char| c == '-' || c.is_ascii_digit())
}

/// The last part of a path.
#[must_use]
pub fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The programs that `text` runs, as it spells them.
pub fn programs(text: &str) -> impl Iterator<Item = &str> {
    commands(text).map(|words| words[0])
}

/// Whether `text` has a command like `pkill keepalived` or `systemctl stop keepalived`.
#[must_use]
pub fn stops_keepalived(text: &str) -> bool {
    let text = &expand_keepalived(text);
    commands(text).any(|words| is_stop(&words)) || text.lines().any(is_stopping_pipeline)
}

/// Whether `text` stops keepalived, and always exits with a failure right afterwards.
#[must_use]
pub fn fails_after_stopping(text: &str) -> bool {
    let text = &expand_keepalived(text);
    let all = Vec::from_iter(commands(text));
    let fails = |words: &Vec<&str>| matches!(words[..], ["exit", status, ..] if status.parse().is_ok_and(|status: u8| status > 0));
    let mut stops = (0..all.len()).filter(|at| is_stop(&all[*at])).peekable();
    stops.peek().is_some() && stops.all(|at| all.get(at + 1).is_some_and(fails))
}

/// Writes `keepalived` for each variable whose assignment names it.
fn expand_keepalived(text: &str) -> String {
    let assignments = text.split(['\n', ';']).filter_map(|line| line.split_once('='));
    let naming = assignments.filter(|(_, value)| {
        commands(value).flatten().any(|word| KEEPALIVED.contains(&file_name(word)))
    });
    naming.filter_map(|(name, _)| name.split_whitespace().last()).fold(
        text.to_owned(),
        |text, name| {
            text.replace(&format!("${{{name}}}"), "keepalived")
                .replace(&format!("${name}"), "keepalived")
        },
    )
}

fn is_stop(words: &[&str]) -> bool {
    let has = |names: &[&str]| words.iter().any(|word| names.contains(&file_name(word)));
    has(&KEEPALIVED)
        && (has(&["stop", "restart", "kill", "pkill", "killall"])
            || (has(&["disable", "mask"]) && has(&["--now"])))
        && !has(&["-0"])
}

/// Recognises `pgrep keepalived | xargs kill`.
fn is_stopping_pipeline(line: &str) -> bool {
    programs(line).any(|program| program == "xargs")
        && is_stop(&Vec::from_iter(commands(line).flatten()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_counts_unless_it_is_a_comment_a_message_or_a_probe() {
        for text in [
            "pgrep -x nginx || systemctl stop keepalived",
            "if [ $A -eq 0 ];then\n  /etc/init.d/keepalived stop\nfi",
            "/bin/sh -c 'kill $(cat /run/keepalived.pid)'",
            "pid=$(pidof keepalived)\nkill $pid",
            "K=/etc/init.d/keepalived; ${K} stop",
            "systemctl disable --now keepalived",
            "pgrep keepalived | xargs kill",
            "subprocess.run([\"systemctl\", \"stop\", \"keepalived\"])",
        ] {
            assert!(stops_keepalived(text) && !fails_after_stopping(text), "{text}");
        }
        for text in [
            "# systemctl stop keepalived",
            "exit 1 # was: true; pkill keepalived",
            "echo \"stop keepalived\" >>/var/log/check",
            "log 'restart failed, keepalived will fail over'",
            "killall -0 keepalived",
        ] {
            assert!(!stops_keepalived(text), "{text}");
        }
        assert!(fails_after_stopping("pkill keepalived >/dev/null 2>&1\necho dead\nexit 1"));
    }

    #[test]
    fn programs_are_found_behind_keywords_and_wrappers() {
        let text = "if ! pidof nginx; then nohup /opt/nginx & fi\nMASTER) /bin/bash -e /etc/up;;";
        assert_eq!(Vec::from_iter(programs(text)), ["pidof", "/opt/nginx", "fi", "/etc/up"]);
    }
}
