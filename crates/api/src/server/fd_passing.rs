//! File descriptors that a client passes over the unix socket with a request (`SCM_RIGHTS`, see
//! unix(7)).
//!
//! A descriptor arrives with a byte of the request headers, so it is available before the request
//! is parsed. It belongs to the next request on that connection and is closed when another
//! descriptor arrives or the connection ends. It grants no privileges: the client opened the file.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use rustix::cmsg_space;
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::UnixStream;

/// Maximum bytes per read. The buffer is zeroed first, which is cheap only if it is small.
const READ_MAX: usize = 64 << 10;

/// The last descriptor received on a connection and not yet taken.
#[derive(Debug, Clone, Default)]
pub struct ReceivedFd(Arc<Mutex<Option<OwnedFd>>>);

impl ReceivedFd {
    pub fn take(&self) -> Option<File> {
        self.0.lock().take().map(File::from)
    }

    fn put(&self, descriptor: OwnedFd) {
        *self.0.lock() = Some(descriptor);
    }
}

/// A connection that receives file descriptors.
pub(super) struct FdStream {
    stream: UnixStream,
    passed_fd: ReceivedFd,
}

impl FdStream {
    pub fn new(stream: UnixStream) -> (Self, ReceivedFd) {
        let passed_fd = ReceivedFd::default();
        (Self { stream, passed_fd: passed_fd.clone() }, passed_fd)
    }

    /// Receives at most one descriptor; the kernel closes any that do not fit.
    fn receive(&self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC;
        let received = recvmsg(&self.stream, &mut [IoSliceMut::new(bytes)], &mut ancillary, flags)?;
        for message in ancillary.drain() {
            if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                descriptors.for_each(|descriptor| self.passed_fd.put(descriptor));
            }
        }
        Ok(received.bytes)
    }
}

impl AsyncRead for FdStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let capacity = buffer.remaining().min(READ_MAX);
        loop {
            ready!(self.stream.poll_read_ready(context))?;
            let bytes = buffer.initialize_unfilled_to(capacity);
            match self.stream.try_io(Interest::READABLE, || self.receive(bytes)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                received => {
                    buffer.advance(received?);
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

impl AsyncWrite for FdStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
