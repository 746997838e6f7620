//! Sends a large message without filling the link's queue.
//!
//! TCP sends as fast as it can until packets are dropped, so on a slow link a megabyte delays every
//! heartbeat by the whole queue. A large message is therefore compressed and sent as a *chunked
//! upload*, one piece per round trip. Pieces shrink when round trips get slower. The call that
//! needs the message then refers to the upload by its id. An interrupted upload resumes where it
//! stopped.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use leasehold_proto::peer::Piece;
use leasehold_proto::peer::raft_client::RaftClient;
use miniz_oxide::deflate::compress_to_vec_zlib;
use miniz_oxide::inflate::decompress_to_vec_zlib_with_limit;
use sha2::{Digest, Sha256};
use tokio::time::Instant;
use tonic::Status;

use super::Transport;
use crate::blocking::blocking;

/// The size limit of an upload in bytes, both compressed and decompressed.
const LIMIT: usize = 1 << 30;
/// An upload expires if it is neither continued nor collected for this long. Expired uploads are
/// dropped when the next piece of any upload arrives.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// The fastest level of deflate. It shrinks a configuration to about a tenth.
const LEVEL: u8 = 1;
/// Fits in one packet.
const SMALLEST_PIECE: usize = 1200;
const LARGEST_PIECE: usize = 1 << 20;
/// The bytes that may be sent unchunked, per millisecond of the heartbeat interval. At 5 Mbit/s,
/// such a message takes about half of the interval.
const BYTES_PER_MS: usize = 320;

/// Limits the bytes in flight to one peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    heartbeat: Duration,
    /// The size of the next piece.
    piece: usize,
    /// The shortest round trip so far, taken as the round trip with an empty queue.
    fastest: Duration,
}

impl Pace {
    pub(crate) fn new(heartbeat: Duration) -> Self {
        let pace = Self { heartbeat, piece: 0, fastest: Duration::MAX };
        Self { piece: (pace.unpaced() / 8).max(SMALLEST_PIECE), ..pace }
    }

    /// The largest message that is sent without a chunked upload.
    pub(crate) fn unpaced(&self) -> usize {
        let ms = usize::try_from(self.heartbeat.as_millis()).unwrap_or(usize::MAX);
        ms.saturating_mul(BYTES_PER_MS).clamp(SMALLEST_PIECE, LARGEST_PIECE)
    }

    fn handle_round_trip(&mut self, took: Duration) {
        self.fastest = self.fastest.min(took);
        let queued = took - self.fastest > self.heartbeat / 4;
        // A traffic shaper lets the first burst through, so the first round trips show no queue.
        // Slow the growth down before the pieces become large.
        let growth = if self.piece < self.unpaced() / 2 { self.piece } else { self.piece / 8 };
        let next = if queued { self.piece / 2 } else { self.piece + growth };
        self.piece = next.clamp(SMALLEST_PIECE, LARGEST_PIECE);
    }
}

/// A compressed message. Its id is its hash, so that a retry resumes the earlier attempt.
pub(crate) struct ChunkedUpload {
    id: u64,
    bytes: Vec<u8>,
}

impl ChunkedUpload {
    /// Compresses `message`. Concurrent uploads of the same message need different values of `salt`.
    pub(crate) async fn of(message: Vec<u8>, salt: u64) -> Result<Self, Status> {
        let pack = move || {
            let bytes = compress_to_vec_zlib(&message, LEVEL);
            let hash = Sha256::digest(&bytes);
            let id = u64::from_le_bytes(std::array::from_fn(|index| hash[index])) ^ salt;
            Ok(Self { id, bytes })
        };
        Ok(blocking(pack).await?)
    }

    /// Returns the upload's id once the peer has all of it. `limit` is the timeout for each piece.
    pub(crate) async fn upload(
        &self,
        transport: Transport,
        mut pace: Pace,
        limit: Duration,
    ) -> Result<u64, Status> {
        let mut peer = RaftClient::new(transport);
        let mut offset = 0;
        while let Some(rest) = self.bytes.get(offset..).filter(|rest| !rest.is_empty()) {
            let bytes = rest[..rest.len().min(pace.piece)].to_vec();
            let sent = Instant::now();
            let call = peer.upload(Piece { parcel: self.id, offset: offset as u64, bytes });
            let received = match tokio::time::timeout(limit, call).await {
                Ok(Ok(answer)) => answer.into_inner().bytes,
                Ok(Err(status)) => return Err(status),
                Err(_) => return Err(Status::deadline_exceeded("the upload timed out")),
            };
            pace.handle_round_trip(sent.elapsed());
            offset = usize::try_from(received).unwrap_or(usize::MAX);
        }
        Ok(self.id)
    }
}

/// The uploads that this node is receiving, by id, each with the arrival time of its last piece.
#[derive(Debug, Default)]
pub(crate) struct Inbox(Mutex<BTreeMap<u64, (Vec<u8>, Instant)>>);

impl Inbox {
    /// Appends `piece` if it is the next one expected. Returns how many bytes of its upload have
    /// been received.
    pub(super) fn receive(&self, piece: &Piece, now: Instant) -> Result<u64, Status> {
        let mut all = self.lock();
        all.retain(|_, (_, at)| now < *at + KEPT_FOR);
        let (bytes, at) = all.entry(piece.parcel).or_insert((Vec::new(), now));
        if bytes.len() + piece.bytes.len() > LIMIT {
            return Err(Status::resource_exhausted("the upload is larger than the 1 GiB limit"));
        }
        if piece.offset == bytes.len() as u64 {
            bytes.extend(&piece.bytes);
        }
        *at = now;
        Ok(bytes.len() as u64)
    }

    /// Removes an upload, and returns the decompressed message.
    pub(crate) async fn collect(&self, id: u64) -> Result<Vec<u8>, Status> {
        let missing = || Status::unavailable("the upload is missing or incomplete; try again");
        let (bytes, _) = self.lock().remove(&id).ok_or_else(missing)?;
        let unpack = move || Ok(decompress_to_vec_zlib_with_limit(&bytes, LIMIT).ok());
        blocking(unpack).await?.ok_or_else(missing)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (Vec<u8>, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_grow_on_a_fast_link_and_take_less_than_a_heartbeat_on_a_slow_one() {
        let heartbeat = Duration::from_millis(50);
        let largest_on = |mbit: u64| {
            let mut pace = Pace::new(heartbeat);
            let pieces = (0..100).map(|_| {
                pace.handle_round_trip(Duration::from_micros(9000 + pace.piece as u64 * 8 / mbit));
                pace.piece
            });
            pieces.max()
        };
        assert_eq!(largest_on(1000), Some(LARGEST_PIECE));
        // 4000 bytes take 32 ms at 1 Mbit/s.
        assert_eq!(largest_on(1), Some(4000));
    }

    #[tokio::test]
    async fn a_second_attempt_continues_the_first() {
        let message = (0..9999).map(|number| number.to_string()).collect::<String>().into_bytes();
        let ChunkedUpload { id, bytes } = ChunkedUpload::of(message.clone(), 0).await.unwrap();
        let (inbox, now) = (Inbox::default(), Instant::now());
        let send = |from: usize, to: usize, at| {
            let piece = Piece { parcel: id, offset: from as u64, bytes: bytes[from..to].to_vec() };
            inbox.receive(&piece, at).unwrap()
        };
        assert_eq!(send(0, 500, now), 500);
        assert_eq!(send(0, 100, now), 500);
        send(500, bytes.len(), now);
        assert_eq!(inbox.collect(id).await.unwrap(), message);

        assert_eq!(send(0, 500, now), 500);
        assert_eq!(send(500, 600, now + KEPT_FOR), 0, "it was abandoned");
        send(0, 500, now);
        assert!(inbox.collect(id).await.is_err(), "it is incomplete");
    }
}
