//! Failed requests and interrupted guests while the cluster CA is rotated.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use novacron_lab::Lab;
use serde_json::Value;

use super::daemon::binary;
use super::report::{Report, median};
use crate::guest::{self, Guest};

const ROTATIONS: usize = 20;
/// Three voters and a worker, in the order of their addresses.
const NODES: [&str; 4] = ["a", "b", "c", "w"];
/// The nodes that run a guest of the same name, which is fenced if its node loses the lease.
const GUEST_NODES: [&str; 2] = ["b", "w"];

pub fn measure(report: &mut Report) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("ca-rotation: skipped, because network namespaces need root");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let mut lab = Lab::create(&dir.path().join("lab"), "novacron-ca", &binary(), false)?;
    let measured = set_up(&mut lab).and_then(|()| count_failures(report, &lab));
    lab.down()?;
    measured
}

fn run(lab: &Lab, line: &str) -> Result<String> {
    Ok(lab.run("a", &line.split_whitespace().collect::<Vec<_>>())?)
}

fn set_up(lab: &mut Lab) -> Result<()> {
    lab.form(3)?;
    lab.add("w")?;
    lab.start_with("w", &["--join".to_owned(), run(lab, "cluster token create --role worker")?])?;
    let shared = lab.data("shared");
    std::fs::create_dir(&shared)?;
    lab.run("a", &["pool", "create", "shared", "--shared", "--path", &shared.to_string_lossy()])?;
    let image = guest::path(Guest::Micro, false)?.to_string_lossy().into_owned();
    lab.run("a", &["image", "import", &image, "--name", "micro", "--pool", "shared"])?;
    for node in GUEST_NODES {
        let flags = format!("--cpus 1 --memory 192MiB --ha restart --node {node}");
        run(lab, &format!("launch micro {node} {flags}"))?;
        run(lab, &format!("exec {node} -- true"))?;
    }
    Ok(())
}

fn count_failures(report: &mut Report, lab: &Lab) -> Result<()> {
    let token = run(lab, "token create bench")?;
    let guests = describe_guests(lab)?;
    let mut results = Vec::new();
    let mut seconds = Vec::new();
    for node in NODES[..3].iter().cycle().take(ROTATIONS) {
        let requests = (1..).zip(NODES).map(|(host, node)| write_request(lab, node, host, &token));
        let requests = requests.collect::<Result<_>>()?;
        results.extend(under_load(requests, || {
            let started = Instant::now();
            lab.run(node, &["cluster", "rotate-ca"])?;
            seconds.push(started.elapsed().as_secs_f64());
            Ok(())
        })?);
    }
    ensure!(results.contains(&true), "no request has succeeded");
    let failed = results.iter().map(|succeeded| f64::from(!succeeded)).sum();
    let details = format!("of {}; a rotation takes {:.2} s", results.len(), median(&mut seconds));
    report.with_runs(ROTATIONS).at_most("failed API requests", failed, 0.0, "", &details);
    let changes = describe_guests(lab)?.into_iter().zip(guests);
    let interrupted = changes.map(|(after, before)| f64::from(after != before)).sum();
    let details = format!("of {}", GUEST_NODES.len());
    report.with_runs(ROTATIONS).at_most("interrupted guests", interrupted, 0.0, "", &details);
    Ok(())
}

/// Each guest's boot ID and last change of state, one of which differs after a pause or a restart.
fn describe_guests(lab: &Lab) -> Result<Vec<String>> {
    let describe = |name: &&str| {
        let boot = run(lab, &format!("exec {name} -- cat /proc/sys/kernel/random/boot_id"))?;
        let vm: Value = serde_json::from_str(&run(lab, &format!("vm show {name} -o json"))?)?;
        let since = vm["status"]["runtime"]["since"].as_str().context("the VM has no state")?;
        Ok(format!("{boot} {since}"))
    };
    GUEST_NODES.iter().map(describe).collect()
}

/// A script that commits a change through a node. It trusts only the CA that the node has now.
fn write_request(lab: &Lab, node: &str, host: u8, token: &str) -> Result<Command> {
    let url = format!("https://10.89.0.{host}:7600");
    let ca = lab.data(node).with_extension("pem");
    std::fs::write(&ca, lab.shell(node, &format!("curl -sSfk --noproxy '*' {url}/ca.pem"))?)?;
    let script = r#"exec curl -sSf --noproxy '*' -o /dev/null --cacert "$0" --oauth2-bearer "$1" \
        --json '{"meta": {"name": "p'$$'"}, "spec": {}}' "$2/v1/projects""#;
    let mut command = lab.exec(node)?;
    command.args(["sh", "-c", script]).arg(ca).args([token, &url]);
    Ok(command)
}

/// Repeats each request until `work` has returned. Returns whether each attempt succeeded.
fn under_load(requests: Vec<Command>, work: impl FnOnce() -> Result<()>) -> Result<Vec<bool>> {
    let is_done = AtomicBool::new(false);
    let repeat = |mut request: Command| {
        let mut results = Vec::new();
        while !is_done.load(Ordering::Relaxed) {
            results.push(request.status().is_ok_and(|status| status.success()));
        }
        results
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> =
            requests.into_iter().map(|request| scope.spawn(|| repeat(request))).collect();
        let worked = work();
        is_done.store(true, Ordering::Relaxed);
        let mut results = Vec::new();
        for client in clients {
            results.extend(client.join().map_err(|_| anyhow!("a client panicked"))?);
        }
        worked.map(|()| results)
    })
}
