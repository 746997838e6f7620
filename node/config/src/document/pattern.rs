//! Validates the regular expressions of HTTP checks. Matching takes linear time, so features that
//! need backtracking are refused, with a hint at an alternative.

use regex::bytes::Regex;

/// Why a regular expression is refused, and what to write instead.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct PatternError {
    message: String,
    pub(crate) hint: &'static str,
}

/// Checks that the regular expression compiles.
pub(crate) fn check(pattern: &str) -> Result<(), PatternError> {
    let Err(error) = Regex::new(pattern) else { return Ok(()) };
    let (what, hint) = match &error {
        regex::Error::CompiledTooBig(_) => (
            "it needs more than 10 MiB when compiled".to_owned(),
            "use smaller repetition counts, such as {1,100}",
        ),
        regex::Error::Syntax(text) => {
            let line = text.lines().rev().find_map(|line| line.trim().strip_prefix("error: "));
            let line = line.unwrap_or("syntax error");
            (line.to_owned(), hint(line))
        }
        other => (other.to_string(), ""),
    };
    Err(PatternError { message: format!("invalid regular expression {pattern:?}: {what}"), hint })
}

fn hint(problem: &str) -> &'static str {
    if problem.starts_with("look-around") {
        "look-around is not supported; to exclude text, add a second url with no_match \
         (regex_no_match in keepalived.conf)"
    } else if problem.starts_with("backreferences") {
        "instead of a backreference, write out the text that must occur twice"
    } else {
        "use the syntax of https://docs.rs/regex, which has no look-around and no backreferences"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_that_need_backtracking_are_refused_with_a_hint() {
        for good in ["", "ok", "(?i)^it works", r"(?-u)\xff", r"\d{1,3}"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        let ahead = check("a(?=b)").unwrap_err();
        assert!(ahead.to_string().contains("look-around"), "{ahead}");
        assert!(ahead.hint.contains("no_match"), "{}", ahead.hint);
        let back = check(r"(a)\1").unwrap_err();
        assert!(back.to_string().contains("backreferences"), "{back}");
        assert!(back.hint.contains("twice"), "{}", back.hint);
        let large = check(r"(\w{1000}){1000}").unwrap_err();
        assert!(large.to_string().contains("10 MiB"), "{large}");
        assert!(check("(a").unwrap_err().to_string().contains("unclosed group"));
    }
}
