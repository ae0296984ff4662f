//! The protobuf messages of etcd's API that the load generator uses. The program `member`
//! serves the same messages.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::grpc::Connection;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const TIMEOUT: Duration = Duration::from_millis(500);

/// A request to store a value under a key.
pub fn put(key: &str, value: &str) -> Vec<u8> {
    [field(1, key.as_bytes()), field(2, value.as_bytes())].concat()
}

/// A linearizable read of one key.
pub fn range(key: &str) -> Vec<u8> {
    field(1, key.as_bytes())
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![number << 3 | 2];
    let mut length = bytes.len();
    while length >= 0x80 {
        field.push(u8::try_from(length & 0x7f).unwrap_or(0) | 0x80);
        length >>= 7;
    }
    field.push(u8::try_from(length).unwrap_or(0));
    field.extend(bytes);
    field
}

/// The index of the leader; `None` unless all members respond and agree.
pub fn leader(clients: &[SocketAddr]) -> Option<usize> {
    let statuses: Vec<_> =
        clients.iter().map(|client| status(*client)).collect::<Result<_>>().ok()?;
    let (_, leader) = *statuses.first()?;
    let agreed = statuses.iter().all(|(_, named)| *named == leader);
    statuses.iter().position(|(member_id, _)| *member_id == leader).filter(|_| agreed)
}

/// A member's ID and the ID of its leader.
fn status(client: SocketAddr) -> Result<(u64, u64)> {
    let mut connection = Connection::open(client, STATUS, TIMEOUT)?;
    connection.call(&[]);
    let started = Instant::now();
    let response = loop {
        if let Some(response) = connection.responses()?.pop() {
            break response.message.context("refused")?;
        }
        ensure!(started.elapsed() < TIMEOUT, "the member does not respond");
    };
    let header = find(&response, 1).context("no header")?;
    let member_id = number(header, 2).context("no member ID")?;
    Ok((member_id, number(&response, 4).context("no leader")?))
}

/// Finds a length-delimited field.
fn find(message: &[u8], wanted: u64) -> Option<&[u8]> {
    fields(message).find_map(|(number, field)| match field {
        Field::Bytes(bytes) if number == wanted => Some(bytes),
        _ => None,
    })
}

fn number(message: &[u8], wanted: u64) -> Option<u64> {
    fields(message).find_map(|(number, field)| match field {
        Field::Number(value) if number == wanted => Some(value),
        _ => None,
    })
}

enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The fields of a message, up to the first that is neither a number nor bytes.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = (u64, Field<'_>)> {
    std::iter::from_fn(move || {
        let tag = varint(&mut rest)?;
        let field = match tag & 7 {
            0 => Field::Number(varint(&mut rest)?),
            2 => {
                let length = usize::try_from(varint(&mut rest)?).ok()?;
                let (bytes, tail) = rest.split_at_checked(length)?;
                rest = tail;
                Field::Bytes(bytes)
            }
            _ => return None,
        };
        Some((tag >> 3, field))
    })
}

fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, tail) = rest.split_first()?;
        *rest = tail;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}
