//! Refuses a connection with SETTINGS and a GOAWAY whose debug data gives the reason (RFC 9113, section 6.8).

use super::permits::LimitReached;
use crate::listen::Io;

/// Why a connection is refused.
#[derive(Clone, Copy, Debug)]
pub(super) enum GoawayReason {
    /// A connection limit is reached.
    LimitReached(LimitReached),
    /// The client sent plaintext to a TLS listener.
    NeedsTls,
}

const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const GOAWAY: u8 = 7;
const ENHANCE_YOUR_CALM: u32 = 0xb;
const INADEQUATE_SECURITY: u32 = 0xc;

fn bytes(why: GoawayReason) -> Vec<u8> {
    let (code, message) = match why {
        GoawayReason::LimitReached(limit) => (ENHANCE_YOUR_CALM, limit.why()),
        GoawayReason::NeedsTls => (INADEQUATE_SECURITY, "this listener speaks TLS only"),
    };
    let length = 8 + message.len() as u32;
    let mut bytes = SETTINGS.to_vec();
    bytes.extend(&length.to_be_bytes()[1..]);
    bytes.extend([GOAWAY, 0, 0, 0, 0, 0]);
    bytes.extend(0u32.to_be_bytes());
    bytes.extend(code.to_be_bytes());
    bytes.extend(message.as_bytes());
    bytes
}

/// Sends the GOAWAY and reads until the peer closes. Closing with unread bytes would reset the connection and lose the
/// GOAWAY. The caller sets the timeout.
pub(super) async fn send(mut io: impl Io, why: GoawayReason) {
    use tokio::io::AsyncWriteExt;
    if io.write_all(&bytes(why)).await.is_ok() {
        drain(io).await;
    }
}

/// Shuts down the write side and reads until the peer closes, for at most 64 reads.
pub(super) async fn drain(mut io: impl Io) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let _ = io.shutdown().await;
    let mut rest = [0; 1024];
    let mut left = 64_usize;
    while left > 0 && io.read(&mut rest).await.is_ok_and(|count| count > 0) {
        left -= 1;
    }
}

/// Sends the GOAWAY if that does not block, and closes, so that a flood of connections holds no resources.
pub(super) fn send_now(mut io: Box<dyn Io>, why: GoawayReason) {
    use tokio::io::AsyncWrite;
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    let _ = std::pin::Pin::new(&mut io).poll_write(&mut context, &bytes(why));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goaway_carries_the_reason_as_debug_data() {
        let bytes = bytes(GoawayReason::NeedsTls);
        assert_eq!(bytes[..9], SETTINGS);
        let length = usize::from(bytes[11]);
        assert_eq!(bytes.len(), 18 + length);
        assert_eq!(&bytes[26..], b"this listener speaks TLS only");
    }
}
