//! Reads `HTTP_GET` and `SSL_GET`: the URLs to request and the responses to expect.

use leasehold_model::{Digest, HttpCheck, Pattern, Sni, TlsCheck, Trust, Url};

use super::Lower;
use super::check::CheckDraft;
use super::value::number;
use crate::document::checks;
use crate::document::hex;
use crate::keepalived::keywords::{self, Block};
use crate::keepalived::pcre::{self, Options};
use crate::keepalived::report::{At, Pos};
use crate::keepalived::syntax::Statement;

/// The `regex*` lines of a `url`, which may come in any order.
#[derive(Default)]
struct PatternDraft {
    regex: Option<At<String>>,
    options: Options,
    no_match: bool,
    min_offset: Option<At<u32>>,
    max_offset: Option<At<u32>>,
}

impl Lower<'_> {
    pub(super) fn http(&mut self, lines: &mut CheckDraft<'_>) -> Option<HttpCheck> {
        let name = lines.statement.keyword.text.clone();
        let secure = name == "SSL_GET";
        let mut http = HttpCheck::default();
        let mut host = None;
        let mut sni = None;
        let mut sni_name = None;
        for line in std::mem::take(&mut lines.own) {
            let word = line.name();
            match word {
                "url" => {
                    if let Some(url) = self.url(line, lines, http.urls.len()) {
                        http.urls.push(url);
                    }
                }
                "virtualhost" => host = self.text(line),
                "nb_get_retry" => self.retry(line, 0, &mut lines.times),
                "http_protocol" => {
                    // keepalived accepts `1.0c` for `1.0C`. HTTP/2 is Leasehold's addition.
                    http.version = self.choice(line, &checks::VERSIONS).unwrap_or(http.version);
                }
                "enable_sni" | "sni_name" if !secure => {
                    let message =
                        format!("`{word}` has no effect in HTTP_GET, which does not use TLS");
                    self.report.warn(line.keyword.at, message, "use SSL_GET for HTTPS");
                }
                "enable_sni" => sni = self.switch(line),
                // Without a value, the virtual host is sent as the server name.
                "sni_name" => {
                    sni = Some(true);
                    if !line.arguments.is_empty() {
                        sni_name = self.text(line);
                        lines.place(&["tls", "sni"], line.keyword.at);
                    }
                }
                _ => {}
            }
        }
        if http.urls.is_empty() {
            let message = format!("{name} without a url is ignored, as in keepalived");
            self.report.warn(
                lines.statement.keyword.at,
                message,
                "add a url, for example url { path / }",
            );
            return None;
        }
        for url in &mut http.urls {
            url.virtualhost = url.virtualhost.take().or_else(|| host.clone());
        }
        let sni = match (sni, sni_name) {
            (None | Some(false), _) => Sni::Off,
            (Some(true), None) => Sni::Virtualhost,
            (Some(true), Some(name)) => Sni::Name(name),
        };
        http.tls = secure.then_some(TlsCheck { sni, trust: Trust::Any, ..TlsCheck::default() });
        Some(http)
    }

    /// `index` is the number of this URL in the check.
    fn url(
        &mut self,
        statement: &Statement,
        lines: &mut CheckDraft<'_>,
        index: usize,
    ) -> Option<Url> {
        let mut path = None;
        let mut url = Url::default();
        let mut draft = PatternDraft::default();
        let block = self.block(statement)?;
        let index = index.to_string();
        lines.place(&["url", &index], statement.keyword.at);
        for line in self.effective_lines(Block::Url, block) {
            if self.is_placeholder(line) {
                continue;
            }
            let offset = number(0, u32::MAX - 1);
            match line.name() {
                "path" => path = self.text(line),
                "virtualhost" => url.virtualhost = self.text(line),
                "status_code" => self.status_code(line, &mut url),
                "digest" => url.digest = self.digest(line),
                "regex" => {
                    if let Some(word) = self.argument(line) {
                        draft.regex = Some(At { value: word.unescaped(), at: word.at });
                    }
                }
                "regex_no_match" => {
                    self.no_block(line);
                    draft.no_match = true;
                }
                "regex_options" => self.regex_options(line, &mut draft.options),
                "regex_min_offset" => draft.min_offset = self.located(line, "a number", offset),
                "regex_max_offset" => draft.max_offset = self.located(line, "a number", offset),
                _ => continue,
            }
            lines.place(&["url", &index, keywords::toml_key(line.name())], line.keyword.at);
        }
        url.regex = self.pattern(draft, statement.keyword.at);
        let Some(path) = path else {
            let message = "a url without a path is ignored, as in keepalived";
            self.report.warn(statement.keyword.at, message, "add a path, for example path /");
            return None;
        };
        Some(Url { path, ..url })
    }

    fn status_code(&mut self, line: &Statement, url: &mut Url) {
        for word in &line.arguments {
            match checks::status_codes(&word.text) {
                Some(range) => url.status_code.push(range),
                None => {
                    let message = format!("status_code {:?} is not a valid status code", word.text);
                    let hint = "expected 100 to 999, or a range such as 200-299";
                    self.report.error(word.at, message, hint);
                }
            }
        }
    }

    fn digest(&mut self, line: &Statement) -> Option<Digest> {
        let read = |text: &str| hex::digest(&format!("md5:{text}"));
        self.value(line, "32 hexadecimal digits, as genhash prints them", read)
    }

    fn regex_options(&mut self, line: &Statement, options: &mut Options) {
        self.no_block(line);
        for word in &line.arguments {
            match options.add(&word.text) {
                Ok(()) => {}
                Err(pcre::Refused::Unknown) => {
                    let message =
                        format!("unknown option {} in regex_options is ignored", word.text);
                    let near = pcre::nearest_option(&word.text);
                    let hint = near.map(|near| format!("did you mean {near}?"));
                    self.report.warn(word.at, message, hint.as_deref().unwrap_or_default());
                }
                Err(pcre::Refused::Unsupported { why, hint }) => {
                    let message = format!("regex_options {} is not supported: {why}", word.text);
                    self.report.error(word.at, message, hint);
                }
                Err(pcre::Refused::NoEffect { why }) => {
                    let message = format!("regex_options {} has no effect: {why}", word.text);
                    self.report.warn(word.at, message, "remove it");
                }
            }
        }
    }

    fn pattern(&mut self, draft: PatternDraft, at: Pos) -> Option<Pattern> {
        let PatternDraft { regex, options, no_match, min_offset, max_offset } = draft;
        let Some(regex) = regex else {
            let idle = no_match || min_offset.is_some() || max_offset.is_some();
            if idle || options != Options::default() {
                let message = "the regex_* settings have no effect without regex";
                self.report.warn(at, message, "add a pattern, for example regex \"it works\"");
            }
            return None;
        };
        if pcre::is_possessive(&regex.value) {
            let message =
                "Leasehold treats a possessive quantifier, such as ++, as an ordinary greedy one";
            let hint = "check the pattern; it may match more text in Leasehold than in keepalived";
            self.report.warn(regex.at, message, hint);
        }
        let least = min_offset.as_ref().map_or(0, |offset| offset.value);
        // keepalived's maximum offset is inclusive; the model's is exclusive, with 0 for no limit.
        let most = max_offset.as_ref().map_or(0, |offset| offset.value + 1);
        let backwards = most != 0 && least >= most;
        if let (true, Some(offset)) = (backwards, &max_offset) {
            let message = format!(
                "regex_max_offset {} is below regex_min_offset {least}: both are ignored, as in \
                 keepalived",
                offset.value
            );
            self.report.warn(offset.at, message, "set regex_max_offset above regex_min_offset");
        }
        let (min_offset, max_offset) = if backwards { (0, 0) } else { (least, most) };
        let regex = options.inline(&regex.value);
        Some(Pattern { regex, no_match, min_offset, max_offset })
    }
}
