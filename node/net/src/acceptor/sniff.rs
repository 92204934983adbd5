//! Peeks at the first byte of a connection, to tell TLS from plaintext.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use super::layered::{Hook, Layered};
use crate::listen::Io;

/// A connection that returns its peeked first byte on the next read.
pub(super) type Sniffed = Layered<PeekedByte>;

/// The peeked byte, until it is read.
pub(super) struct PeekedByte(Option<u8>);

impl Sniffed {
    /// Waits for the first byte.
    pub(super) async fn wait(mut io: Box<dyn Io>) -> io::Result<(u8, Self)> {
        let first = io.read_u8().await?;
        Ok((first, Self { hook: PeekedByte(Some(first)), io }))
    }
}

impl Hook for PeekedByte {
    fn poll_read(
        &mut self,
        io: &mut Box<dyn Io>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buf.remaining() > 0
            && let Some(first) = self.0.take()
        {
            buf.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(io).poll_read(cx, buf)
    }
}
