//! Writes `HTTP_GET` and `SSL_GET`.

use leasehold_model::{Digest, HttpCheck, HttpVersion, Pattern, Sni, TlsCheck, Trust, Url};

use super::{UNWRITABLE_TEXT, Writer, words};
use crate::document::hex;
use crate::keepalived::pcre::{FLAGS, Options};

/// The values of `regex` and `regex_options`.
struct Pcre {
    regex: String,
    options: Vec<&'static str>,
}

impl Writer<'_> {
    pub(super) fn http(&mut self, http: &HttpCheck) {
        let HttpCheck { urls, version, tls } = http;
        match version {
            HttpVersion::Http10 => {}
            HttpVersion::Http10Close => self.line("http_protocol 1.0C"),
            HttpVersion::Http11 => self.line("http_protocol 1.1"),
            HttpVersion::Http2 => self.leave_out("version", "keepalived supports only HTTP/1"),
        }
        if let Some(tls) = tls {
            self.at("tls", |writer| writer.tls(tls));
        }
        for (index, url) in urls.iter().enumerate() {
            self.at_named("url", &index.to_string(), |writer| {
                writer.block("url", |writer| writer.url(url));
            });
        }
    }

    fn tls(&mut self, tls: &TlsCheck) {
        let TlsCheck { sni, trust, client_certificate, client_key: _ } = tls;
        if client_certificate.is_some() {
            self.leave_out(
                "client_certificate",
                "keepalived has one for all checks, in its SSL block",
            );
        }
        match sni {
            Sni::Off => {}
            Sni::Virtualhost => self.line("enable_sni"),
            Sni::Name(_) => {
                self.leave_out(
                    "sni",
                    "keepalived 2.4.3 can send only the url's virtualhost as the server name",
                );
            }
        }
        match trust {
            Trust::Any => {}
            Trust::System | Trust::File(_) => {
                self.leave_out("trust", "keepalived accepts any certificate, even an expired one");
            }
        }
    }

    fn url(&mut self, url: &Url) {
        let Url { path, status_code, virtualhost, digest, regex } = url;
        self.required("path", words::word(path), path);
        let codes = status_code.iter().map(|(first, last)| match first == last {
            true => format!(" {first}"),
            false => format!(" {first}-{last}"),
        });
        let codes: Vec<String> = codes.collect();
        // Split a long list; keepalived accumulates repeated lines.
        for some in codes.chunks(64) {
            self.line(&format!("status_code{}", some.concat()));
        }
        self.text("virtualhost", virtualhost.as_deref());
        match digest {
            Some(Digest::Md5(bytes)) => self.line(&format!("digest {}", hex::write_bytes(bytes))),
            Some(Digest::Sha256(_)) => self.leave_out("digest", "keepalived supports only MD5"),
            None => {}
        }
        if let Some(pattern) = regex {
            self.pattern(pattern);
        }
    }

    fn pattern(&mut self, pattern: &Pattern) {
        let Pattern { regex, no_match, min_offset, max_offset } = pattern;
        let pcre = to_pcre(regex).and_then(|pcre| Some((words::escaped(&pcre.regex)?, pcre)));
        let line = pcre.map(|(text, pcre)| (format!("regex {text}"), pcre.options));
        let Some((line, options)) = line.filter(|(line, _)| self.fits(line)) else {
            return self.leave_out("regex", UNWRITABLE_TEXT);
        };
        self.line(&line);
        if !options.is_empty() {
            self.line(&format!("regex_options {}", options.join(" ")));
        }
        self.flag("regex_no_match", *no_match);
        self.optional("regex_min_offset", (*min_offset != 0).then_some(min_offset));
        // keepalived's maximum offset is inclusive; the model's is exclusive, with 0 for no limit.
        self.optional("regex_max_offset", max_offset.checked_sub(1));
    }
}

/// The inverse of [`Options::inline`]: `(?i-u)ok` becomes `ok` with `caseless`. Tries candidates
/// from the simplest up, and returns the first candidate that converts back to `regex`.
fn to_pcre(regex: &str) -> Option<Pcre> {
    let flags = regex.strip_prefix("(?").and_then(|rest| rest.split_once(')'));
    let known = |flags: &str| flags.chars().all(|c| "imsxU-u".contains(c));
    let stripped = flags.filter(|(flags, _)| known(flags));
    let candidates = stripped.into_iter().chain([("", regex)]);
    for (flags, body) in candidates {
        let given: Vec<&str> =
            FLAGS.iter().filter(|(_, flag)| flags.contains(*flag)).map(|(word, _)| *word).collect();
        let plain = body.replace("\\n?$", "$");
        let endings: [(&str, &[&str]); 3] =
            [(&plain, &[]), (body, &[]), (body, &["dollar_endonly"])];
        for (text, ending) in endings {
            for utf in [&[][..], &["utf"][..]] {
                let options: Vec<&'static str> =
                    given.iter().chain(ending).chain(utf).copied().collect();
                if reads_as(&options, text, regex) && is_pcre(text) {
                    return Some(Pcre { regex: text.to_owned(), options });
                }
            }
        }
    }
    None
}

fn reads_as(options: &[&str], text: &str, regex: &str) -> bool {
    let mut read = Options::default();
    options.iter().all(|option| read.add(option).is_ok()) && read.inline(text) == regex
}

/// Whether the pattern avoids syntax that PCRE2 lacks or reads differently: the inline `u` flag,
/// and set operations such as `[a-z&&[^x]]`.
fn is_pcre(text: &str) -> bool {
    let flags = text.split("(?").skip(1).map(|rest| rest.split([':', ')']).next().unwrap_or(""));
    let switches = flags.into_iter().any(|flags| {
        flags.contains('u') && flags.chars().all(|c| c.is_ascii_alphabetic() || c == '-')
    });
    !switches && !["&&", "--", "~~"].iter().any(|set| text.contains(set))
}
