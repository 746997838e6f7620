//! Signs requests to EC2 and S3, and reads their replies.

use std::time::SystemTime;

use anyhow::Context;
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, SignableBody, SignableRequest, SigningSettings,
};
use aws_sigv4::sign::v4::SigningParams;
use hyper::{Request, header};
use roxmltree::{Document, Node};

use super::http::printable;

pub(crate) const S3: &str = "s3";

/// Adds the headers of Signature Version 4.
pub(crate) fn sign(
    request: &mut Request<String>,
    credentials: &Credentials,
    region: &str,
    service: &str,
    now: SystemTime,
) -> anyhow::Result<()> {
    // The library would leave a default port out, unlike the header that is sent.
    let host = request.uri().authority().context("the URL has no host")?.as_str().parse()?;
    request.headers_mut().insert(header::HOST, host);
    let mut settings = SigningSettings::default();
    if service == S3 {
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    }
    let identity = credentials.clone().into();
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name(service)
        .time(now)
        .settings(settings)
        .build()?;
    let headers = request
        .headers()
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let body = SignableBody::Bytes(request.body().as_bytes());
    let signable =
        SignableRequest::new(request.method().as_str(), request.uri().to_string(), headers, body)?;
    let (instructions, _) =
        aws_sigv4::http_request::sign(signable, &parameters.into())?.into_parts();
    instructions.apply_to_request_http1x(request);
    Ok(())
}

/// The word in the first element called `name`.
pub(crate) fn find(xml: &str, name: &str) -> Option<String> {
    Document::parse(xml.trim_start())
        .ok()?
        .descendants()
        .find_map(|node| text(node, name))
        .map(printable)
}

pub(crate) fn text<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.children().find(|child| child.has_tag_name(name))?.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `post-vanilla` and `post-x-www-form-urlencoded` of AWS's test suite for Signature Version 4.
    #[test]
    fn signatures_match_the_published_examples() {
        let key = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
        let credentials = Credentials::new("AKIDEXAMPLE", key, None, None, "test");
        let now = humantime::parse_rfc3339("2015-08-30T12:36:00Z").unwrap();
        let post = || Request::post("https://example.amazonaws.com/");
        let digest = "9095672bbd1f56dfc5b65f3e153adc8731a4a654192329106275f4c7b24d0b6e";
        let form = post()
            .header("content-type", "application/x-www-form-urlencoded")
            .header("content-length", 13)
            .header("x-amz-content-sha256", digest);
        for (head, body, signature) in [
            (post(), "", "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b"),
            (
                form,
                "Param1=value1",
                "d3875051da38690788ef43de4db0d8f280229d82040bfac253562e56c3f20e0b",
            ),
        ] {
            let mut request = head.body(body.to_owned()).unwrap();
            sign(&mut request, &credentials, "us-east-1", "service", now).unwrap();
            let header = request.headers()["authorization"].to_str().unwrap();
            assert!(header.ends_with(&format!("Signature={signature}")), "{header}");
        }
    }
}
