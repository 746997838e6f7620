//! A download that never ends, and whose client checks every byte.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, TcpStream};
use std::time::Duration;

use super::web;
use crate::{Host, LabError, Result};

pub(super) const REQUEST: &str = "GET /endless HTTP/1.0";
const HEAD: &[u8] = b"HTTP/1.0 200 OK\r\n\r\n";

/// The server sends a piece of this size this often.
const PIECE: (usize, Duration) = (1000, Duration::from_millis(100));

/// After an outage of ten seconds, TCP may wait as long again.
const GOES_ON_WITHIN: Duration = Duration::from_secs(30);

fn bytes_from(offset: usize) -> impl Iterator<Item = u8> {
    (offset..).map(|nth| HEAD.get(nth).copied().unwrap_or((nth % 251) as u8))
}

/// Returns when the client has gone.
pub(super) fn serve(mut stream: TcpStream) -> io::Result<()> {
    let (size, interval) = PIECE;
    (0..).step_by(size).try_for_each(|offset| {
        std::thread::sleep(interval);
        stream.write_all(&Vec::from_iter(bytes_from(offset).take(size)))
    })
}

#[derive(Debug)]
pub struct Download {
    stream: TcpStream,
    length: usize,
}

impl Download {
    /// Begins to download from the [web server](web::Web) at `address`.
    pub fn start(host: &Host, address: IpAddr) -> Result<Download> {
        let request = format!("{REQUEST}\r\n\r\n");
        let stream =
            host.enter(|| web::send((address, web::PORT).into(), &request, GOES_ON_WITHIN))?;
        Ok(Download {
            stream: stream.map_err(LabError::system("beginning a download"))?,
            length: 0,
        })
    }

    /// Reads what has arrived, and then waits for more. Returns the length so far.
    ///
    /// # Errors
    /// If the download has ended, stands still, or has a wrong byte.
    pub fn read(&mut self) -> io::Result<usize> {
        let mut bytes = Vec::new();
        self.stream.set_nonblocking(true)?;
        match self.stream.read_to_end(&mut bytes) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            result => return Err(result.err().unwrap_or(ErrorKind::UnexpectedEof.into())),
        }
        self.stream.set_nonblocking(false)?;
        let mut next = [0];
        self.stream.read_exact(&mut next)?;
        bytes.extend(next);
        if !bytes.iter().copied().eq(bytes_from(self.length).take(bytes.len())) {
            return Err(io::Error::new(ErrorKind::InvalidData, "a byte is wrong"));
        }
        self.length += bytes.len();
        Ok(self.length)
    }
}
