//! Reports changes of the host's routes and of NovaCron's nftables tables, from the kernel's
//! notifications.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, Protocol, RecvFlags, SocketFlags, SocketType};
use tokio::io::unix::AsyncFd;

/// The mask of the multicast group `NFNLGRP_NFTABLES`.
const GROUP: u32 = 1 << (libc::NFNLGRP_NFTABLES - 1);
/// Every notification names its table, and the names of ours start with this.
const TABLE_PREFIX: &[u8] = b"novacron_";
const DATAGRAM_MAX: usize = 32 << 10;
/// Routes change in bursts, and a routing daemon may never stop changing them.
const ROUTE_SETTLING: Duration = Duration::from_millis(500);

/// The notifications do not tell this daemon's `nft` from that of a firewall reload, so both are
/// reported.
pub(super) fn ruleset_changes() -> io::Result<BoxStream<'static, ()>> {
    let is_ours = |message: &[u8]| message.windows(TABLE_PREFIX.len()).any(|it| it == TABLE_PREFIX);
    subscribe(Some(NETFILTER), GROUP, is_ours, Duration::ZERO)
}

pub(super) fn route_changes() -> io::Result<BoxStream<'static, ()>> {
    let groups = (libc::RTMGRP_IPV4_ROUTE | libc::RTMGRP_IPV6_ROUTE).cast_unsigned();
    // `rtm_table` is the fifth byte after the netlink header, which has 16.
    let is_in_main_table = |message: &[u8]| message.get(20) == Some(&libc::RT_TABLE_MAIN);
    subscribe(None, groups, is_in_main_table, ROUTE_SETTLING)
}

/// Yields `delay` after a notification that is relevant.
fn subscribe(
    protocol: Option<Protocol>,
    groups: u32,
    is_relevant: fn(&[u8]) -> bool,
    delay: Duration,
) -> io::Result<BoxStream<'static, ()>> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket =
        rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
    rustix::net::bind(&socket, &SocketAddrNetlink::new(0, groups))?;

    // SAFETY: an `OwnedFd` keeps its one descriptor open for as long as it lives.
    let socket = unsafe { AsyncFd::register(socket) }?;
    let changes = futures::stream::unfold(socket, move |socket| async move {
        next_change(&socket, is_relevant).await.ok()?;
        tokio::time::sleep(delay).await;
        Some(((), socket))
    });
    Ok(changes.boxed())
}

/// Reads all waiting notifications, so that a transaction counts as one change.
async fn next_change(socket: &AsyncFd<OwnedFd>, is_relevant: fn(&[u8]) -> bool) -> io::Result<()> {
    let mut buffer = vec![0; DATAGRAM_MAX];
    let mut is_changed = false;
    while !is_changed {
        let mut ready = socket.readable().await?;
        loop {
            match rustix::net::recv(socket.get_ref(), &mut buffer[..], RecvFlags::empty()) {
                Ok((length, _)) => is_changed = is_changed || is_relevant(&buffer[..length]),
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
