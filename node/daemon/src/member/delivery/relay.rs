//! The dialogue with a mail relay (RFC 5321).
//!
//! lettre's client is not used: it panics at a blank line in the reply to EHLO, and buffers a line
//! of any length. Either would end each director in turn, as it tries to send the same alert.

use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use super::Refused;
use crate::support::http::Client;

/// The limit for all lines of a reply, as in Postfix.
const REPLY_BYTES_MAX: u64 = 100_000;
const CHARACTERS_SHOWN: usize = 280;

/// The first digits of the positive replies.
const DONE: u16 = 2;
const GO_ON: u16 = 3;

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection to a relay. The caller limits the time.
pub(super) struct Relay {
    stream: BufReader<Box<dyn Stream>>,
    /// The lines of the last reply to EHLO.
    extensions: Vec<String>,
}

impl Relay {
    pub(super) fn over(stream: impl Stream + 'static) -> Self {
        Self { stream: BufReader::new(Box::new(stream)), extensions: Vec::new() }
    }

    /// Whatever the relay has sent in the clear is forgotten (RFC 3207, 4.2).
    pub(super) async fn encrypt(self, client: &Client, host: &str) -> anyhow::Result<Self> {
        Ok(Self::over(client.encrypt(host, self.stream.into_inner()).await?))
    }

    pub(super) async fn read_banner(&mut self) -> anyhow::Result<()> {
        self.reply(DONE).await.map(drop)
    }

    pub(super) async fn hello(&mut self, name: &ClientId) -> anyhow::Result<()> {
        self.extensions = self.ask(&format!("EHLO {name}"), DONE).await?;
        Ok(())
    }

    pub(super) async fn ask_for_tls(&mut self) -> anyhow::Result<()> {
        ensure!(self.offers("STARTTLS", None), "STARTTLS is not supported on this server");
        self.ask("STARTTLS", DONE).await.map(drop)
    }

    pub(super) async fn log_in(&mut self, user: &str, password: &str) -> anyhow::Result<()> {
        if self.offers("AUTH", Some("PLAIN")) {
            let login = STANDARD.encode(format!("\0{user}\0{password}"));
            return self.ask(&format!("AUTH PLAIN {login}"), DONE).await.map(drop);
        }
        ensure!(self.offers("AUTH", Some("LOGIN")), "it offers neither AUTH PLAIN nor AUTH LOGIN");
        self.ask("AUTH LOGIN", GO_ON).await?;
        self.ask(&STANDARD.encode(user), GO_ON).await?;
        self.ask(&STANDARD.encode(password), DONE).await.map(drop)
    }

    /// Names the sender. The recipients and the text follow.
    pub(super) async fn begin(&mut self, message: &Message) -> anyhow::Result<()> {
        let envelope = message.envelope();
        let mut from =
            format!("MAIL FROM:<{}>", envelope.from().context("the mail has no sender")?);
        if !from.is_ascii() || envelope.to().iter().any(|to| !to.to_string().is_ascii()) {
            ensure!(self.offers("SMTPUTF8", None), "it accepts only addresses in ASCII");
            from += " SMTPUTF8";
        }
        if !message.formatted().is_ascii() {
            ensure!(self.offers("8BITMIME", None), "it accepts only mail in ASCII");
            from += " BODY=8BITMIME";
        }
        self.ask(&from, DONE).await.map(drop)
    }

    /// A refusal concerns only this recipient (RFC 5321, 3.3).
    pub(super) async fn add_recipient(&mut self, to: &Address) -> anyhow::Result<()> {
        self.ask(&format!("RCPT TO:<{to}>"), DONE).await.map(drop)
    }

    /// From here on the relay may deliver the mail, even before [`Self::read_acceptance`].
    pub(super) async fn write_text(&mut self, message: &Message) -> anyhow::Result<()> {
        let text = String::from_utf8(message.formatted())?;
        self.ask("DATA", GO_ON).await?;
        self.write(&(text.replace("\r\n.", "\r\n..") + "\r\n.")).await
    }

    pub(super) async fn read_acceptance(&mut self) -> anyhow::Result<()> {
        self.reply(DONE).await.map(drop)
    }

    pub(super) async fn quit(mut self) -> anyhow::Result<()> {
        self.ask("QUIT", DONE).await.map(drop)
    }

    fn offers(&self, extension: &str, option: Option<&str>) -> bool {
        self.extensions.iter().any(|line| {
            let mut words = line.split_whitespace();
            words.next().is_some_and(|word| word.eq_ignore_ascii_case(extension))
                && option.is_none_or(|option| words.any(|word| word.eq_ignore_ascii_case(option)))
        })
    }

    async fn ask(&mut self, command: &str, expected: u16) -> anyhow::Result<Vec<String>> {
        self.write(command).await?;
        self.reply(expected).await
    }

    async fn write(&mut self, line: &str) -> anyhow::Result<()> {
        self.stream.write_all(format!("{line}\r\n").as_bytes()).await?;
        Ok(self.stream.flush().await?)
    }

    /// The lines of the next reply, without its code, whose first digit must be `expected`.
    async fn reply(&mut self, expected: u16) -> anyhow::Result<Vec<String>> {
        let mut rest = (&mut self.stream).take(REPLY_BYTES_MAX);
        let mut lines = Vec::new();
        let code = loop {
            let mut line = Vec::new();
            rest.read_until(b'\n', &mut line).await?;
            ensure!(rest.limit() > 0, "its reply is too long");
            ensure!(line.ends_with(b"\n"), "it closed the connection");
            let line = String::from_utf8_lossy(&line);
            let code = line.get(..3).and_then(|code| code.parse::<u16>().ok());
            let code = code.with_context(|| format!("its reply is not SMTP: {}", shown(&line)))?;
            lines.push(line.get(4..).unwrap_or_default().trim().to_owned());
            if line.get(3..4) != Some("-") {
                break code;
            }
        };
        let why = shown(&lines.join(" "));
        match code / 100 {
            digit if digit == expected => Ok(lines),
            5 => Err(Refused(format!("permanent error ({code}): {why}")).into()),
            4 => bail!("transient error ({code}): {why}"),
            _ => bail!("unexpected reply ({code}): {why}"),
        }
    }
}

fn shown(reply: &str) -> String {
    reply.trim().replace(char::is_control, " ").chars().take(CHARACTERS_SHOWN).collect()
}

#[cfg(test)]
mod tests {
    use tokio::io::{duplex, join, repeat, sink};

    use super::*;

    #[tokio::test]
    async fn a_mail_passes_a_relay_with_odd_replies() {
        let (near, mut far) = duplex(4096);
        let replies = b"250-B\xfcro\r\n250- \r\n250-\t\n250-auth login\r\n250\r\n\
            334 a\r\n334 b\r\n235\r\n250\r\n250\r\n354\r\n250\r\n221\r\n";
        far.write_all(replies).await.unwrap();
        let message = Message::builder()
            .from("a@example.org".parse().unwrap())
            .to("b@example.org".parse().unwrap());
        let mut relay = Relay::over(near);
        relay.hello(&ClientId::Domain("ds1".to_owned())).await.unwrap();
        relay.log_in("u", "p").await.unwrap();
        let message = message.body("one\n.\ntwo".to_owned()).unwrap();
        relay.begin(&message).await.unwrap();
        relay.add_recipient(&message.envelope().to()[0]).await.unwrap();
        relay.write_text(&message).await.unwrap();
        relay.read_acceptance().await.unwrap();
        relay.quit().await.unwrap();
        let mut sent = String::new();
        far.read_to_string(&mut sent).await.unwrap();
        assert!(sent.starts_with("EHLO ds1\r\nAUTH LOGIN\r\ndQ==\r\ncA==\r\nMAIL"), "{sent}");
        assert!(sent.ends_with("one\r\n..\r\ntwo\r\n.\r\nQUIT\r\n"), "{sent}");
    }

    #[tokio::test]
    async fn a_broken_or_endless_reply_is_an_error() {
        for reply in ["", "\r\n", "22\u{fc}\r\n", "220-more\r\n", "220 cut", "354 early\r\n"] {
            let result = Relay::over(join(reply.as_bytes(), sink())).read_banner().await;
            assert!(!result.unwrap_err().is::<Refused>(), "{reply:?}");
        }
        let endless = Relay::over(join(repeat(b'2'), sink())).read_banner().await;
        assert_eq!(endless.unwrap_err().to_string(), "its reply is too long");
    }
}
