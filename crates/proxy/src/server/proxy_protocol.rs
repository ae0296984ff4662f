//! Reads and writes the PROXY protocol's header, which carries the client's address.

#[cfg(test)]
mod fuzz;

use std::io;
use std::net::{IpAddr, SocketAddr};

use bytes::{Buf, Bytes, BytesMut};
use ppp::{HeaderResult, PartialResult, v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::config::ProxyProtocol;

const HEADER_MAX: usize = 4096;

/// The header for a client's connection.
pub(super) fn header(version: ProxyProtocol, client: SocketAddr, local: SocketAddr) -> Vec<u8> {
    let to_ipv6 = |address: SocketAddr| match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    };
    let is_mixed = client.is_ipv4() != local.is_ipv4();
    let addresses = if is_mixed { (to_ipv6(client), to_ipv6(local)) } else { (client, local) };

    match version {
        ProxyProtocol::None => Vec::new(),
        ProxyProtocol::V1 => v1::Addresses::from(addresses).to_string().into_bytes(),
        ProxyProtocol::V2 => {
            let command = v2::Version::Two | v2::Command::Proxy;
            let builder = v2::Builder::with_addresses(command, v2::Protocol::Stream, addresses);
            builder.build().unwrap_or_default()
        }
    }
}

/// The header for the proxy's own connections.
pub(super) fn local(version: ProxyProtocol) -> Vec<u8> {
    match version {
        ProxyProtocol::None => Vec::new(),
        ProxyProtocol::V1 => v1::Addresses::Unknown.to_string().into_bytes(),
        ProxyProtocol::V2 => {
            v2::Builder::new(v2::Version::Two | v2::Command::Local, 0).build().unwrap_or_default()
        }
    }
}

/// Reads a header of either version. Returns the client, if it names one, and the bytes after it.
pub(super) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<(Option<SocketAddr>, Bytes)> {
    let mut buffer = BytesMut::with_capacity(256);
    while buffer.len() < HEADER_MAX && stream.read_buf(&mut buffer).await? > 0 {
        // The parser of version 1 rejects some truncated lines instead of asking for more, and
        // accepts some that end with only a line feed.
        if buffer[0] == b'P' {
            let Some(end) = buffer.iter().position(|byte| *byte == b'\n') else { continue };
            if buffer[end - 1] != b'\r' {
                break;
            }
        }

        let (client, length) = match HeaderResult::parse(&buffer) {
            HeaderResult::V1(Ok(header)) => (v1_client(header.addresses), header.header.len()),
            HeaderResult::V2(Ok(header)) => (v2_client(&header), header.len()),
            result if result.is_incomplete() => continue,
            _ => break,
        };

        buffer.advance(length);
        return Ok((client, buffer.freeze()));
    }
    Err(io::ErrorKind::InvalidData.into())
}

fn v1_client(addresses: v1::Addresses) -> Option<SocketAddr> {
    match addresses {
        v1::Addresses::Tcp4(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Tcp6(ends) => Some((ends.source_address, ends.source_port).into()),
        v1::Addresses::Unknown => None,
    }
}

fn v2_client(header: &v2::Header<'_>) -> Option<SocketAddr> {
    match header.addresses {
        _ if header.command == v2::Command::Local => None,
        v2::Addresses::IPv4(ends) => Some((ends.source_address, ends.source_port).into()),
        v2::Addresses::IPv6(ends) => Some((ends.source_address, ends.source_port).into()),
        _ => None,
    }
}
