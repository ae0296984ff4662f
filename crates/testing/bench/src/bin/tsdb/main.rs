//! Loads the same samples into a store and into Prometheus, and compares size and query time.
//!
//! Usage: `compare [VMS [HOURS]]`. The last line of the output is JSON.

mod workload;

use std::error::Error;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use novacron_tsdb::promql::{Limits, Plan};
use novacron_tsdb::{Options, Sample, Series, Store, remote_write};
use serde_json::{Value, json};
use workload::Workload;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const INTERVAL: i64 = 15_000;
const HOUR: i64 = 3_600_000;
const ROUNDS: usize = 7;
const QUERIES: [&str; 6] = [
    r#"rate(cpu_seconds_total{vm="vm-7"}[5m])"#,
    "rate(cpu_seconds_total[5m])",
    "topk(5, rate(cpu_seconds_total[5m]))",
    "sum by (project) (memory_bytes)",
    "rate(write_seconds_total[5m]) / (rate(writes_total[5m]) > 0)",
    "max(max_over_time(memory_bytes[30m]))",
];

/// Killed on drop.
struct Prometheus {
    process: Child,
    port: u16,
}

impl Prometheus {
    fn start(dir: &Path) -> Result<Self> {
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=/dev/null", "--web.enable-remote-write-receiver"]);
        command.arg("--web.enable-admin-api").arg(format!("--web.listen-address=127.0.0.1:{port}"));
        let process = command.arg("--storage.tsdb.path").arg(dir).stderr(Stdio::null()).spawn()?;
        let server = Self { process, port };
        for _ in 0..600 {
            if server.post("query?query=1", &[]).is_ok() {
                return Ok(server);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Err("Prometheus does not start".into())
    }

    fn post(&self, path: &str, body: &[u8]) -> Result<Value> {
        let (mut stream, mut response) =
            (TcpStream::connect(("127.0.0.1", self.port))?, String::new());
        write!(stream, "POST /api/v1/{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len())?;
        stream.write_all(body)?;
        stream.read_to_string(&mut response)?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.0 2") => {
                Ok(serde_json::from_str(body).unwrap_or_default())
            }
            _ => Err(response.into()),
        }
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn main() -> Result<()> {
    let argument =
        |index, default| std::env::args().nth(index).map_or(Ok(default), |it| it.parse());
    let (vms, hours): (i32, i32) = (argument(1, 200)?, argument(2, 6)?);
    let dir = tempfile::tempdir()?;
    let (store, _) = Store::open(&dir.path().join("store"), Options::default());
    let prometheus = Prometheus::start(&dir.path().join("prometheus"))?;
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    let end = now - now % (2 * HOUR);
    let start = end - i64::from(hours) * HOUR;
    let (samples, append_ms) = load(&store, &prometheus, Workload::new(vms), start, end)?;
    store.flush()?;
    let snapshot = prometheus.post("admin/tsdb/snapshot", &[])?;
    let snapshot = snapshot["data"]["name"].as_str().ok_or("no snapshot")?;
    let theirs = size(&dir.path().join("prometheus/snapshots").join(snapshot))?;
    let mut queries = Vec::new();
    for query in QUERIES {
        // No range starts exactly on a sample, where Prometheus 2 and 3 differ.
        queries.push(time_query(&store, &prometheus, query, start + HOUR / 2 + 7000, end)?);
    }
    let bytes = [size(&dir.path().join("store"))? / samples, theirs / samples];
    let result =
        json!({ "samples": samples, "bytes": bytes, "append_ms": append_ms, "queries": queries });
    println!("{result}");
    Ok(())
}

/// Returns the number of samples, and the mean time that the store takes for a scrape.
fn load(
    store: &Store,
    prometheus: &Prometheus,
    mut workload: Workload,
    start: i64,
    end: i64,
) -> Result<(f64, f64)> {
    let (mut samples, mut scrapes, mut appending) = (0.0, 0.0, Duration::ZERO);
    let times: Vec<i64> = (start / INTERVAL..end / INTERVAL).map(|step| step * INTERVAL).collect();
    for batch in times.chunks(40) {
        let mut all = Vec::<Series>::new();
        for time in batch {
            let values = workload.scrape();
            all.resize_with(values.len(), Series::default);
            for (series, (labels, value)) in all.iter_mut().zip(&values) {
                series.labels = labels.clone();
                series.samples.push(Sample::new(*time, *value));
                samples += 1.0;
            }
            let started = Instant::now();
            store.append(*time, values)?;
            (appending, scrapes) = (appending + started.elapsed(), scrapes + 1.0);
        }
        prometheus.post("write", &remote_write::encode(&all)?)?;
    }
    Ok((samples, appending.as_secs_f64() * 1000.0 / scrapes))
}

/// The median times in milliseconds, without HTTP and JSON. The results must agree.
fn time_query(
    store: &Store,
    prometheus: &Prometheus,
    query: &str,
    start: i64,
    end: i64,
) -> Result<Value> {
    let escaped: Vec<String> = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
    let (escaped, from, to) = (escaped.concat(), start / 1000, end / 1000);
    let path = format!("query_range?stats=all&query={escaped}&start={from}&end={to}&step=60");
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let started = Instant::now();
        let plan = Plan::range(query, start, end, 60_000)?;
        let data = plan.selections().iter().map(|selection| store.select(selection, usize::MAX));
        let data = data.collect::<novacron_tsdb::Result<Vec<_>>>()?;
        let outcome = plan.evaluate(&data, Limits::default())?;
        ours.push(started.elapsed().as_secs_f64() * 1000.0);
        let data = prometheus.post(&path, &[])?["data"].take();
        theirs
            .push(data["stats"]["timings"]["evalTotalTime"].as_f64().ok_or("no timings")? * 1000.0);
        let sum: f64 = outcome.series.iter().flat_map(|it| &it.samples).map(|it| it.value).sum();
        let series = data["result"].as_array().into_iter().flatten();
        let points = series.filter_map(|series| series["values"].as_array()).flatten();
        let expected: f64 = points.filter_map(|point| point[1].as_str()?.parse::<f64>().ok()).sum();
        if !(0.999_999..1.000_001).contains(&(sum / expected)) {
            return Err(format!("{query}: the values add up to {sum}, not {expected}").into());
        }
    }
    let [ours, theirs] = [ours, theirs].map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[ROUNDS / 2]
    });
    Ok(json!({ "query": query, "ms": [ours, theirs] }))
}

fn size(path: &Path) -> Result<f64> {
    if path.is_file() {
        return Ok(u32::try_from(path.metadata()?.len())?.into());
    }
    std::fs::read_dir(path)?.map(|entry| size(&entry?.path())).sum()
}
