//! An incremental parser for an SMTP server's replies (RFC 5321, 4.2).

/// The longest line, with its CRLF (RFC 5321, 4.5.3.1.5).
pub const LINE_MAX: usize = 512;
/// The most lines in a reply. A longer reply is rejected as malformed.
pub const LINES_MAX: usize = 100;

/// The parser of one reply. It buffers at most one line.
#[derive(Clone, Debug, Default)]
pub struct ReplyParser {
    line: Vec<u8>,
    /// The status of the lines so far.
    status: Option<u16>,
    lines: usize,
    /// The text of the first line, for error messages.
    text: String,
}

/// A complete reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompleteReply {
    pub status: u16,
    /// The first line, without its line ending.
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("`{0}` is not an SMTP reply")]
    NoReply(String),
    #[error("a line is longer than {LINE_MAX} bytes: `{0}...`")]
    LongLine(String),
    #[error("the reply has more than {LINES_MAX} lines, starting with `{0}`")]
    ManyLines(String),
    #[error("the reply has two different status codes, {0} and {1}")]
    Statuses(u16, u16),
}

impl ReplyParser {
    /// Parses received bytes. `None`: the reply is incomplete. Bytes after a complete reply are
    /// ignored, since no further command has been sent.
    ///
    /// # Errors
    /// If the bytes cannot be part of a valid reply.
    pub fn handle_bytes(&mut self, bytes: &[u8]) -> Result<Option<CompleteReply>, Malformed> {
        for byte in bytes {
            if *byte == b'\n' {
                if let Some(answer) = self.handle_line()? {
                    return Ok(Some(answer));
                }
                continue;
            }
            self.line.push(*byte);
            if self.line.len() >= LINE_MAX {
                return Err(Malformed::LongLine(shown(&self.line)));
            }
        }
        Ok(None)
    }

    /// The incomplete line received so far, for error messages.
    #[must_use]
    pub fn unfinished(&self) -> Option<String> {
        (!self.line.is_empty()).then(|| shown(&self.line))
    }

    fn handle_line(&mut self) -> Result<Option<CompleteReply>, Malformed> {
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\r").unwrap_or(&line);
        let Some((status, last)) = head(line) else {
            return Err(Malformed::NoReply(shown(line)));
        };
        match self.status {
            None => self.text = shown(line),
            Some(before) if before != status => return Err(Malformed::Statuses(before, status)),
            Some(_) => {}
        }
        self.status = Some(status);
        self.lines += 1;
        if last {
            let text = std::mem::take(&mut self.text);
            *self = Self::default();
            return Ok(Some(CompleteReply { status, text }));
        }
        if self.lines >= LINES_MAX {
            return Err(Malformed::ManyLines(self.text.clone()));
        }
        Ok(None)
    }
}

/// Parses a line's status code, and whether it is the last line of the reply.
fn head(line: &[u8]) -> Option<(u16, bool)> {
    let (digits, rest) = line.split_at_checked(3)?;
    let mut status = 0;
    for digit in digits {
        status = status * 10 + u16::from(digit.is_ascii_digit().then(|| digit - b'0')?);
    }
    match rest.first() {
        None | Some(b' ') => Some((status, true)),
        Some(b'-') => Some((status, false)),
        Some(_) => None,
    }
}

/// Server text made safe for a log: truncated, with control characters escaped.
fn shown(bytes: &[u8]) -> String {
    const SHOWN_MAX: usize = 80;
    String::from_utf8_lossy(bytes).chars().take(SHOWN_MAX).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> Result<Option<CompleteReply>, Malformed> {
        ReplyParser::default().handle_bytes(text.as_bytes())
    }

    fn answer(status: u16, text: &str) -> Result<Option<CompleteReply>, Malformed> {
        Ok(Some(CompleteReply { status, text: text.to_owned() }))
    }

    #[test]
    fn a_reply_ends_with_its_final_line() {
        assert_eq!(read("220 mx1 ESMTP\r\n"), answer(220, "220 mx1 ESMTP"));
        assert_eq!(read("220-mx1\r\n220-hello\r\n220 go on\r\n"), answer(220, "220-mx1"));
        assert_eq!(read("250\r\n"), answer(250, "250"), "a status alone");
        assert_eq!(read("250 ok\n"), answer(250, "250 ok"), "a line of an old server");
        assert_eq!(read("250 ok\r\nwhatever"), answer(250, "250 ok"));
        for unfinished in ["", "2", "220", "220 mx1", "220 mx1\r", "220-mx1\r\n", "220-a\r\n220"] {
            assert_eq!(read(unfinished), Ok(None), "{unfinished:?}");
        }
    }

    #[test]
    fn a_malformed_reply_fails_at_its_first_bad_line() {
        for (text, seen) in [
            ("HTTP/1.1 400 Bad Request\r\n", "HTTP/1.1 400 Bad Request"),
            ("\r\n", ""),
            ("22\r\n", "22"),
            ("2200 mx1\r\n", "2200 mx1"),
            ("22x mx1\r\n", "22x mx1"),
            ("\u{1b}[2J\r\n", "\\u{1b}[2J"),
        ] {
            assert_eq!(read(text), Err(Malformed::NoReply(seen.to_owned())), "{text:?}");
        }
        assert_eq!(read("220-mx1\r\n421 no\r\n"), Err(Malformed::Statuses(220, 421)));
    }

    #[test]
    fn line_length_and_line_count_are_limited() {
        let fits = format!("220 {}\r\n", "x".repeat(LINE_MAX - 6));
        assert!(matches!(read(&fits), Ok(Some(_))), "{} bytes", fits.len());
        let long = format!("220 {}\r\n", "x".repeat(LINE_MAX - 5));
        let seen = format!("220 {}", "x".repeat(76));
        assert_eq!(read(&long), Err(Malformed::LongLine(seen)));
        let many = "220-x\r\n".repeat(LINES_MAX - 1);
        assert!(matches!(read(&format!("{many}220 x\r\n")), Ok(Some(_))));
        let many = "220-x\r\n".repeat(LINES_MAX);
        assert_eq!(read(&many), Err(Malformed::ManyLines("220-x".to_owned())));
    }

    proptest! {
        #[test]
        fn packet_boundaries_do_not_affect_parsing(
            status in 100u16..1000,
            texts in prop::collection::vec("[ -~]{0,40}", 1..6),
            cuts in prop::collection::vec(1usize..9, 1..200),
        ) {
            let last = texts.len() - 1;
            let line = |(at, text): (usize, &String)| {
                format!("{status}{}{text}\r\n", if at == last { ' ' } else { '-' })
            };
            let whole: String = texts.iter().enumerate().map(line).collect();
            let mut left = whole.as_bytes();
            let mut reply = ReplyParser::default();
            let mut cuts = cuts.iter().cycle();
            while !left.is_empty() {
                let cut = cuts.next().copied().unwrap_or(1).min(left.len());
                let (packet, rest) = left.split_at(cut);
                left = rest;
                let found = reply.handle_bytes(packet);
                match found.expect("each line is one of a reply") {
                    Some(answer) => {
                        prop_assert_eq!(answer.status, status);
                        prop_assert!(left.is_empty() || left == b"\n");
                    }
                    None => prop_assert!(!left.is_empty()),
                }
            }
        }
    }

    #[test]
    fn fuzzed_replies_are_bounded_printable_and_the_same_byte_for_byte() {
        let valid = ["220 mx1 ESMTP\r\n", "250-mx1\r\n250-SIZE 1000\r\n250 OK\r\n", "221\n"];
        let check = |bytes: &[u8]| {
            let whole = ReplyParser::default().handle_bytes(bytes);
            let mut parser = ReplyParser::default();
            let slowly = bytes.chunks(1).find_map(|byte| parser.handle_bytes(byte).transpose());
            assert_eq!(slowly.transpose(), whole);
            assert!(parser.line.len() <= LINE_MAX && parser.lines <= LINES_MAX);
            let text = match &whole {
                Ok(Some(reply)) => reply.text.clone(),
                Ok(None) => parser.unfinished().unwrap_or_default(),
                Err(error) => error.to_string(),
            };
            assert!(text.len() < 1000 && !text.contains(char::is_control), "{text}");
            let Ok(Some(reply)) = whole else { return false };
            assert!(bytes.starts_with(format!("{:03}", reply.status).as_bytes()));
            true
        };
        leasehold_random::fuzz::run(&valid.map(Vec::from), |_| {}, check);
    }
}
