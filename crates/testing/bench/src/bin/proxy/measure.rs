//! Throughput, latency, CPU time and memory.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use crate::peers::{HTTP, HTTPS, LARGE_FILE_MIB, Proxy, TCP};
use crate::{Result, output};

const SECONDS: u32 = 3;
const ACCESS_LOG_ENTRIES: u32 = 1000;

/// The part's name, the names of its results, and the function that measures them.
type Part = (&'static str, &'static [&'static str], fn(&Proxy) -> Result<Vec<f64>>);

pub const THROUGHPUT: [Part; 3] = [
    ("http1", &["HTTP/1.1 requests/s", "HTTP/1.1 p99, µs", "HTTP/1.1 CPU per request, µs"], http1),
    ("http2", &["HTTP/2 over TLS requests/s", "HTTP/2 over TLS CPU per request, µs"], http2),
    ("tcp", &["TCP throughput, MiB/s", "TCP CPU per MiB, µs"], tcp),
];

/// The CPU time of all threads of a process, in microseconds.
fn cpu_micros(proxy: &Proxy) -> Result<f64> {
    let mut nanos = 0.0;
    for thread in std::fs::read_dir(format!("/proc/{}/task", proxy.pid))? {
        let statistics = std::fs::read_to_string(thread?.path().join("schedstat"))?;
        nanos += statistics.split(' ').next().unwrap_or_default().parse::<f64>()?;
    }
    Ok(nanos / 1000.0)
}

/// Runs a client, and returns its report and the proxy's CPU time.
fn run(proxy: &Proxy, command: &mut Command) -> Result<(String, f64)> {
    let before = cpu_micros(proxy)?;
    let report = output(command)?;
    Ok((report, cpu_micros(proxy)? - before))
}

/// The word that is `offset` words away from `marker`.
fn word<'a>(report: &'a str, marker: &str, offset: isize) -> Result<&'a str> {
    let words: Vec<&str> = report.split_whitespace().collect();
    let index =
        words.iter().position(|it| *it == marker).and_then(|it| it.checked_add_signed(offset));
    index.and_then(|index| words.get(index).copied()).ok_or_else(|| report.into())
}

fn wrk(proxy: &Proxy, connections: &str, url: &str) -> Result<(String, f64)> {
    let arguments = ["-t1", "--latency", "-c", connections, "-d", &SECONDS.to_string(), url];
    let (report, cpu) = run(proxy, Command::new("wrk").args(arguments))?;
    if report.contains("Non-2xx") || report.contains("Socket errors") {
        return Err(report.into());
    }
    Ok((report, cpu))
}

fn http1(proxy: &Proxy) -> Result<Vec<f64>> {
    let (report, cpu) = wrk(proxy, "64", &format!("http://127.0.0.1:{HTTP}/"))?;
    let latency = word(&report, "99%", 1)?;
    let (number, unit) = latency.split_at(latency.find(char::is_alphabetic).unwrap_or(0));
    let scale = [("us", 1.0), ("ms", 1e3)].iter().find(|it| it.0 == unit).map_or(1e6, |it| it.1);
    let requests: f64 = word(&report, "requests", -1)?.parse()?;
    let rate = word(&report, "Requests/sec:", 1)?.parse()?;
    Ok(vec![rate, number.parse::<f64>()? * scale, cpu / requests])
}

/// Microseconds for each HTTP/1.1 request.
pub fn cpu_per_request(proxy: &Proxy) -> Result<Vec<f64>> {
    Ok(http1(proxy)?.pop().into_iter().collect())
}

fn http2(proxy: &Proxy) -> Result<Vec<f64>> {
    let url = format!("https://127.0.0.1:{HTTPS}/");
    let arguments = ["-c8", "-m8", "-D", &SECONDS.to_string(), &url];
    let (report, cpu) = run(proxy, Command::new("h2load").args(arguments))?;
    if word(&report, "failed,", -1)? != "0" || !report.contains("protocol: h2") {
        return Err(report.into());
    }
    let requests: f64 = word(&report, "succeeded,", -1)?.parse()?;
    Ok(vec![requests / f64::from(SECONDS), cpu / requests])
}

fn tcp(proxy: &Proxy) -> Result<Vec<f64>> {
    let (report, cpu) = wrk(proxy, "4", &format!("http://127.0.0.1:{TCP}/large"))?;
    let mib = |marker, offset| -> Result<f64> {
        Ok(word(&report, marker, offset)?.parse::<f64>()? * f64::from(LARGE_FILE_MIB))
    };
    Ok(vec![mib("Requests/sec:", 1)?, cpu / mib("requests", -1)?])
}

/// The growth of the proxy's anonymous memory, per connection that has made one request.
pub fn idle_memory(proxy: &Proxy, count: u32) -> Result<Vec<f64>> {
    let settled_bytes = || -> Result<f64> {
        std::thread::sleep(Duration::from_secs(3));
        let status = std::fs::read_to_string(format!("/proc/{}/status", proxy.pid))?;
        Ok(word(&status, "RssAnon:", 1)?.parse::<f64>()? * 1024.0)
    };
    let open = |_| -> Result<TcpStream> {
        let mut stream = TcpStream::connect(("127.0.0.1", HTTP))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")?;
        let mut response = [0; 1024];
        let length = stream.read(&mut response)?;
        response[..length].starts_with(b"HTTP/1.1 200").then_some(stream).ok_or("failed".into())
    };
    // The access log has a fixed size, so filling it is no cost of a connection.
    (0..ACCESS_LOG_ENTRIES).try_for_each(|number| open(number).map(drop))?;
    let before = settled_bytes()?;
    let _idle = (0..count).map(open).collect::<Result<Vec<_>>>()?;
    Ok(vec![(settled_bytes()? - before) / f64::from(count)])
}
