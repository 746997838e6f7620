//! An incremental decoder for chunked transfer coding (RFC 9112 section 7.1).

/// The input is not valid chunked coding.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

/// The decoder's state: which part of the coding the next byte belongs to.
#[derive(Debug, PartialEq, Eq)]
enum State {
    /// In the hexadecimal length of a chunk.
    Size {
        length: u64,
        digits: u8,
    },
    /// After the length, in a chunk extension, which is ignored.
    Extension {
        length: u64,
    },
    Data {
        left: u64,
    },
    /// At the line ending after a chunk's data.
    DataEnd,
    /// In a trailer line, of which `bytes` bytes have been read.
    Trailer {
        bytes: usize,
    },
    End,
}

/// A decoder that buffers no data, and keeps only its state.
#[derive(Debug)]
pub(super) struct Chunked(State);

impl Chunked {
    pub(super) fn new() -> Self {
        Self(State::Size { length: 0, digits: 0 })
    }

    /// Whether the last chunk and the trailer have been read.
    pub(super) fn is_end(&self) -> bool {
        self.0 == State::End
    }

    /// Returns the next piece of the body in `input`, and the rest of `input`. If both are empty,
    /// more input is needed or the body has ended.
    pub(super) fn next<'a>(
        &mut self,
        mut input: &'a [u8],
    ) -> Result<(&'a [u8], &'a [u8]), Malformed> {
        loop {
            if let State::Data { left } = self.0 {
                let length = usize::try_from(left).unwrap_or(usize::MAX).min(input.len());
                let (piece, rest) = input.split_at(length);
                let left = left - length as u64;
                self.0 = if left == 0 { State::DataEnd } else { State::Data { left } };
                return Ok((piece, rest));
            }
            let (false, [byte, rest @ ..]) = (self.is_end(), input) else {
                return Ok((&[], &[]));
            };
            self.0 = after(&self.0, *byte)?;
            input = rest;
        }
    }
}

/// The state after one byte of framing.
fn after(at: &State, byte: u8) -> Result<State, Malformed> {
    match *at {
        State::Size { length, digits } => match (byte, char::from(byte).to_digit(16)) {
            // A 64-bit length has at most 16 hexadecimal digits.
            (_, Some(digit)) if digits < 16 => {
                Ok(State::Size { length: length << 4 | u64::from(digit), digits: digits + 1 })
            }
            (b';' | b' ' | b'\t' | b'\r', None) if digits > 0 => Ok(State::Extension { length }),
            (b'\n', None) if digits > 0 => Ok(begin(length)),
            (_, Some(_) | None) => Err(Malformed),
        },
        State::Extension { length } if byte == b'\n' => Ok(begin(length)),
        State::Extension { length } => Ok(State::Extension { length }),
        State::DataEnd => match byte {
            b'\r' => Ok(State::DataEnd),
            b'\n' => Ok(State::Size { length: 0, digits: 0 }),
            _ => Err(Malformed),
        },
        State::Trailer { bytes: 0 } if byte == b'\n' => Ok(State::End),
        State::Trailer { .. } if byte == b'\n' => Ok(State::Trailer { bytes: 0 }),
        State::Trailer { bytes } if byte == b'\r' => Ok(State::Trailer { bytes }),
        State::Trailer { bytes } => Ok(State::Trailer { bytes: bytes.saturating_add(1) }),
        // Not framing states: the caller handles them itself.
        State::Data { left } => Ok(State::Data { left }),
        State::End => Ok(State::End),
    }
}

fn begin(length: u64) -> State {
    if length == 0 { State::Trailer { bytes: 0 } } else { State::Data { left: length } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode<'a>(
        pieces: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<(Vec<u8>, bool), Malformed> {
        let mut decoder = Chunked::new();
        let mut body = Vec::new();
        for mut piece in pieces {
            while !piece.is_empty() {
                let (data, rest) = decoder.next(piece)?;
                body.extend_from_slice(data);
                piece = rest;
            }
        }
        Ok((body, decoder.is_end()))
    }

    const CODED: &[u8] = b"5\r\nhello\r\n1;x=\"y\"\r\n,\r\n0000\r\n0B \n wide world\r\n";

    #[test]
    fn a_body_is_the_same_wherever_it_is_split() {
        let coded = b"5\r\nhello\r\n1;x=\"y\"\r\n,\r\nB \n wide world\n00\r\nTrailer: 1\r\n\r\n";
        for cut in 0..=coded.len() {
            let (head, tail) = coded.split_at(cut);
            assert_eq!(decode([head, tail]), Ok((b"hello, wide world".to_vec(), true)), "{cut}");
        }
        let single = decode(coded.chunks(1));
        assert_eq!(single, Ok((b"hello, wide world".to_vec(), true)));
    }

    #[test]
    fn the_end_is_the_last_chunk_and_not_the_last_byte() {
        // The zero chunk in `CODED` ends the body, and the rest is an unterminated trailer.
        assert_eq!(decode([CODED]), Ok((b"hello,".to_vec(), false)));
        assert_eq!(decode([b"5\r\nhel".as_slice()]), Ok((b"hel".to_vec(), false)));
    }

    #[test]
    fn an_invalid_chunk_length_is_rejected() {
        let hostile: [&[u8]; 5] =
            [b"x\r\n", b"\r\n", b"5\r\nhello5\r\n", b"-1\r\n", b"00000000000000001\r\n"];
        for coded in hostile {
            assert_eq!(decode([coded]), Err(Malformed), "{coded:?}");
        }
        let longest = decode([b"ffffffffffffffff\r\nx".as_slice()]);
        assert_eq!(longest, Ok((b"x".to_vec(), false)));
    }
}
