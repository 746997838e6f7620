//! Reads an access key from a file in the format of `~/.aws/credentials`.

use std::path::Path;

use anyhow::Context;
use aws_credential_types::Credentials;

pub(super) async fn read(path: &Path) -> anyhow::Result<Credentials> {
    // The path is not shown, since the setting may be the key itself by mistake.
    let text = tokio::fs::read_to_string(path).await.context("reading credentials_file")?;
    parse(&text).context(
        "credentials_file needs aws_access_key_id and aws_secret_access_key under [default]",
    )
}

fn parse(text: &str) -> Option<Credentials> {
    let value = |wanted: &str| {
        let lines = text.lines().map(str::trim).skip_while(|line| *line != "[default]").skip(1);
        let mut pairs =
            lines.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(wanted))?;
        let word = value.split_whitespace().next()?;
        // The signing library panics if it can't put a value into a header.
        word.chars().all(|c| c.is_ascii_graphic()).then(|| word.to_owned())
    };
    let key = value("aws_access_key_id")?;
    let secret = value("aws_secret_access_key")?;
    Some(Credentials::new(key, secret, value("aws_session_token"), None, "credentials_file"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_profile_counts() {
        let text = "[a]\naws_access_key_id=x\n[default]\r\naws_access_key_id = key # ours\r\n\
                    aws_secret_access_key=c2U=\n[b]\naws_session_token = y";
        let found = parse(text).unwrap();
        let all = (found.access_key_id(), found.secret_access_key(), found.session_token());
        assert_eq!(all, ("key", "c2U=", None));
        assert!(parse(&text.replace("= key", "= k\u{1}")).is_none());
    }
}
