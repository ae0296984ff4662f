//! The predictive policy against Kubernetes' HPA rule on real load, and the warm pool's delay.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::create::text;
use super::daemon::{Daemon, binary};
use super::report::{Report, median, percentile};
use crate::data;
use crate::guest::{self, Guest};

const ROUNDS: usize = 5;
const GROUP: &str = "/v1/projects/default/scaling-groups/web";

/// The file, the load of one member, and whether it is seasonal. The load of one member
/// is about a twentieth of the mean. A seasonal series has a daily autocorrelation above 0.5.
const SERIES: [(&str, f64, bool); 5] = [
    ("azure2019-30d-5min.csv", 300_000.0, true),
    ("alibaba2018-8d-5min.csv", 2.0, true),
    ("google2019-28d-5min.csv", 0.025, false),
    ("nasa1995-62d-1min.csv.zst", 2.0, true),
    ("worldcup1998-87d-1min.csv.zst", 500.0, true),
];

pub fn replay(report: &mut Report) -> Result<()> {
    let daemon = Daemon::start()?;
    let directories = data::directories()?;
    match data::find_set(&directories, "load") {
        Some(set) => replay_aggregates(report, &daemon, &set)?,
        None => println!("skipped: {}", data::missing_set_message("load")),
    }
    match data::find_set(&directories, "nab") {
        Some(set) => replay_nab(report, &daemon, &set)?,
        None => println!("skipped: {}", data::missing_set_message("nab")),
    }
    Ok(())
}

fn replay_aggregates(report: &mut Report, daemon: &Daemon, set: &Path) -> Result<()> {
    for (name, capacity, is_seasonal) in SERIES {
        let file = daemon.data().join("series.csv");
        let content = Command::new("zstd").arg("-dcf").arg(set.join(name)).output()?;
        ensure!(content.status.success(), "{name} cannot be read");
        std::fs::write(&file, content.stdout)?;
        let [policy, hpa] = simulate(daemon, &file, capacity, &["--resolution", "5m"])?;
        let title = format!("time under-provisioned vs. HPA at equal VM-hours, {name}");
        let details = format!("{policy:.1} % against {hpa:.1} % of the time");
        report.with_runs(1).at_most(
            &title,
            policy / hpa,
            if is_seasonal { 0.5 } else { 1.0 },
            "×",
            &details,
        );
    }
    Ok(())
}

/// Replays NAB's measured series, each at its own step.
fn replay_nab(report: &mut Report, daemon: &Daemon, set: &Path) -> Result<()> {
    let mut ratios = Vec::new();
    for category in std::fs::read_dir(set.join("data"))? {
        let category = category?;
        if !category.file_name().to_string_lossy().starts_with("real") {
            continue;
        }
        for file in std::fs::read_dir(category.path())? {
            let file = file?.path();
            let [policy, hpa] = simulate(daemon, &file, mean_value(&file)? / 20.0, &[])?;
            ratios.push(if policy == 0.0 { 0.0 } else { policy / hpa });
        }
    }
    let above = ratios.iter().filter(|ratio| **ratio > 1.0).count();
    let typical = median(&mut ratios);
    let details = format!("median {typical:.2} ×; {above} of {} above 1", ratios.len());
    let title = "time under-provisioned vs. HPA at equal VM-hours, worst NAB series";
    report.with_runs(1).at_most(title, percentile(&mut ratios, 100), 1.0, "×", &details);
    Ok(())
}

/// The mean of the last column of a CSV file.
fn mean_value(file: &Path) -> Result<f64> {
    let text = std::fs::read_to_string(file)?;
    let values = text.lines().filter_map(|line| line.rsplit(',').next()?.parse::<f64>().ok());
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
    Ok(sum / count)
}

/// The percentage of the time in which the policy, and then HPA, is under-provisioned.
fn simulate(daemon: &Daemon, file: &Path, capacity: f64, more: &[&str]) -> Result<[f64; 2]> {
    let output = Command::new(binary())
        .args(["--data-dir", text(daemon.data())?, "-o", "json", "scaling-group", "simulate"])
        .args(["--series", text(file)?, "--startup", "5m", "--predictive"])
        .args(["--min", "1", "--max", "500", "--target", &format!("query={capacity}:load")])
        .args(more)
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let result: Value = serde_json::from_slice(&output.stdout)?;
    Ok(["policy", "hpa"].map(|rule| result[rule]["under_provisioned"].as_f64().unwrap_or(f64::NAN)))
}

pub fn warm_member(report: &mut Report) -> Result<()> {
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
    report.with_runs(ROUNDS).at_most(title, median(&mut delays?), 1000.0, "ms", &details);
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
