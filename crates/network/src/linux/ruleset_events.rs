//! Reports changes of NovaCron's nftables tables on the host, from the kernel's notifications.
//!
//! They do not tell this daemon's `nft` from that of a firewall reload, so both are reported.

use std::io;
use std::os::fd::OwnedFd;

use futures::stream::{BoxStream, StreamExt};
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType};
use tokio::io::unix::AsyncFd;

/// The mask of the multicast group `NFNLGRP_NFTABLES`.
const GROUP: u32 = 1 << (libc::NFNLGRP_NFTABLES - 1);
/// Every notification names its table, and the names of ours start with this.
const TABLE_PREFIX: &[u8] = b"novacron_";
const DATAGRAM_MAX: usize = 32 << 10;

pub(super) fn subscribe() -> io::Result<BoxStream<'static, ()>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(NETFILTER))?;
    rustix::net::bind(&socket, &SocketAddrNetlink::new(0, GROUP))?;

    // SAFETY: an `OwnedFd` keeps its one descriptor open for as long as it lives.
    let socket = unsafe { AsyncFd::register(socket) }?;
    let changes = futures::stream::unfold(socket, |socket| async {
        next_change(&socket).await.ok().map(|()| ((), socket))
    });
    Ok(changes.boxed())
}

/// Reads all waiting notifications, so that a transaction counts as one change.
async fn next_change(socket: &AsyncFd<OwnedFd>) -> io::Result<()> {
    let mut buffer = vec![0; DATAGRAM_MAX];
    let mut is_changed = false;
    while !is_changed {
        let mut ready = socket.readable().await?;
        loop {
            match rustix::net::recv(socket.get_ref(), &mut buffer[..], RecvFlags::empty()) {
                Ok((length, _)) => {
                    let mut windows = buffer[..length].windows(TABLE_PREFIX.len());
                    is_changed = is_changed || windows.any(|window| window == TABLE_PREFIX);
                }
                // The queue has overflowed, as it does when a large ruleset is flushed.
                Err(rustix::io::Errno::NOBUFS) => is_changed = true,
                Err(rustix::io::Errno::AGAIN) => break,
                Err(error) => return Err(error.into()),
            }
        }
        ready.clear_ready();
    }
    Ok(())
}
