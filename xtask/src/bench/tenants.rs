//! The cost of multi-tenancy: authorization, quotas, sign-ins and the history.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, from_value, json};

use super::daemon::Daemon;
use super::http::Client;
use super::program;
use super::report::{Report, median, percentile};

const SETTINGS: &str = "xtask/src/bench/unlimited.toml";
const PASSWORD: &str = "correct horse battery staple";
const VMS: &str = "/v1/projects/default/vms";
const ROUNDS: usize = 9;
const WRITERS: u32 = 64;
const CREATES: u32 = 20;
const SIGN_INS: usize = 100;
/// The server's retry delay when it is overloaded, and the duration of each latency measurement.
const RETRY_AFTER: Duration = Duration::from_secs(3);

fn measure_components(report: &mut Report) -> Result<()> {
    let internal = program::run("tenants", &[])?;
    let samples = |list: &Value| from_value::<Vec<f64>>(list.clone());
    let mut times = samples(&internal["decisions_us"])?;
    let details = format!("p99 {:.1} µs", percentile(&mut times, 99));
    report.with_runs(1).at_most(
        "authorization decision, median",
        median(&mut times),
        20.0,
        "µs",
        &details,
    );
    for engine in ["SQLite", "PostgreSQL"] {
        let (mut rates, mut lags) =
            (samples(&internal[engine]["rates"])?, samples(&internal[engine]["lags_ms"])?);
        let details = format!("median of {}", rates.len());
        report.with_runs(rates.len()).at_least(
            &format!("rows into {engine}"),
            median(&mut rates),
            5000.0,
            "/s",
            &details,
        );
        let (title, details) = (
            format!("lag of {engine} at 1,000 commits/s, worst"),
            format!("median {:.0} ms", median(&mut lags)),
        );
        report.with_runs(1).at_most(&title, percentile(&mut lags, 100), 1000.0, "ms", &details);
    }
    Ok(())
}

pub fn measure(report: &mut Report) -> Result<()> {
    report.repeat(measure_components)?;
    let [with, without] = alternate(ROUNDS, || creates(true), || creates(false))?;
    let details = format!("{with:.0}/s against {without:.0}/s");
    report.with_runs(ROUNDS).at_least(
        "creates with quotas at four levels vs. no quotas",
        with / without,
        0.9,
        "×",
        &details,
    );
    sign_ins(report)?;
    Ok(())
}

/// Measures two things alternately and returns their medians.
fn alternate(
    rounds: usize,
    mut one: impl FnMut() -> Result<f64>,
    mut other: impl FnMut() -> Result<f64>,
) -> Result<[f64; 2]> {
    let pairs = (0..rounds).map(|_| Ok((one()?, other()?)));
    let (mut ones, mut others): (Vec<_>, Vec<_>) = pairs.collect::<Result<_>>()?;
    Ok([median(&mut ones), median(&mut others)])
}

/// A daemon, and a user who is a member of its project.
struct Team {
    daemon: Daemon,
    address: String,
    token: String,
}

impl Team {
    fn new() -> Result<Self> {
        let daemon = Daemon::start_with(&["--sim", "10", "--config", SETTINGS])?;
        daemon.cli(&["user", "create", "ana"])?;
        daemon.cli(&["role", "grant", "member", "--user", "ana"])?;
        let mut root = daemon.client()?;
        let link = root.post("/v1/users/ana/reset-password", &json!({}))?;
        let link = link["url"].as_str().context("no link")?;
        root.post(
            "/v1/session",
            &json!({"code": link.split(['=', '&']).nth(1), "password": PASSWORD}),
        )?;
        let draft = json!({"meta": {"name": "ana.bench"}, "spec": {"user": {"name": "ana"}}});
        let token = from_value(root.post("/v1/tokens", &draft)?["secret"].take())?;
        Ok(Self {
            daemon,
            address: link.split('/').nth(2).context("no address")?.to_owned(),
            token,
        })
    }

    fn client(&self) -> Result<Client> {
        Client::with_token(&self.address, &self.token)
    }

    /// Returns the status. Uses the socket, which has no source address to lock out after failed
    /// sign-ins.
    fn sign_in(&self, user: &str, password: &str) -> Result<u16> {
        let body = json!({"user": user, "password": password});
        Ok(self.daemon.client()?.exchange("POST", "/v1/session", Some(&body))?.0)
    }
}

/// VMs created per second on a new daemon.
fn creates(limited: bool) -> Result<f64> {
    let team = Team::new()?;
    for holder in ["--system", "--organization=default", "--project=default", "--user=ana"]
        .into_iter()
        .filter(|_| limited)
    {
        team.daemon.cli(&[
            "quota",
            "set",
            holder,
            "--hard",
            "vms=9999",
            "cpus=9999",
            "memory=9TiB",
        ])?;
    }
    let write = |writer| {
        let (mut client, spec) = (team.client()?, json!({"cpus": 1, "memory": 64 << 20}));
        let mut drafts = (0..CREATES)
            .map(|n| json!({"meta": {"name": format!("vm-{writer}-{n}")}, "spec": spec}));
        drafts.try_for_each(|draft| client.post(VMS, &draft).map(drop))
    };
    let started = Instant::now();
    std::thread::scope(|scope| {
        join((0..WRITERS).map(|writer| scope.spawn(move || write(writer))).collect())
    })?;
    Ok(f64::from(WRITERS * CREATES) / started.elapsed().as_secs_f64())
}

fn join(threads: Vec<ScopedJoinHandle<'_, Result<()>>>) -> Result<()> {
    threads
        .into_iter()
        .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)
}

fn sign_ins(report: &mut Report) -> Result<()> {
    let team = Team::new()?;
    let [busy, quiet] = alternate(ROUNDS, || p99_under_sign_ins(&team), || p99_ms(&team))?;
    let details = format!("{busy:.2} ms against {quiet:.2} ms");
    report.with_runs(ROUNDS).at_most(
        "p99 of reads under 100 sign-ins vs. idle",
        busy / quiet,
        2.0,
        "×",
        &details,
    );
    let refused = |user: &str| {
        team.daemon.cli(&["user", "unlock", "ana"])?;
        let started = Instant::now();
        ensure!(team.sign_in(user, "wrong")? == 401, "it was not refused for its password");
        Ok(started.elapsed().as_secs_f64() * 1e3)
    };
    let mut unknown_user = String::new();
    let another = || {
        unknown_user.push('x');
        refused(&unknown_user)
    };
    let [unknown, known] = alternate(5 * ROUNDS, another, || refused("ana"))?;
    let (title, details) = (
        "timing difference between an unknown user and a wrong password",
        format!("{unknown:.0} ms against {known:.0} ms"),
    );
    report.with_runs(5 * ROUNDS).at_most(
        title,
        100.0 * (unknown / known - 1.0).abs(),
        10.0,
        "%",
        &details,
    );
    Ok(())
}

/// [`p99_ms`] while many clients sign in repeatedly.
fn p99_under_sign_ins(team: &Team) -> Result<f64> {
    let finished = AtomicBool::new(false);
    let sign_in = || {
        while !finished.load(Ordering::Relaxed) {
            match team.sign_in("ana", PASSWORD)? {
                503 => std::thread::sleep(RETRY_AFTER),
                status => ensure!(status == 201, "a sign-in returned {status}"),
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let clients = (0..SIGN_INS).map(|_| scope.spawn(sign_in)).collect();
        let p99 = p99_ms(team);
        finished.store(true, Ordering::Relaxed);
        join(clients).and(p99)
    })
}

fn p99_ms(team: &Team) -> Result<f64> {
    let (mut client, mut times, started) = (team.client()?, Vec::new(), Instant::now());
    while started.elapsed() < RETRY_AFTER {
        let sent = Instant::now();
        client.get("/v1/projects/default/networks")?;
        times.push(sent.elapsed().as_secs_f64() * 1e3);
    }
    Ok(percentile(&mut times, 99))
}
