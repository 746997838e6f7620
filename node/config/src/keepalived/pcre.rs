//! Translates keepalived's PCRE2 patterns to the syntax of the `regex` crate, which matches in
//! linear time. Options become inline flags, and `$` is rewritten to keep its meaning.

use crate::document::spelling;

/// The `regex_options` that affect what a pattern matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    /// Which of [`FLAGS`] are set.
    flags: [bool; FLAGS.len()],
    dollar_endonly: bool,
    unicode: bool,
}

/// The options that correspond to an inline flag such as `(?i)`.
pub(super) const FLAGS: [(&str, char); 5] =
    [("caseless", 'i'), ("multiline", 'm'), ("dotall", 's'), ("extended", 'x'), ("ungreedy", 'U')];

/// Why an option is not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refused {
    Unknown,
    /// Unsupported, and ignoring it would change what the pattern matches.
    Unsupported {
        why: &'static str,
        hint: &'static str,
    },
    /// Ignoring it does not change what the pattern matches.
    NoEffect {
        why: &'static str,
    },
}

/// All options in keepalived's `check_http.c`.
const NAMES: [&str; 24] = [
    "allow_empty_class",
    "alt_bsux",
    "auto_callout",
    "caseless",
    "dollar_endonly",
    "dotall",
    "dupnames",
    "extended",
    "firstline",
    "match_unset_backref",
    "multiline",
    "never_ucp",
    "never_utf",
    "no_auto_capture",
    "no_auto_possess",
    "no_dotstar_anchor",
    "no_start_optimize",
    "ucp",
    "ungreedy",
    "utf",
    "never_backslash_c",
    "alt_circumflex",
    "alt_verbnames",
    "use_offset_limit",
];

pub(super) fn nearest_option(name: &str) -> Option<&'static str> {
    spelling::nearest(name, &NAMES)
}

impl Options {
    pub(super) fn add(&mut self, name: &str) -> Result<(), Refused> {
        let slot = match name {
            "dollar_endonly" => &mut self.dollar_endonly,
            "utf" | "ucp" => &mut self.unicode,
            "firstline" => {
                return Err(Refused::Unsupported {
                    why: "a match can't be restricted to the first line",
                    hint: "use regex_max_offset, or begin the pattern with \\A[^\\n]*",
                });
            }
            "allow_empty_class" | "alt_bsux" => {
                return Err(Refused::Unsupported {
                    why: "JavaScript pattern syntax is not available",
                    hint: "rewrite the pattern without this option; write a character by its code \
                         as in \\x{2019}",
                });
            }
            "alt_circumflex" => {
                return Err(Refused::NoEffect {
                    why: "with multiline, ^ matches after every newline",
                });
            }
            "match_unset_backref" | "dupnames" => {
                return Err(Refused::NoEffect { why: "backreferences are not supported" });
            }
            "auto_callout" | "never_ucp" | "never_utf" | "never_backslash_c"
            | "no_auto_capture" | "no_auto_possess" | "no_dotstar_anchor" | "no_start_optimize"
            | "alt_verbnames" | "use_offset_limit" => {
                return Err(Refused::NoEffect {
                    why: "it does not change what the pattern matches",
                });
            }
            _ => {
                let index = FLAGS.iter().position(|(option, _)| *option == name);
                &mut self.flags[index.ok_or(Refused::Unknown)?]
            }
        };
        *slot = true;
        Ok(())
    }

    /// Returns the pattern with the options as inline flags: `a.b` with `caseless` becomes
    /// `(?i-u)a.b`. `-u` is added because PCRE2 compares bytes unless `utf` is set.
    pub(super) fn inline(self, pattern: &str) -> String {
        let set = FLAGS.iter().zip(self.flags).filter(|(_, is_set)| *is_set);
        let mut flags: String = set.map(|((_, flag), _)| *flag).collect();
        let is_plain = !flags.contains('i') && !pattern.contains(['.', '\\', '[']);
        if !self.unicode && !is_plain {
            flags.push_str("-u");
        }
        let body = match flags.contains('m') || self.dollar_endonly {
            true => pattern.to_owned(),
            false => before_last_newline(pattern),
        };
        if flags.is_empty() { body } else { format!("(?{flags}){body}") }
    }
}

/// Rewrites `$` to `\n?$`: by default PCRE2's `$` also matches before a final newline.
fn before_last_newline(pattern: &str) -> String {
    let mut out = String::new();
    let mut escaped = false;
    let mut class = false;
    for c in pattern.chars() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '[' => class = true,
            ']' => class = false,
            '$' if !class => out.push_str("\\n?"),
            _ => {}
        }
        out.push(c);
    }
    out
}

/// Whether the pattern has a possessive quantifier (`a++`), which `regex` treats as greedy.
pub(super) fn is_possessive(pattern: &str) -> bool {
    let mut escaped = false;
    let mut class = false;
    let mut quantifier = false;
    for c in pattern.chars() {
        if escaped {
            (escaped, quantifier) = (false, false);
            continue;
        }
        match c {
            '\\' => escaped = true,
            '[' => class = true,
            ']' => class = false,
            '+' if quantifier => return true,
            _ => {}
        }
        quantifier = !class && "*+?}".contains(c);
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::pattern::check;

    fn options(names: &[&str]) -> Options {
        let mut options = Options::default();
        for name in names {
            options.add(name).unwrap();
        }
        options
    }

    fn finds(pattern: &str, page: &str) -> bool {
        regex::bytes::Regex::new(pattern).unwrap().is_match(page.as_bytes())
    }

    #[test]
    fn options_become_flags() {
        assert_eq!(options(&[]).inline("it works"), "it works");
        assert_eq!(options(&[]).inline("it w.rks"), "(?-u)it w.rks");
        assert_eq!(options(&["utf"]).inline("it w.rks"), "it w.rks");
        assert_eq!(options(&["caseless", "dotall"]).inline("a.b"), "(?is-u)a.b");
        assert_eq!(options(&["extended", "ungreedy", "ucp", "multiline"]).inline("a$"), "(?mxU)a$");
    }

    #[test]
    fn every_option_of_keepalived_is_known() {
        for name in NAMES {
            assert_ne!(Options::default().add(name), Err(Refused::Unknown), "{name}");
        }
        assert_eq!(Options::default().add("casless"), Err(Refused::Unknown));
        assert_eq!(nearest_option("casless"), Some("caseless"));
    }

    #[test]
    fn a_dollar_matches_before_the_last_newline_as_in_pcre2() {
        let pattern = options(&[]).inline("ok$");
        assert!(finds(&pattern, "ok") && finds(&pattern, "ok\n") && !finds(&pattern, "ok\nx"));
        let only = options(&["dollar_endonly"]).inline("ok$");
        assert!(finds(&only, "ok") && !finds(&only, "ok\n"));
        let kept = options(&[]).inline(r"[$]\$");
        assert!(finds(&kept, "$$") && check(&kept).is_ok(), "{kept}");
    }

    #[test]
    fn possessive_quantifiers_are_detected() {
        for possessive in ["a++b", "(a|b)*+", "a?+", "a{2,3}+"] {
            assert!(is_possessive(possessive), "{possessive}");
        }
        for greedy in ["a+b+", r"a\++", "[*+]", "a+?", r"\*+"] {
            assert!(!is_possessive(greedy), "{greedy}");
        }
    }
}
