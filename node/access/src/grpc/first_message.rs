//! Reads the first gRPC message of a request body.
//!
//! It is the only message that a unary handler uses, and the only one that names a stream's resources. Whatever is not
//! a complete uncompressed message is refused here, with the code that tonic would give it.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use tonic::Status;
use tonic::body::Body;

/// A compression flag and a length.
const PREFIX_BYTES: usize = 5;

/// The start of a body.
#[derive(Debug)]
pub(super) struct FirstMessage {
    /// Everything that was read, which may go beyond the message.
    pub(super) read: Bytes,
    /// The encoded message, without its prefix.
    pub(super) message: Bytes,
}

/// The offset at which the first message ends, if `bytes` holds all of it.
fn end_in(bytes: &[u8], bytes_max: usize) -> Result<Option<usize>, Status> {
    let Some(&[flag, a, b, c, d]) = bytes.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    match flag {
        0 if length > bytes_max => {
            let why = format!(
                "the request message is too large: it has {length} bytes, and the limit is {bytes_max}"
            );
            Err(Status::out_of_range(why))
        }
        0 => Ok((PREFIX_BYTES + length <= bytes.len()).then_some(PREFIX_BYTES + length)),
        1 => Err(Status::unimplemented("compressed request messages are not supported")),
        _ => Err(Status::internal("the request message has an invalid compression flag")),
    }
}

/// Reads until the first message, of at most `bytes_max` bytes, is complete. Memory grows only with the bytes that
/// arrive, which the request limiter has counted.
pub(super) async fn read(body: &mut Body, bytes_max: usize) -> Result<FirstMessage, Status> {
    let first = |read: Bytes, end: usize| FirstMessage { message: read.slice(PREFIX_BYTES..end), read };
    let mut buffer = BytesMut::new();
    loop {
        let frame = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await.transpose()?;
        let Some(data) = frame.and_then(|frame| frame.into_data().ok()) else {
            return Err(Status::internal("the request ended before its first message was complete"));
        };
        if buffer.is_empty()
            && let Some(end) = end_in(&data, bytes_max)?
        {
            return Ok(first(data, end));
        }
        buffer.extend_from_slice(&data);
        if let Some(end) = end_in(&buffer, bytes_max)? {
            return Ok(first(buffer.freeze(), end));
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body::Frame;
    use tonic::Code;

    use super::super::body::tests::body_of;
    use super::*;

    fn in_pieces(bytes: &[u8], size: usize) -> Body {
        body_of(bytes.chunks(size).map(|piece| Frame::data(Bytes::copy_from_slice(piece))).collect())
    }

    #[tokio::test]
    async fn first_message_is_found_however_the_body_is_cut() {
        let bytes = b"\0\0\0\0\x05first\0\0\0\0\x06second";
        for size in 1..=bytes.len() {
            let first = read(&mut in_pieces(bytes, size), 5).await.expect("a message");
            assert_eq!(first.message, "first");
            assert_eq!(first.read, bytes[..(10usize.div_ceil(size) * size).min(bytes.len())]);
        }
    }

    #[tokio::test]
    async fn anything_but_a_complete_plain_message_is_refused() {
        let cases: [(&[u8], Code); 6] = [
            (b"", Code::Internal),
            (b"\0\0\0", Code::Internal),
            (b"\0\0\0\0\x05four", Code::Internal),
            (b"\x01\0\0\0\x01x", Code::Unimplemented),
            (b"\x02\0\0\0\x01x", Code::Internal),
            (b"\0\0\0\0\x06", Code::OutOfRange),
        ];
        for (bytes, code) in cases {
            let refused = read(&mut in_pieces(bytes, 2), 5).await.expect_err("refused");
            assert_eq!(refused.code(), code, "{bytes:?}");
        }
    }
}
