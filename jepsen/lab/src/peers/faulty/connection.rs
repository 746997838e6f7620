//! Serves one connection, correctly or with the selected fault.

use std::io::{BufRead, BufReader, Read, Result, Write};
use std::net::TcpStream;
use std::time::Duration;

use socket2::SockRef;

use super::{Behaviour, PAGE, Protocol, Shared};

/// The read timeout: longer than any checker takes to send its request or to close.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

const TRICKLE_EVERY: Duration = Duration::from_millis(500);

pub(super) fn serve(
    stream: TcpStream,
    protocol: Protocol,
    behaviour: Behaviour,
    shared: &Shared,
) -> Result<()> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let mut connection = Connection { stream, behaviour, shared };
    match protocol {
        Protocol::Http => connection.http(),
        Protocol::Smtp => connection.smtp(),
        Protocol::Plain => connection.send("well met, and no more\r\n"),
        Protocol::Tcp | Protocol::Dns | Protocol::Udp => connection.wait_for_the_end(),
    }
}

struct Connection<'a> {
    stream: TcpStream,
    behaviour: Behaviour,
    shared: &'a Shared,
}

impl Connection<'_> {
    fn http(&mut self) -> Result<()> {
        let mut lines = BufReader::new(self.stream.try_clone()?).lines();
        while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
        let (status, page) = match self.behaviour {
            Behaviour::Refusing => ("500 Internal Server Error", "No.\n"),
            Behaviour::WrongContent => ("200 OK", "All is otherwise.\n"),
            Behaviour::Healthy
            | Behaviour::NotAccepting
            | Behaviour::Stalling
            | Behaviour::Trickling
            | Behaviour::Resetting => ("200 OK", PAGE),
        };
        let length = page.len();
        write!(
            self.stream,
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {length}\r\n\
             Connection: close\r\n\r\n"
        )?;
        self.send(page)
    }

    fn smtp(&mut self) -> Result<()> {
        if self.behaviour == Behaviour::Refusing {
            return self.send("421 lab closing\r\n");
        }
        self.send("220 lab ready\r\n")?;
        let mut lines = BufReader::new(self.stream.try_clone()?).lines();
        while let Some(line) = lines.next().transpose()? {
            if line.to_ascii_uppercase().starts_with("QUIT") {
                return self.send("221 lab closing\r\n");
            }
            self.send("250 lab\r\n")?;
        }
        Ok(())
    }

    /// Sends `text`, altered by the selected fault.
    fn send(&mut self, text: &str) -> Result<()> {
        let first = &text.as_bytes()[..text.len() / 2];
        match self.behaviour {
            Behaviour::Healthy
            | Behaviour::NotAccepting
            | Behaviour::Refusing
            | Behaviour::WrongContent => self.stream.write_all(text.as_bytes()),
            Behaviour::Stalling => {
                self.stream.write_all(first)?;
                self.wait_for_the_end()
            }
            Behaviour::Trickling => {
                for byte in text.as_bytes() {
                    self.stream.write_all(&[*byte])?;
                    if !self.shared.linger(TRICKLE_EVERY) {
                        return Ok(());
                    }
                }
                Ok(())
            }
            Behaviour::Resetting => {
                self.stream.write_all(first)?;
                // Give the written data time to be sent before the reset.
                self.shared.linger(Duration::from_millis(20));
                SockRef::from(&self.stream).set_linger(Some(Duration::ZERO))
            }
        }
    }

    /// Reads and discards data until the client closes the connection.
    fn wait_for_the_end(&mut self) -> Result<()> {
        let mut buffer = [0; 512];
        while self.stream.read(&mut buffer)? > 0 {}
        Ok(())
    }
}
