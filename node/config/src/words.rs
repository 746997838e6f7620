//! Splits the command of a script into arguments.

const OPERATORS: [&str; 10] =
    ["|", "||", "&&", "<", ">", ">>", "2>&1", ">/dev/null", "2>/dev/null", "&>/dev/null"];

/// Why a command can't be split.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WordsError {
    #[error("a quote is not closed in `{0}`; close it, or put a backslash before it")]
    OpenQuote(String),
    #[error("the command is empty; name a program")]
    Empty,
    #[error("the command contains a NUL byte; remove it")]
    Nul,
}

/// Splits a command at whitespace like a shell, honouring quotes and backslashes. Nothing is
/// expanded.
///
/// # Errors
/// If a quote is open, the command is empty, or it contains a zero byte.
pub fn split(command: &str) -> Result<Vec<String>, WordsError> {
    let open = || WordsError::OpenQuote(command.to_owned());
    if command.contains('\0') {
        return Err(WordsError::Nul);
    }
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut rest = command.chars();
    while let Some(c) = rest.next() {
        match c {
            '\'' => loop {
                match rest.next().ok_or_else(open)? {
                    '\'' => break,
                    other => word.get_or_insert_default().push(other),
                }
            },
            '"' => loop {
                match rest.next().ok_or_else(open)? {
                    '"' => break,
                    // Inside double quotes, a backslash before any other character is literal.
                    '\\' => match rest.next().ok_or_else(open)? {
                        escaped @ ('"' | '\\' | '$' | '`') => {
                            word.get_or_insert_default().push(escaped);
                        }
                        other => word.get_or_insert_default().extend(['\\', other]),
                    },
                    other => word.get_or_insert_default().push(other),
                }
            },
            '\\' => word.get_or_insert_default().push(rest.next().ok_or_else(open)?),
            blank if blank.is_whitespace() => {
                words.extend(word.take());
                continue;
            }
            other => word.get_or_insert_default().push(other),
        }
        // An empty pair of quotes is an argument too.
        word.get_or_insert_default();
    }
    words.extend(word);
    if words.first().is_none_or(String::is_empty) {
        return Err(WordsError::Empty);
    }
    Ok(words)
}

/// The first word that only a shell would understand.
pub(crate) fn shell_operator(words: &[String]) -> Option<&String> {
    words.iter().find(|word| OPERATORS.contains(&word.as_str()))
}

/// Reads the words that turn a setting on or off.
pub(crate) fn switch(word: &str) -> Option<bool> {
    match word {
        "on" | "true" | "yes" => Some(true),
        "off" | "false" | "no" => Some(false),
        _ => None,
    }
}
