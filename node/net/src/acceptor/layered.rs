//! Wraps a connection with a hook that intercepts reads and observes writes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::listen::Io;

/// Intercepts the I/O of a connection.
pub(super) trait Hook: Unpin {
    /// Reads from `io`, or supplies other bytes or an error.
    fn poll_read(
        &mut self,
        io: &mut Box<dyn Io>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>>;

    /// Called before every read and write, which fails if this does.
    fn check(&mut self, _cx: &mut Context<'_>) -> io::Result<()> {
        Ok(())
    }

    /// Called after `bytes` bytes were written.
    fn wrote(&mut self, _bytes: usize) {}
}

/// A connection and its hook.
pub struct Layered<H> {
    pub(super) io: Box<dyn Io>,
    pub(super) hook: H,
}

impl<H: Hook> AsyncRead for Layered<H> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, hook } = &mut *self;
        hook.check(cx)?;
        hook.poll_read(io, cx, buf)
    }
}

impl<H: Hook> AsyncWrite for Layered<H> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.hook.check(cx)?;
        let written = std::task::ready!(Pin::new(&mut self.io).poll_write(cx, buf))?;
        self.hook.wrote(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.hook.check(cx)?;
        let written = std::task::ready!(Pin::new(&mut self.io).poll_write_vectored(cx, bufs))?;
        self.hook.wrote(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.hook.check(cx)?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
