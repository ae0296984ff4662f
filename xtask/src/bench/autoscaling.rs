//! The predictive policy against Kubernetes' HPA rule on real load, and the warm pool's delay.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::create::text;
use super::daemon::{Daemon, binary};
use super::report::{Report, median};
use crate::guest::{self, Guest};
use crate::tidy::root;

const ROUNDS: usize = 5;
const GROUP: &str = "/v1/projects/default/scaling-groups/web";

/// The file, its step, the load of one member, and whether it is seasonal. The load of one member
/// is about a twentieth of the mean. A seasonal series has a daily autocorrelation above 0.5.
const SERIES: [(&str, &str, &str, bool); 5] = [
    ("azure2019-30d-5min.csv", "5m", "300000", true),
    ("alibaba2018-8d-5min.csv", "5m", "2", true),
    ("google2019-28d-5min.csv", "5m", "0.025", false),
    ("nasa1995-62d-1min.csv.zst", "5m", "2", true),
    ("worldcup1998-87d-1min.csv.zst", "5m", "500", true),
];

pub fn measure(report: &mut Report, wanted: impl Fn(&str) -> bool) -> Result<()> {
    if wanted("autoscaling-replay") {
        replay(report)?;
    }
    if wanted("autoscaling-warm") {
        warm_member(report)?;
    }
    if wanted("autoscaling-estimate") {
        super::migration_estimate::measure(report)?;
    }
    Ok(())
}

fn replay(report: &mut Report) -> Result<()> {
    let data = std::env::var_os("NOVACRON_DATA");
    let data = data.map_or_else(|| root().join("../shared/data"), PathBuf::from).join("load");
    if !data.is_dir() {
        println!("skipped: the load series are not in {}", data.display());
        return Ok(());
    }
    let daemon = Daemon::start()?;
    for (name, step, capacity, is_seasonal) in SERIES {
        let file = daemon.data().join("series.csv");
        let content = Command::new("zstd").arg("-dcf").arg(data.join(name)).output()?;
        ensure!(content.status.success(), "{name} cannot be read");
        std::fs::write(&file, content.stdout)?;
        let result = simulate(&daemon, &file, step, capacity)?;
        let [policy, hpa] = ["policy", "hpa"]
            .map(|rule| result[rule]["under_provisioned"].as_f64().unwrap_or(f64::NAN));
        let title = format!("time under-provisioned vs. HPA at equal VM-hours, {name}");
        let details = format!("{policy:.1} % against {hpa:.1} % of the time");
        report.at_most(&title, policy / hpa, if is_seasonal { 0.5 } else { 1.0 }, "×", &details);
    }
    Ok(())
}

fn simulate(daemon: &Daemon, file: &Path, step: &str, capacity: &str) -> Result<Value> {
    let output = Command::new(binary())
        .args(["--data-dir", text(daemon.data())?, "-o", "json", "scaling-group", "simulate"])
        .args(["--series", text(file)?, "--resolution", step, "--startup", "5m", "--predictive"])
        .args(["--min", "1", "--max", "500", "--target", &format!("query={capacity}:load")])
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn warm_member(report: &mut Report) -> Result<()> {
    let daemon = Daemon::start()?;
    let micro = guest::path(Guest::Micro, false)?;
    daemon.cli(&["image", "import", text(&micro)?, "--name", "micro"])?;
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let targets = "--target-label tier=web --target-port 80 --health http:/";
    let balancer = format!("lb create shop --listen http:{port} --address 127.0.0.1 {targets}");
    for line in [
        balancer.as_str(),
        "template create web --image micro --cpus 1 --memory 128MiB",
        "scaling-group create web --template web --min 0 --max 1 --size 0 --warm 1 --lb shop",
    ] {
        daemon.cli(&line.split(' ').collect::<Vec<_>>())?;
    }
    let delays: Result<Vec<f64>> = (0..ROUNDS).map(|_| resume(&daemon, port)).collect();
    daemon.cli(&["scaling-group", "delete", "web", "--yes"])?;
    let details = format!("median of {ROUNDS}, until the first response through the load balancer");
    let title = "warm member serving after the decision";
    report.at_most(title, median(&mut delays?), 1000.0, "ms", &details);
    Ok(())
}

/// Milliseconds from a change of the size until the warm member responds.
fn resume(daemon: &Daemon, port: u16) -> Result<f64> {
    let mut client = daemon.client()?;
    until(Duration::from_millis(200), || {
        let status = &client.get(GROUP)?["status"];
        let members = status["fleet"]["members"].as_array().map_or(0, Vec::len);
        Ok(status["warm"] == 1 && members == 1)
    })?;
    let started = Instant::now();
    client.patch(GROUP, &json!({"spec": {"policy": {"size": 1}}}))?;
    until(Duration::from_millis(10), || responds(port))?;
    let delay = started.elapsed().as_secs_f64() * 1e3;
    client.patch(GROUP, &json!({"spec": {"policy": {"size": 0}}}))?;
    until(Duration::from_millis(200), || Ok(!responds(port)?))?;
    Ok(delay)
}

fn responds(port: u16) -> Result<bool> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).context("the load balancer")?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response.starts_with("HTTP/1.1 200"))
}

fn until(interval: Duration, mut condition: impl FnMut() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !condition()? {
        ensure!(started.elapsed() < Duration::from_mins(3), "the scaling group timed out");
        std::thread::sleep(interval);
    }
    Ok(())
}
