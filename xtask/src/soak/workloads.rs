//! What the users of the soak test do. A round first deletes what a failed one has left.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use novacron_model::monitoring::audit;
use serde_json::json;

use super::cluster::{Cluster, NODES, OUTSIDE, SPARED, TIMEOUT, WEBHOOK_ADDRESS, wait_until};
use super::outages::Outages;
use crate::bench::stored::VMS_PATH;

const REAL: &str = "--cpus 1 --memory 128MiB --node-label host=real";
const SIMULATED: &str = "--cpus 1 --memory 64MiB --node-label host=simulated";
const STANDING_VMS: usize = 200;
const FILL_BATCH: u64 = 100;
const BALANCER: &str = "10.89.0.1:8080";
const REQUESTS_PER_ROUND: usize = 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Workload {
    name: &'static str,
    /// From the start of one round to that of the next.
    period_seconds: u64,
    /// Takes the number of the round.
    round: fn(&Cluster, usize) -> Result<()>,
}

pub const WORKLOADS: &[Workload] = &[
    Workload { name: "simulated VMs", period_seconds: 2, round: churn_simulated_vms },
    Workload { name: "real VMs", period_seconds: 45, round: churn_real_vms },
    Workload { name: "migrations", period_seconds: 19, round: migrate },
    Workload { name: "backups", period_seconds: 28, round: back_up },
    Workload { name: "load balancer", period_seconds: 1, round: send_requests },
    Workload { name: "scaling", period_seconds: 20, round: scale },
    Workload { name: "alerts", period_seconds: 60, round: alert },
    Workload { name: "queries", period_seconds: 5, round: query },
    Workload { name: "watches", period_seconds: 3, round: watch },
];

impl Workload {
    /// Fails if a round fails without an outage, or hangs, or if too few succeed for its period.
    pub fn repeat(&self, cluster: &Cluster, outages: &Outages, end: Instant) -> Result<()> {
        let planned = usize::try_from((end - Instant::now()).as_secs() / self.period_seconds)?;
        let mut rounds = 0;
        let mut failed = 0;
        let mut unexcused = 0;
        while Instant::now() < end {
            let started_at = Instant::now();
            if let Err(error) = (self.round)(cluster, rounds) {
                let is_excused = outages.overlap(started_at) && started_at.elapsed() < TIMEOUT;
                let when = if is_excused { "in an outage" } else { "UNEXPECTEDLY" };
                println!("soak: {}, round {rounds}, failed {when}: {error:#}", self.name);
                failed += 1;
                unexcused += usize::from(!is_excused);
            }
            rounds += 1;
            let next_at = end.min(started_at + Duration::from_secs(self.period_seconds));
            std::thread::sleep(next_at.saturating_duration_since(Instant::now()));
        }
        let summary = format!(
            "{}: {failed} of {rounds} rounds failed, {unexcused} unexpectedly; {planned} were planned",
            self.name
        );
        println!("soak: {summary}");
        ensure!(unexcused == 0 && rounds - failed >= planned / 2, summary);
        Ok(())
    }
}

pub fn create_objects(cluster: &Cluster) -> Result<()> {
    let web = format!("{REAL} --network app --security-group web --label tier=web");
    let targets = "--target-label tier=web --target-port 80 --health http:/";
    cluster.run(&format!(
        "network create app --subnet 10.10.0.0/24
         security-group create web --allow tcp:80
         launch micro web {web} --node {SPARED}
         launch micro mover {web} --ha restart
         launch micro db {REAL} --disk 64MiB --pool shared --node w
         lb create shop --listen http:8080 --node {SPARED} --threads 2 {targets}
         node set c --label runs=members
         create model --image micro {REAL} --node-label runs=members
         template create member --from model --no-disks
         scaling-group create members --template member --min 0 --max 2 --size 0
         alert-route create soak --webhook http://{WEBHOOK_ADDRESS}/ --match test=soak --group-wait 1s"
    ))?;
    let mut client = cluster.client(SPARED)?;
    for number in 0..STANDING_VMS {
        client.post(VMS_PATH, &simulated_vm(&format!("standing-{number}"), "running"))?;
    }
    cluster.wait_for_tasks()?;
    wait_until(|| send_requests(cluster, 0))?;
    fill_logs(cluster)
}

pub fn delete_objects(cluster: &Cluster) -> Result<()> {
    for kind in ["scaling-group", "template", "lb", "vm", "backup", "alert-route"] {
        cluster.delete(kind, "")?;
    }
    cluster.delete("alert-rule", "soak-")?;
    cluster.delete("network", "app")?;
    cluster.delete("security-group", "web")
}

fn simulated_vm(name: &str, run: &str) -> serde_json::Value {
    let spec =
        json!({"cpus": 1, "memory": 64 << 20, "on": {"labels": {"host": "simulated"}}, "run": run});
    json!({"meta": {"name": name}, "spec": spec})
}

/// The store keeps a fixed number of audit entries, events and finished tasks. Until it has that
/// many, it grows without any leak. The requests are those of [`churn_simulated_vms`], so that the
/// later entries have the same sizes.
fn fill_logs(cluster: &Cluster) -> Result<()> {
    let mut client = cluster.client(SPARED)?;
    for batch in 0..audit::KEEP / (4 * FILL_BATCH) {
        let names: Vec<_> = (0..FILL_BATCH).map(|number| format!("old-{batch}-{number}")).collect();
        for (number, name) in names.iter().enumerate() {
            let mut vm = simulated_vm(name, "stopped");
            vm["spec"]["disks"] = json!([{"name": "root", "size": 1 << 30}]);
            client.post(VMS_PATH, &vm)?;
            client.post(&format!("{VMS_PATH}/{name}/start"), &json!({}))?;
            client.post(&format!("{VMS_PATH}/standing-{number}/restart"), &json!({}))?;
        }
        cluster.wait_for_tasks()?;
        for name in names {
            let path = format!("{VMS_PATH}/{name}?force=true");
            let (status, response) = client.exchange("DELETE", &path, None)?;
            ensure!(status < 300, "deleting {name}: {response}");
        }
    }
    cluster.wait_for_tasks()
}

fn churn_simulated_vms(cluster: &Cluster, round: usize) -> Result<()> {
    cluster.delete("vm", "churn-")?;
    cluster.run(&format!(
        "create churn-{round} {SIMULATED} --disk 1GiB
         start churn-{round}
         restart standing-{}",
        round % STANDING_VMS
    ))
}

/// Every other VM is on the spared node.
fn churn_real_vms(cluster: &Cluster, round: usize) -> Result<()> {
    let node = if round.is_multiple_of(2) { SPARED } else { NODES[1 + round / 2 % 3] };
    cluster.delete("vm", "short-")?;
    cluster.delete("network", "app-")?;
    cluster.run(&format!(
        "network create app-{round} --subnet 10.20.0.0/24
         launch micro short-{round} {REAL} --disk 64MiB --network app-{round} --node {node}
         exec short-{round} -- true
         snapshot create short-{round} one"
    ))
}

fn migrate(cluster: &Cluster, _round: usize) -> Result<()> {
    let vm = cluster.json("show mover")?;
    let position = NODES.iter().position(|node| vm["status"]["placement"]["node"] == *node);
    let next = NODES[(position.context("the VM has no node")? + 1) % NODES.len()];
    cluster.run(&format!("migrate mover --to {next}\n exec mover -- true"))
}

fn back_up(cluster: &Cluster, round: usize) -> Result<()> {
    cluster.delete("vm", "copy-")?;
    let earlier = cluster.list("backup list")?;
    cluster.run(&format!(
        "exec db -- dd if=/dev/urandom of=/dev/vda bs=1M seek={} count=1 conv=fsync
         backup create db --name db-{round}
         backup restore db-{round} --as copy-{round}",
        round % 8
    ))?;
    earlier.iter().try_for_each(|name| cluster.run(&format!("backup delete {name} --yes")))?;
    cluster.run("backup prune")
}

fn send_requests(cluster: &Cluster, _round: usize) -> Result<()> {
    for _ in 0..REQUESTS_PER_ROUND {
        let mut stream = cluster.lab.enter(OUTSIDE, || TcpStream::connect(BALANCER))?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n")?;
        let response = std::io::read_to_string(stream)?;
        ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
    }
    Ok(())
}

fn scale(cluster: &Cluster, round: usize) -> Result<()> {
    let size = [1, 0][round % 2];
    cluster.run(&format!("scaling-group set members --size {size}"))?;
    wait_until(|| {
        let group = cluster.json("scaling-group show members")?;
        let members = group["status"]["fleet"]["members"].as_array().map_or(0, Vec::len);
        ensure!(members == size, "the group has {members} members instead of {size}");
        Ok(())
    })
}

fn alert(cluster: &Cluster, round: usize) -> Result<()> {
    cluster.delete("alert-rule", "soak-")?;
    let rule = format!("soak-{round}");
    let condition = "--expr count(novacron_node_load1)>0 --for 0s --scope cluster";
    cluster.run(&format!("alert-rule create {rule} {condition} --alert-label test=soak"))?;
    wait_until(|| {
        let (mut stream, _) = cluster.webhook.accept().map_err(|_| anyhow!("no notification"))?;
        stream.set_read_timeout(Some(Duration::from_millis(500)))?;
        let mut request = Vec::new();
        // The sender waits for the response, so the read ends with its timeout.
        let _ = stream.read_to_end(&mut request);
        stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")?;
        ensure!(
            String::from_utf8(request)?.contains(&format!("\"{rule}\"")),
            "another notification"
        );
        Ok(())
    })
}

fn query(cluster: &Cluster, _round: usize) -> Result<()> {
    cluster.run(
        "metrics query sum(rate(novacron_vm_cpu_seconds_total[1m])) --start 10m --step 30s
         search 10.10.0
         events
         audit list
         cluster status",
    )?;
    let mut client = cluster.client(SPARED)?;
    client.get("/metrics")?;
    let response =
        client.post("/graphql", &json!({"query": "{ nodes { items { meta { name } } } }"}))?;
    ensure!(response["errors"].is_null(), "{response}");
    Ok(())
}

/// Opens a watch on each voter in turn, and drops it in the middle of its list.
fn watch(cluster: &Cluster, round: usize) -> Result<()> {
    let client = cluster.client(NODES[round % 3])?;
    client.watch(&format!("{VMS_PATH}?watch=true"), |vm| vm.contains("standing-"))
}

/// One watch must last for the whole run.
pub fn hold_watch(cluster: &Cluster, end: Instant) -> Result<()> {
    // Changes stop at the end.
    let last_event_at = end.checked_sub(REQUEST_TIMEOUT).unwrap_or(end);
    let path = "/v1/watch?project=default&kinds=vms,volumes,nodes,events";
    cluster.client(SPARED)?.watch(path, |_| Instant::now() > last_event_at)
}
