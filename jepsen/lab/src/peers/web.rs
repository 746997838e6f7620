//! A minimal HTTP server and client, so that the testbed needs no installed web server.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use super::download;
use crate::{Host, LabError, Result};

pub(super) const PORT: u16 = 80;

/// The timeout for reading a request, for connecting and for reading a response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Answers every request on port 80 of a host with the host's label, until it is dropped. It also serves
/// a [download](download::Download).
#[derive(Debug)]
pub struct Web {
    host: Host,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Web {
    pub fn start(host: &Host) -> Result<Web> {
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT));
        let listener = host.enter(|| TcpListener::bind(address))?;
        let listener = listener.map_err(LabError::system(format!("listening on port {PORT}")))?;
        let stop = Arc::new(AtomicBool::new(false));
        let (stopping, name) = (stop.clone(), host.label().to_owned());
        let thread = std::thread::spawn(move || serve(&listener, &name, &stopping));
        Ok(Web { host: host.clone(), stop, thread: Some(thread) })
    }
}

fn serve(listener: &TcpListener, name: &str, stop: &AtomicBool) {
    for stream in listener.incoming() {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        // Ignore errors, such as a client that disconnects.
        let _ = stream.and_then(|stream| answer(stream, name));
    }
}

fn answer(mut stream: TcpStream, name: &str) -> std::io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut lines = BufReader::new(&stream).lines();
    let is_download = lines.next().transpose()?.is_some_and(|line| line == download::REQUEST);
    while lines.next().transpose()?.is_some_and(|line| !line.is_empty()) {}
    if is_download {
        std::thread::spawn(move || download::serve(stream));
        return Ok(());
    }
    let length = name.len();
    write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{name}")
}

impl Drop for Web {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Connect to wake the thread from `accept`; if that fails, it ends with the process.
        let address = SocketAddr::from(([127, 0, 0, 1], PORT));
        let woken =
            self.host.enter(|| TcpStream::connect(address)).is_ok_and(|stream| stream.is_ok());
        if let Some(thread) = self.thread.take()
            && woken
        {
            let _ = thread.join();
        }
    }
}

/// Sends `GET /` from `host` to port 80 of `address`, and returns the response body.
pub fn ask(host: &Host, address: IpAddr) -> Option<String> {
    Some(host.enter(|| get(address, TIMEOUT)).ok()?.ok()?.1)
}

/// Sends `GET /` to port 80 of `address`, from the calling thread's host. Returns the [`response`].
pub fn get(address: IpAddr, timeout: Duration) -> io::Result<(u16, String)> {
    let request = format!("GET / HTTP/1.0\r\nHost: {}\r\n\r\n", SocketAddr::new(address, PORT));
    response(send((address, PORT).into(), &request, timeout)?)
}

/// Connects from the calling thread's host, and sends `request` as it is.
pub fn send(to: SocketAddr, request: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

/// Reads until the server closes the connection. Returns the status code and the body.
pub fn response(stream: TcpStream) -> io::Result<(u16, String)> {
    let text = io::read_to_string(stream)?;
    let parsed = text
        .split_once("\r\n\r\n")
        .and_then(|(head, body)| Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned())));
    parsed.ok_or_else(|| io::Error::other(format!("no HTTP response: {text:?}")))
}
