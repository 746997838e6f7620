//! `SMTP_CHECK`: the mail server must send a 220 greeting, accept HELO with 250, and reply to QUIT.
//!
//! As in keepalived, any reply to QUIT passes, and every host of the check must pass in turn.
//! Unlike in keepalived, replies may have several lines, and the timeout covers a whole reply, not
//! each packet.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_dataplane_core::health::wire::smtp::{CompleteReply, Malformed, ReplyParser};
use leasehold_model::{SmtpCheck, SmtpHost};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{CheckError, Target, awake, is_local, tcp};

/// A step of the SMTP session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Hello,
    Helo,
    Quit,
}

impl Step {
    /// The expected status code. `None`: any code passes.
    fn wanted(self) -> Option<u16> {
        match self {
            Self::Hello => Some(220),
            Self::Helo => Some(250),
            Self::Quit => None,
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Self::Hello => "greeting",
            Self::Helo => "reply to HELO",
            Self::Quit => "reply to QUIT",
        })
    }
}

/// What is wrong with a mail server, and at which step of the session.
#[derive(Debug, thiserror::Error)]
pub enum SmtpError {
    #[error("{0}: the {1} is `{2}`, but status {3} was expected")]
    Status(SocketAddr, Step, String, u16),
    #[error("{0}: invalid {1}: {2}")]
    Malformed(SocketAddr, Step, Malformed),
    #[error("{0}: no complete {1} within {2:?}{3}")]
    Timeout(SocketAddr, Step, Duration, PartialLine),
    #[error("{0}: the server closed the connection before the {1} was complete{2}")]
    Closed(SocketAddr, Step, PartialLine),
    #[error("{0}: cannot read the {1}: {2}")]
    Broken(SocketAddr, Step, io::Error),
}

/// The incomplete reply line received so far, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartialLine(Option<String>);

impl fmt::Display for PartialLine {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(line) => write!(to, " (received `{line}`)"),
            None => Ok(()),
        }
    }
}

#[derive(Debug)]
pub(super) struct Hosts {
    helo: String,
    hosts: Vec<SmtpHost>,
}

impl Hosts {
    pub(super) fn new(check: &SmtpCheck) -> Self {
        Self { helo: format!("HELO {}\r\n", check.helo_name), hosts: check.hosts.clone() }
    }

    pub(super) async fn probe(&self, target: &Target) -> Result<(), CheckError> {
        if self.hosts.is_empty() {
            return self.run_session(target).await;
        }
        for SmtpHost { connect, source } in &self.hosts {
            let host = Target { address: *connect, source: source.clone(), ..target.clone() };
            self.run_session(&host).await?;
        }
        Ok(())
    }

    async fn run_session(&self, host: &Target) -> Result<(), CheckError> {
        let mut session = Session { host, stream: tcp::connect(host).await? };
        session.step(Step::Hello, "").await?;
        session.step(Step::Helo, &self.helo).await?;
        session.step(Step::Quit, "QUIT\r\n").await
    }
}

struct Session<'a> {
    host: &'a Target,
    stream: TcpStream,
}

impl Session<'_> {
    /// Sends `command` and checks the reply.
    async fn step(&mut self, step: Step, command: &str) -> Result<(), CheckError> {
        let Target { address, limit, .. } = *self.host;
        let mut reply = ReplyParser::default();
        let received = awake::within(limit, self.reply(step, command, &mut reply)).await;
        let late = || SmtpError::Timeout(address, step, limit, PartialLine(reply.unfinished()));
        let CompleteReply { status, text } = received.unwrap_or_else(|| Err(late().into()))?;
        match step.wanted() {
            Some(wanted) if wanted != status => {
                Err(SmtpError::Status(address, step, text, wanted).into())
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn reply(
        &mut self,
        step: Step,
        command: &str,
        reply: &mut ReplyParser,
    ) -> Result<CompleteReply, CheckError> {
        let address = self.host.address;
        let broken = |error| {
            if is_local(&error) {
                return CheckError::Unknown(address, error);
            }
            SmtpError::Broken(address, step, error).into()
        };
        self.stream.write_all(command.as_bytes()).await.map_err(broken)?;
        let mut packet = [0; 512];
        loop {
            let length = self.stream.read(&mut packet).await.map_err(broken)?;
            if length == 0 {
                return Err(
                    SmtpError::Closed(address, step, PartialLine(reply.unfinished())).into()
                );
            }
            let answer = reply.handle_bytes(&packet[..length]);
            if let Some(answer) = answer.map_err(|why| SmtpError::Malformed(address, step, why))? {
                return Ok(answer);
            }
        }
    }
}
