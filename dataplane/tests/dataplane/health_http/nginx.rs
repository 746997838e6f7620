//! HTTP checks against Debian's nginx.

use std::fs;
use std::process::Command;

use leasehold_dataplane::health::{CheckError, HttpFault};
use leasehold_model::{Digest, HttpCheck, HttpVersion, Pattern, Url};
use sha2::{Digest as _, Sha256};

use super::server::Nginx;
use super::{ask, fault, own_network, pages, url};

/// A page whose whole body is `body`, where a dot may be any character.
pub(crate) fn with_exact_body(body: &str) -> Vec<Url> {
    let regex = format!("^{}$", body.replace('|', r"\|"));
    let regex = Some(Pattern { regex, no_match: false, min_offset: 0, max_offset: 0 });
    vec![Url { regex, ..url("/") }]
}

#[test]
fn nginx_receives_the_configured_request() {
    own_network();
    let servers = r#"server { listen 8080; return 200 "$server_protocol|$http_host|$http_connection"; }
        server { listen 8081 http2; return 200 "$server_protocol|$host|$scheme"; }"#;
    let mut nginx = Nginx::start(servers, |_| ());
    let (http1, http2) = (nginx.at(8080), nginx.at(8081));
    for (version, address, body) in [
        (HttpVersion::Http10, http1, "HTTP/1.0|www.example.com|"),
        (HttpVersion::Http10Close, http1, "HTTP/1.0|www.example.com|close"),
        (HttpVersion::Http11, http1, "HTTP/1.1|www.example.com|close"),
        (HttpVersion::Http2, http2, "HTTP/2.0|www.example.com|http"),
    ] {
        ask(HttpCheck { version, ..pages(with_exact_body(body)) }, address).expect(body);
        let wrong = fault(ask(HttpCheck { version, ..pages(with_exact_body("no")) }, address));
        assert!(matches!(wrong, HttpFault::NoMatch), "{body}: {wrong}");
    }
}

/// A check must accept the digest that keepalived's `genhash` prints for the page.
#[test]
fn a_digest_is_as_genhash_prints_it() {
    own_network();
    // SSI makes the HTTP/1.1 response chunked. The page is larger than HTTP/2's initial window.
    let servers = "server { listen 8080; ssi on; ssi_types text/plain; default_type text/plain; }
        server { listen 8081 http2; }";
    let page: Vec<u8> = (0..300_000_u32).flat_map(|n| n.to_string().into_bytes()).collect();
    let mut nginx =
        Nginx::start(servers, |dir| fs::write(dir.join("page"), &page).expect("a file"));
    let (http1, http2) = (nginx.at(8080), nginx.at(8081));
    let output = Command::new("genhash")
        .args(["-s", "127.0.0.1", "-p", "8080", "-u", "/page"])
        .output()
        .expect("apt-get install keepalived");
    let printed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    let hex = printed.rsplit(['=', ' ']).next().unwrap_or_default();
    assert_eq!(hex.len(), 32, "{output:?}");
    let byte = |nth: usize| u8::from_str_radix(&hex[2 * nth..2 * nth + 2], 16).expect("digits");
    let md5 = Digest::Md5(std::array::from_fn(byte));
    let sha256 = Digest::Sha256(Sha256::digest(&page).into());
    for digest in [md5, sha256] {
        let check = || pages(vec![Url { digest: Some(digest), ..url("/page") }]);
        for (version, address) in [
            (HttpVersion::Http10, http1),
            (HttpVersion::Http10Close, http1),
            (HttpVersion::Http11, http1),
            (HttpVersion::Http2, http2),
        ] {
            ask(HttpCheck { version, ..check() }, address).expect("the same");
        }
        fs::write(nginx.dir().join("page"), "another").expect("a file");
        for (version, address) in [(HttpVersion::Http11, http1), (HttpVersion::Http2, http2)] {
            let asked = fault(ask(HttpCheck { version, ..check() }, address));
            assert!(matches!(asked, HttpFault::Digest(_)), "{asked}");
        }
        fs::write(nginx.dir().join("page"), &page).expect("a file");
    }
}

#[test]
fn a_stopped_nginx_fails_and_a_restarted_nginx_passes() {
    own_network();
    let servers = "server { listen 8080; location = /gone { return 410; } return 200 well; }";
    let mut nginx = Nginx::start(servers, |_| ());
    let address = nginx.at(8080);
    ask(pages(vec![url("/")]), address).expect("the check passes");
    drop(nginx);
    let refused = ask(pages(vec![url("/")]), address);
    assert!(matches!(refused, Err(CheckError::Connect(..))), "{refused:?}");
    let mut nginx = Nginx::start(servers, |_| ());
    ask(pages(vec![url("/")]), nginx.at(8080)).expect("it is back");
}
