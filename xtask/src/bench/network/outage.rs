//! The outages of a real guest: in a live migration, and of its floating IP in a failover.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use novacron_lab::Lab;
use serde_json::Value;

use super::{TIMEOUT, run};
use crate::bench::report::{Report, median};
use crate::guest::{self, Guest};

const MIGRATIONS: usize = 5;
const OUTSIDE: &str = "outside";
const FLOATING_IP: Ipv4Addr = Ipv4Addr::new(10, 89, 0, 100);
const PROBE_TIMEOUT: Duration = Duration::from_millis(15);
const PROBE_PAUSE: Duration = Duration::from_millis(5);

pub(super) fn measure(report: &mut Report, lab: &mut Lab) -> Result<()> {
    lab.add(OUTSIDE)?;
    let shared = lab.data("shared");
    std::fs::create_dir(&shared)?;
    let image = guest::path(Guest::Micro, false)?;
    lab.run("a", &["pool", "create", "shared", "--shared", "--path", &shared.to_string_lossy()])?;
    lab.run(
        "a",
        &["image", "import", &image.to_string_lossy(), "--name", "micro", "--pool", "shared"],
    )?;
    run(lab, &format!("address-pool create lan --range {FLOATING_IP}"))?;
    // A closed port responds from the guest's kernel, which costs an emulated CPU the least.
    run(lab, "security-group allow web tcp:9")?;
    let network = "--network app --security-group web";
    run(lab, &format!("launch micro web --cpus 1 --memory 192MiB --ha restart {network}"))?;
    run(lab, "floating-ip attach web")?;
    wait_for_response(lab)?;
    let mut beyond = Vec::new();
    for _ in 0..MIGRATIONS {
        beyond.push(migration_loss(lab)?);
    }
    let details = format!("median of {MIGRATIONS}; probed every 5 to 20 ms through a floating IP");
    let title = "packet loss in a live migration, beyond the guest's downtime";
    report.with_runs(MIGRATIONS).at_most(title, median(&mut beyond), 100.0, "ms", &details);
    let title = "floating IP reachable after its VM restarts elsewhere";
    let details = "from the guest's first response on its node; its old node was also the gateway";
    report.with_runs(1).at_most(title, failover_delay(lab)?, 1.0, "s", details);
    Ok(())
}

fn show(lab: &Lab, node: &str, kind: &str, name: &str) -> Result<Value> {
    Ok(serde_json::from_str(&lab.run(node, &[kind, "show", name, "-o", "json"])?)?)
}

/// Whether the guest responds to a SYN. Call it inside [`OUTSIDE`].
fn responds() -> bool {
    let result = TcpStream::connect_timeout(&SocketAddr::from((FLOATING_IP, 9)), PROBE_TIMEOUT);
    std::thread::sleep(PROBE_PAUSE);
    result.is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
}

fn wait_for_response(lab: &Lab) -> Result<Instant> {
    let deadline = Instant::now() + TIMEOUT;
    let mut attempts = std::iter::repeat_with(responds).take_while(|_| Instant::now() < deadline);
    ensure!(
        lab.enter(OUTSIDE, || Ok(attempts.any(|responded| responded)))?,
        "the guest never responded"
    );
    Ok(Instant::now())
}

/// The longest silence during one migration, less the downtime that its task reports.
fn migration_loss(lab: &Lab) -> Result<f64> {
    let done = AtomicBool::new(false);
    let probe = || {
        let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
        loop {
            let is_done = done.load(Ordering::Relaxed);
            if responds() || last.elapsed() > TIMEOUT {
                (longest, last) = (longest.max(last.elapsed()), Instant::now());
                if is_done {
                    return Ok(longest);
                }
            }
        }
    };
    let (task, silence) = std::thread::scope(|scope| {
        let prober = scope.spawn(|| lab.enter(OUTSIDE, probe));
        let task = run(lab, "migrate web --no-wait")
            .and_then(|task| run(lab, &format!("task wait {task}")).map(|_| task));
        done.store(true, Ordering::Relaxed);
        (task, prober.join())
    });
    let silence = silence.map_err(|_| anyhow!("the probe panicked"))??;
    let task = show(lab, "a", "task", &task?)?;
    let downtime = task["status"]["migration"]["measured"]["downtime_ms"]
        .as_f64()
        .context("the task reports no downtime")?;
    Ok((silence.as_secs_f64() * 1000.0 - downtime).max(0.0))
}

/// Seconds from the restarted guest's first response on its node until its floating IP responds.
fn failover_delay(lab: &mut Lab) -> Result<f64> {
    let network = show(lab, "a", "network", "app")?;
    let lost = network["status"]["gateway"]["node"].as_str().context("there is no gateway")?;
    let survivor = if lost == "a" { "b" } else { "a" };
    let node_of = |lab: &Lab| -> Result<String> {
        let vm = show(lab, survivor, "vm", "web")?;
        Ok(vm["status"]["placement"]["node"].as_str().unwrap_or_default().to_owned())
    };
    if node_of(lab)? != lost {
        run(lab, &format!("migrate web --to {lost}"))?;
    }
    let ports: Value = serde_json::from_str(&run(lab, "port list -o json")?)?;
    let direct: Ipv4Addr = ports[0]["spec"]["host_address"].as_str().unwrap_or_default().parse()?;
    lab.cut(&[lost])?;
    let deadline = Instant::now() + TIMEOUT;
    let node = loop {
        match node_of(lab) {
            Ok(node) if !node.is_empty() && node != lost => break node,
            _ => ensure!(Instant::now() < deadline, "the VM did not restart"),
        }
        std::thread::sleep(Duration::from_millis(200));
    };
    let connect = || TcpStream::connect_timeout(&SocketAddr::from((direct, 9)), PROBE_TIMEOUT);
    while !lab
        .enter(&node, connect)
        .is_err_and(|it| it.kind() == std::io::ErrorKind::ConnectionRefused)
    {
        ensure!(Instant::now() < deadline, "the restarted guest never responded");
        std::thread::sleep(PROBE_PAUSE);
    }
    let up = Instant::now();
    Ok(wait_for_response(lab)?.duration_since(up).as_secs_f64())
}
