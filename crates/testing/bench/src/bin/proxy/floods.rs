//! Legitimate requests at a fixed rate beside a flood. Each flood has a fixed number of connections
//! to the benchmark's own proxy, and ends after a few seconds.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::peers::HTTP;

/// The proxy's overall limit, which the slow floods exceed.
pub const CONNECTION_LIMIT: u32 = 1000;
const WARM_UP: Duration = Duration::from_secs(2);
const REQUESTS: u32 = 400;
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);
/// A legitimate request that takes longer has failed.
const DEADLINE: Duration = Duration::from_secs(2);
const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: a\r\n\r\n";
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `GET http://a/` in HPACK.
const HEADERS: &[u8] = b"\x82\x86\x84\x01\x01a";

pub struct Flood {
    pub name: &'static str,
    connections: u32,
    sources: u32,
    start: &'static [u8],
    /// The bytes of each round; none ends the connection.
    round: fn(u32) -> Vec<u8>,
    pause: Duration,
    reads: bool,
}

const SLOW: Flood = Flood {
    name: "slow headers",
    connections: 1500,
    sources: 50,
    start: b"GET / HTTP/1.1\r\nx: ",
    round: |_| vec![b'x'],
    pause: Duration::from_secs(1),
    reads: false,
};

const FAST: Flood = Flood {
    name: "a connection flood",
    connections: 32,
    sources: 2,
    start: b"",
    round: |_| Vec::new(),
    pause: Duration::ZERO,
    reads: true,
};

pub const ALL: [Flood; 7] = [
    SLOW,
    Flood {
        name: "slow bodies",
        start: b"POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: 9999\r\n\r\n",
        ..SLOW
    },
    Flood {
        name: "slow reads",
        start: b"GET /large HTTP/1.1\r\nhost: a\r\n\r\nGET / HTTP/1.1\r\nx: ",
        ..SLOW
    },
    FAST,
    Flood { name: "a request flood", round: |_| GET.repeat(16), ..FAST },
    Flood { name: "HTTP/2 rapid resets", start: PREFACE, round: resets, ..FAST },
    Flood { name: "HTTP/2 CONTINUATION frames", start: PREFACE, round: continuations, ..FAST },
];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or_default().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn resets(round: u32) -> Vec<u8> {
    let ids = (round * 50..).take(50).map(|number| number * 2 + 1);
    ids.flat_map(|id| [frame(1, 5, id, HEADERS), frame(3, 0, id, &[0, 0, 0, 8])].concat()).collect()
}

fn continuations(round: u32) -> Vec<u8> {
    if round == 0 { frame(1, 1, 1, HEADERS) } else { frame(9, 0, 1, &[]).repeat(100) }
}

/// Connects from a loopback address. The small buffers keep a flood's backlog short.
async fn connect(source: [u8; 4]) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(4096)?;
    socket.set_send_buffer_size(4096)?;
    socket.set_zero_linger()?;
    socket.bind((source, 0).into())?;
    socket.connect(([127, 0, 0, 1], HTTP).into()).await
}

async fn flood_once(flood: &Flood, source: [u8; 4]) -> io::Result<()> {
    let mut stream = connect(source).await?;
    stream.write_all(flood.start).await?;
    let (mut reader, mut writer) = stream.split();
    let send = async {
        for bytes in (0..1_000_000).map(flood.round).take_while(|bytes| !bytes.is_empty()) {
            writer.write_all(&bytes).await?;
            sleep(flood.pause).await;
        }
        Ok(())
    };
    let mut sink = tokio::io::sink();
    tokio::select! {
        result = send => result,
        result = tokio::io::copy(&mut reader, &mut sink), if flood.reads => result.map(drop),
    }
}

async fn legitimate_request(number: u32) -> io::Result<bool> {
    let mut stream = connect([127, 2, 0, number.to_le_bytes()[0] | 1]).await?;
    stream.write_all(GET).await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(&status == b"HTTP/1.1 200")
}

/// The percentage of legitimate requests that succeed.
pub fn success_rate(flood: &'static Flood) -> Result<f64> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (flooding, (stop, stopped)) = (runtime()?, tokio::sync::oneshot::channel::<()>());
    for number in 0..flood.connections {
        let source = [127, 1, (number % flood.sources).to_le_bytes()[0], 1];
        flooding.spawn(async move {
            loop {
                // A closed connection is replaced.
                let _ = flood_once(flood, source).await;
                sleep(flood.pause).await;
            }
        });
    }
    let thread = std::thread::spawn(move || flooding.block_on(stopped).is_ok());
    let succeeded = runtime()?.block_on(async {
        sleep(WARM_UP).await;
        let (mut ticks, mut requests) = (tokio::time::interval(REQUEST_INTERVAL), Vec::new());
        for number in 0..REQUESTS {
            ticks.tick().await;
            requests.push(tokio::spawn(timeout(DEADLINE, legitimate_request(number))));
        }
        let mut succeeded = 0;
        for request in requests {
            succeeded += u32::from(matches!(request.await, Ok(Ok(Ok(true)))));
        }
        succeeded
    });
    drop(stop);
    thread.join().map_err(|_| "the flood has panicked")?;
    Ok(f64::from(succeeded) * 100.0 / f64::from(REQUESTS))
}
