//! Tests encodings, line ends, and characters pasted from web pages or word processors.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use leasehold_model::Config;
use leasehold_node_config::keepalived::{self, NoIncludes, Source};
use leasehold_node_config::text::decode;
use leasehold_node_config::{Diagnostic, document};

fn instance_conf(line: &str) -> String {
    format!(
        "vrrp_instance a {{\n{line}\ninterface eth0\nvirtual_router_id 1\n\
         virtual_ipaddress {{\n10.0.0.1/24\n}}\n}}\n"
    )
}

fn instance_toml(line: &str) -> String {
    let vips = if line.contains("virtual_ipaddress") { "" } else { "virtual_ipaddress = []\n" };
    format!("[instance.a]\n{line}\ninterface = 'eth0'\nvirtual_router_id = 1\n{vips}")
}

fn conf(line: &str) -> (Option<Config>, Vec<String>) {
    let source = Source { node: None, file: "f", text: &instance_conf(line) };
    let (config, all) = keepalived::to_config(&[source], &NoIncludes);
    (config, messages(&all))
}

fn toml(line: &str) -> (Option<Config>, Vec<String>) {
    let (config, all) = document::parse_toml("f", &instance_toml(line));
    (config, messages(&all))
}

fn messages(all: &[Diagnostic]) -> Vec<String> {
    all.iter().map(|diagnostic| diagnostic.to_string().replace("\n  hint:", ";")).collect()
}

fn password(word: &str) -> String {
    let (config, _) = conf(&format!("authentication {{\nauth_type PASS\nauth_pass {word}\n}}"));
    config.unwrap().instances["a"].authentication.clone().unwrap().auth_pass
}

#[test]
fn every_encoding_and_line_end_gives_the_same_text() {
    let text = "# grün 🌍\na\n\nb\n";
    for end in ["\n", "\r\n", "\r", "\r\r\n"] {
        let saved = text.replace('\n', end);
        assert_eq!(decode(saved.as_bytes()), text);
        let marked = format!("\u{feff}{saved}");
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            for saved in [&saved, &marked] {
                assert_eq!(decode(&Vec::from_iter(saved.encode_utf16().flat_map(order))), text);
            }
        }
        for order in [u32::to_le_bytes, u32::to_be_bytes] {
            assert_eq!(
                decode(&Vec::from_iter(marked.chars().map(u32::from).flat_map(order))),
                text
            );
        }
    }
    assert_eq!(decode(b"# a\rb\nc\n"), "# a\rb\nc\n");
    assert_eq!(decode(b"\xff\xfea\0b"), "a\u{fffd}");
}

#[test]
fn latin_1_is_an_error_only_outside_comments() {
    assert_eq!(document::undecoded("f", &decode(b"a = 1 # gr\xfcn")), None);
    let error = document::undecoded("f", &decode(b"\na = '#gr\xfcn'")).unwrap();
    assert_eq!(
        messages(&[error]),
        ["f:2:9: error: the text is not valid UTF-8; save the file as UTF-8"]
    );
}

#[test]
fn a_pasted_character_in_toml_is_named_once() {
    let space = "this is a non-breaking space (U+00A0); write a plain space";
    for (line, column, error) in [
        ("priority\u{a0}= 1", 9, space),
        ("'ü' =\u{a0}1", 6, space),
        ("notify = “/bin/a b”", 10, "“ is a typographic quote; write \""),
        ("notify = \"/a”", 13, "” is a typographic quote; write \""),
        ("\u{200b}priority = 1", 1, "this is an invisible character (U+200B); delete it"),
        ("```toml", 1, "``` is Markdown, not TOML; remove this line"),
    ] {
        assert_eq!(toml(line).1, [format!("f:2:{column}: error: {error}")]);
    }
}

#[test]
fn a_pasted_character_in_a_conf_is_named_once() {
    for (line, error) in [
        ("notify “/bin/a b”", "f:2:8: error: “ is a typographic quote; write \""),
        ("notify \"/bin/a b”", "f:2:17: error: ” is a typographic quote; write \""),
        ("notify ‘/bin/a b’", "f:2:8: error: ‘ is a typographic quote; write '"),
    ] {
        let (_, mut messages) = conf(line);
        messages.retain(|message| message.contains("error"));
        assert_eq!(messages, [error]);
    }
    for line in ["\u{a0}\n\u{a0}priority\u{a0}7", "\u{200b}priority 7 # “so”"] {
        let (config, messages) = conf(line);
        assert_eq!(config, conf("priority 7").0);
        assert!(messages.len() == 1 && messages[0].contains("(U+"), "{messages:?}");
    }
    assert!(conf("notify \"/bin/a –x\"").1.concat().contains("– is a typographic dash"));
    assert_eq!(password("“a”"), "“a”");
}

#[test]
fn apostrophes_quote_only_commands() {
    for word in ["'abc'", "a'b'c", "'abc", "it's"] {
        assert_eq!(password(word), word);
    }
    assert_eq!(conf("notify '/bin/a b'"), conf("notify \"/bin/a b\""));
}

#[test]
fn a_vip_may_be_written_as_in_keepalived() {
    let vip = |text| toml(&format!("virtual_ipaddress = [{text}]"));
    let table = vip("{ address = '10.0.0.1/24', dev = 'eth1', scope = 'link' }").0.unwrap();
    for line in ["'10.0.0.1/24 dev eth1 scope link'", "'10.0.0.1/24@eth1 scope link'"] {
        assert_eq!(vip(line).0.as_ref(), Some(&table));
    }
    assert_eq!(vip("'10.0.0.1 dev'").1, ["f:2:22: error: `dev` needs a value"]);
    assert!(vip("{ address = '10.0.0.1', interface = 'eth1' }").1[0].ends_with("mean dev?"));
}

#[test]
fn every_setting_that_nftables_lacks_is_reported_with_its_line() {
    let lines = |all: Vec<Diagnostic>| {
        Vec::from_iter(all.into_iter().map(|diagnostic| diagnostic.place.unwrap().line))
    };
    let text = "[[virtual_server]]\naddress = '10.0.0.1:80'\nlb_algo = 'lc'\nlb_kind = 'DR'\n";
    assert_eq!(lines(document::nftables_errors("f", text)), [3, 4]);
    let text = "virtual_server 10.0.0.1 80 {\nprotocol TCP\nlb_algo lc\nlb_kind DR\n}\n".to_owned()
        + &instance_conf("");
    let source = Source { node: None, file: "f", text: &text };
    assert_eq!(lines(keepalived::nftables_errors(&[source], &NoIncludes)), [3, 4]);
}

#[test]
fn double_braces_in_a_comment_or_in_a_format_make_no_template() {
    for line in ["# {{ managed }}", "notify \"/bin/docker inspect -f '{{.State.Running}}' a\""] {
        assert!(conf(line).0.is_some(), "{line}");
    }
    for line in ["priority {{ p }} # a", "notify \"/bin/curl -f {{ url }}\""] {
        assert!(conf(line).1[0].contains("template"), "{line}");
    }
}
