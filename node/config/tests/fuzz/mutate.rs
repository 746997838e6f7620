//! Makes almost valid input: test data with changed bytes, words and lines, and with inserted
//! fragments that are costly to expand.

use std::fs;
use std::path::Path;

use leasehold_node_config::keepalived;
use leasehold_random::{Random, fuzz};

/// Fragments that expand enormously, leave something unclosed, or are special to a parser.
const BOMBS: [&str; 24] = [
    "~SEQ(A, 1, 60000) ",
    "~SEQ(A, 1, 300) ~SEQ(B, 1, 300) ",
    "~SEQx(A, 0xffffffff) x\n",
    "~SEQ(A, -9223372036854775808, 9223372036854775807) x\n",
    "~LST({A, B}, {1, 2}, {3}) ${A}${B} ",
    "~LST(A, 1, 2, 3) ~LST(B, ${A}, ${A}) ",
    "$A=${A}${A}\n$A\n",
    "$A=$B $B\n$B=$C $C\n$C=$A\n$A\n",
    "$X= \\\n",
    "include x.conf\n",
    "include {a,b{c,d},}*.conf\n",
    "@ds1 ",
    "@^ds1 ",
    "${_RANDOM 1 9}",
    "${_INSTANCE}",
    "{ { { { { { { {\n",
    "} } }\n",
    "\"",
    "'",
    "\\",
    "\u{feff}",
    "\0",
    "virtual_server_group g {\n0.0.0.0-255.255.255.255 80\n}\n",
    "[[virtual_server]]\n[a.b]\nc.d = [[1, { e = [] }]]\n",
];

const VALUES: [&str; 16] = [
    "0",
    "1",
    "-1",
    "255",
    "256",
    "65536",
    "4294967296",
    "18446744073709551616",
    "0.0000001",
    "1e400",
    "fe80::1/129",
    "10.0.0.1/24",
    "::/0",
    "::ffff:10.0.0.1",
    "true",
    "eth0:label-that-is-too-long",
];

pub(super) struct Texts {
    pub(super) conf: Vec<String>,
    toml: Vec<String>,
    words: Vec<&'static str>,
}

impl Texts {
    pub(super) fn read(data: &Path) -> Self {
        let (mut conf, mut toml) = (Vec::new(), Vec::new());
        collect(data, &mut conf, &mut toml);
        assert!(conf.len() > 60 && toml.len() > 30, "{} and {}", conf.len(), toml.len());
        Self { conf, toml, words: keepalived::keywords().map(|keyword| keyword.name).collect() }
    }

    /// Picks one of the texts and mutates it in a few places.
    pub(super) fn mutated(&self, random: &mut Random, toml: bool) -> String {
        let texts = if toml { &self.toml } else { &self.conf };
        let mut text = part(&texts[random.below(texts.len())], random);
        for _ in 0..=random.below(6) {
            text = self.change(text, texts, random);
        }
        // The parsers take `&str`; the CLI also replaces invalid UTF-8 first.
        String::from_utf8_lossy(&text).into_owned()
    }

    fn change(&self, mut text: Vec<u8>, texts: &[String], random: &mut Random) -> Vec<u8> {
        let at = random.below(text.len());
        let end = (at + random.below(40)).min(text.len());
        match random.below(12) {
            0..=2 => {
                let other = &texts[random.below(texts.len())];
                fuzz::mutate(random, &mut text, other.as_bytes());
            }
            3 => insert(&mut text, at, random.pick(&BOMBS)),
            4 => {
                let start = line(&text, at);
                insert(&mut text, start, random.pick(&BOMBS));
            }
            5 => {
                let word = format!("\n{} {} ", random.pick(&self.words), random.pick(&VALUES));
                let start = line(&text, at);
                insert(&mut text, start, &word);
            }
            6 => replace_word(&mut text, at, random.pick(&VALUES)),
            7 => replace_word(&mut text, at, random.pick(&self.words)),
            8 => {
                let other = part(&texts[random.below(texts.len())], random);
                text.splice(at..end, other);
            }
            9 => swap_lines(&mut text, at, random),
            10 => {
                let brace = [b'{', b'}', b'\n', b'[', b'=', b'"', b'#'];
                text.insert(at, brace[random.below(brace.len())]);
            }
            _ => insert(&mut text, at, &"a {\n".repeat(1 << random.below(12))),
        }
        text
    }
}

/// Usually cuts a long text down to a run of lines, to keep most rounds fast.
fn part(text: &str, random: &mut Random) -> Vec<u8> {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    if lines.len() < 150 || random.below(50) == 0 {
        return text.as_bytes().to_vec();
    }
    let start = random.below(lines.len() - 100);
    lines[start..start + 100].concat().into_bytes()
}

fn collect(folder: &Path, conf: &mut Vec<String>, toml: &mut Vec<String>) {
    let mut entries: Vec<_> =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    for path in entries {
        if path.is_dir() {
            collect(&path, conf, toml);
            continue;
        }
        let text = || String::from_utf8_lossy(&fs::read(&path).unwrap()).into_owned();
        match path.extension().and_then(|own| own.to_str()) {
            Some("conf" | "inc") => conf.push(text()),
            Some("toml") => toml.push(text()),
            Some(_) | None => {}
        }
    }
}

fn insert(text: &mut Vec<u8>, at: usize, what: &str) {
    text.splice(at..at, what.bytes());
}

/// The start of the line that contains byte `at`.
fn line(text: &[u8], at: usize) -> usize {
    text[..at].iter().rposition(|byte| *byte == b'\n').map_or(0, |index| index + 1)
}

fn replace_word(text: &mut Vec<u8>, at: usize, with: &str) {
    let space = |byte: &u8| byte.is_ascii_whitespace();
    let start = text[..at].iter().rposition(space).map_or(0, |index| index + 1);
    let end = text[at..].iter().position(space).map_or(text.len(), |index| at + index);
    text.splice(start..end, with.bytes());
}

fn swap_lines(text: &mut Vec<u8>, at: usize, random: &mut Random) {
    let other = line(text, random.below(text.len()));
    let start = line(text, at);
    let end =
        text[start..].iter().position(|byte| *byte == b'\n').map_or(text.len(), |i| start + i + 1);
    let moved: Vec<u8> = text.drain(start..end).collect();
    let other = other.min(text.len());
    text.splice(other..other, moved);
}
