//! `novacron vm …`. All commands except `metrics` also work without the word `vm`.

use clap::Subcommand;
use novacron_model::Vm;
use serde_json::Value;

use crate::failure::Result;
use crate::monitoring::metrics::{self, TopArgs};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, age, joined, labels, size, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list};

mod clone;
mod console;
mod create;
mod exec;
mod explain;
mod file;
mod ha;
mod hardware;
mod lifecycle;
mod logs;
mod migrate;
mod peer;
mod placement;
mod screen;
mod set;
mod ssh_keys;
pub mod terminal;
mod transfer;

pub use hardware::{features, pending};

pub const NOUN: ResourceKind = ResourceKind::of::<Vm>(&[
    Column::new("Name", |vm, _| text(vm, "/meta/name")),
    Column::new("State", |vm, _| text(vm, "/status/state")),
    Column::detail("Reason", |vm, _| text(vm, "/status/reason")),
    Column::new("CPUs", |vm, _| text(vm, "/spec/cpus")).right(),
    Column::new("Memory", |vm, _| size(vm, "/spec/memory")).right(),
    Column::new("Address", |vm, _| addresses(vm)),
    Column::new("Ports", |vm, _| ports(vm)),
    Column::new("Image", |vm, _| text(vm, "/spec/image")),
    Column::new("Node", |vm, _| text(vm, "/status/placement/node")),
    Column::new("Age", |vm, now| age(vm, "/meta/created", now)).right(),
    Column::detail("Migrating to", |vm, _| text(vm, "/status/migration/to")),
    Column::detail("Pending", |vm, _| hardware::pending(vm)),
    Column::detail("Disks", |vm, _| disks(vm)),
    Column::detail("NICs", |vm, _| nics(vm)),
    Column::detail("CD-ROM", |vm, _| cdroms(vm)),
    Column::detail("Preset", |vm, _| text(vm, "/spec/preset")),
    Column::detail("Firmware", |vm, _| firmware(vm)),
    Column::detail("CPU model", |vm, _| hardware::cpu(vm)),
    Column::detail("TPM", |vm, _| tpm(vm)),
    Column::detail("Boot order", |vm, _| joined(vm, "/spec/boot")),
    Column::detail("Groups", |vm, _| joined(vm, "/spec/groups")),
    Column::detail("Node selector", |vm, _| asked_of_node(vm)),
    Column::detail("NUMA", |vm, _| placement::cells(vm)),
    Column::detail("Protected", |vm, _| text(vm, "/spec/protected")),
    Column::detail("Snapshots", |vm, _| crate::storage::snapshot::facts(vm)),
    Column::detail("Notes", |vm, _| text(vm, "/spec/notes")),
    Column::detail("Restart", |vm, _| text(vm, "/spec/restart")),
    Column::detail("Restarts", |vm, _| restarts(vm)),
    Column::detail("HA", |vm, _| text(vm, "/spec/ha")),
    Column::detail("Restart order", |vm, _| ha::order(vm)),
    Column::detail("Exit cause", |vm, _| text(vm, "/status/runtime/exit/cause")),
    Column::detail("Exit detail", |vm, _| text(vm, "/status/runtime/exit/detail")),
    Column::detail("Guest OS", |vm, _| text(vm, "/status/runtime/agent/os")),
    Column::detail("Hostname", |vm, _| text(vm, "/status/runtime/agent/hostname")),
    Column::detail("PID", |vm, _| text(vm, "/status/runtime/pid")),
    Column::detail("Labels", |vm, _| labels(vm)),
    Column::detail("Owner", |vm, _| text(vm, "/meta/owner")),
    Column::detail("UID", |vm, _| text(vm, "/meta/uid")),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum VmCommand {
    /// Create a VM from an image and start it
    Launch(Box<create::LaunchArgs>),
    /// Create a VM without starting it
    Create(Box<create::CreateArgs>),
    /// Clone a VM, including its disks
    Clone(clone::CloneArgs),
    /// List VMs
    List(ListArgs),
    /// Show one VM
    #[command(visible_alias = "info")]
    Show {
        /// Name of the VM
        #[arg(value_name = "VM")]
        name: String,
    },
    /// Explain the scheduler's placement of a VM, or why it cannot be placed
    Explain {
        /// Name of the VM
        #[arg(value_name = "VM")]
        name: String,
    },
    /// Show current VM metrics, sorted by CPU usage
    Top(TopArgs),
    /// Deprecated name of `vm metrics`
    #[command(hide = true)]
    Figures {
        /// Name of the VM
        #[arg(value_name = "VM")]
        name: String,
    },
    /// Change a VM; changes that cannot be applied live take effect at the next restart
    Set(Box<set::SetArgs>),
    /// Discard a VM's pending changes that wait for a restart
    Revert {
        /// Name of the VM
        #[arg(value_name = "VM")]
        name: String,
    },
    /// Edit a VM in your text editor
    Edit {
        /// Name of the VM
        #[arg(value_name = "VM")]
        name: String,
    },
    /// Delete VMs and the volumes created with them
    Delete(DeleteArgs),
    /// Start VMs
    Start(lifecycle::Names),
    /// Shut down VMs gracefully (ACPI); --force powers them off after the timeout
    Stop(lifecycle::Stop),
    /// Shut down VMs and start them again
    Restart(lifecycle::Stop),
    /// Hard-reset VMs without shutting down the guest
    Reset(lifecycle::Reset),
    /// Pause VMs
    Pause(lifecycle::Names),
    /// Resume paused VMs
    Resume(lifecycle::Names),
    /// Live-migrate a VM to another node, or move a stopped VM
    Migrate(migrate::MigrateArgs),
    /// Attach to a VM's serial console; Ctrl-] detaches
    Console(console::ConsoleArgs),
    /// Open a local VNC endpoint for a VM's screen
    Screen(screen::ScreenArgs),
    /// Run a program in the guest and return its exit code
    Exec(exec::ExecArgs),
    /// Print a VM's serial console, QEMU or node agent log
    Logs(logs::LogsArgs),
    /// Export a stopped VM, or a snapshot, to a single file
    Export(transfer::ExportArgs),
    /// Create a VM from a file written by `export`
    Import(Box<transfer::ImportArgs>),
    /// Copy files to and from the guest
    #[command(subcommand)]
    File(file::FileCommand),
}

// The commands after the word `vm`. `metrics` has no top-level form, because that name is reserved
// for metrics queries.
#[derive(Debug, Clone, Subcommand)]
pub enum QualifiedCommand {
    #[command(flatten)]
    Common(Box<VmCommand>),
    /// Show a VM's metrics for the last hour
    Metrics {
        /// Name of the VM
        #[arg(value_name = "VM")]
        name: String,
    },
}

pub async fn run_qualified(session: &Session, command: QualifiedCommand) -> Result<()> {
    match command {
        QualifiedCommand::Common(command) => run(session, *command).await,
        QualifiedCommand::Metrics { name } => metrics::print_last_hour(session, &NOUN, &name).await,
    }
}

pub async fn run(session: &Session, command: VmCommand) -> Result<()> {
    match command {
        VmCommand::Launch(args) => create::launch(session, &args).await,
        VmCommand::Create(args) => create::create(session, &args).await,
        VmCommand::Clone(args) => clone::clone(session, &args).await,
        VmCommand::List(args) => list::list(session, &NOUN, &args, |_| true).await,
        VmCommand::Show { name } => session.show(&NOUN, &session.read(&NOUN, &name).await?),
        VmCommand::Explain { name } => explain::explain(session, &name).await,
        VmCommand::Top(args) => metrics::vms(session, &args).await,
        VmCommand::Figures { name } => metrics::print_last_hour(session, &NOUN, &name).await,
        VmCommand::Set(args) => set::set(session, *args).await,
        VmCommand::Revert { name } => hardware::revert(session, &name).await,
        VmCommand::Edit { name } => edit::edit(session, &NOUN, &name).await,
        VmCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
        VmCommand::Start(args) => lifecycle::plain(session, "start", "started", &args).await,
        VmCommand::Stop(args) => lifecycle::stop(session, "stop", "stopped", &args).await,
        VmCommand::Restart(args) => lifecycle::stop(session, "restart", "restarted", &args).await,
        VmCommand::Reset(args) => lifecycle::reset(session, &args).await,
        VmCommand::Pause(args) => lifecycle::plain(session, "pause", "paused", &args).await,
        VmCommand::Resume(args) => lifecycle::plain(session, "resume", "resumed", &args).await,
        VmCommand::Migrate(args) => migrate::migrate(session, &args).await,
        VmCommand::Console(args) => console::console(session, &args).await,
        VmCommand::Screen(args) => screen::screen(session, &args).await,
        VmCommand::Exec(args) => exec::exec(session, &args).await,
        VmCommand::Logs(args) => logs::logs(session, &args).await,
        VmCommand::Export(args) => transfer::export(session, &args).await,
        VmCommand::Import(args) => transfer::import(session, &args).await,
        VmCommand::File(command) => file::run(session, command).await,
    }
}

/// The addresses that the guest agent reports. Without an agent, the DHCP address of a bridged
/// guest is unknown.
fn addresses(vm: &Value) -> String {
    let nics = vm.pointer("/status/runtime/nics").and_then(Value::as_array);
    let bridged = nics.into_iter().flatten().any(|nic| nic["bridge"].is_string());
    let agent = vm.pointer("/status/runtime/agent").is_some_and(|agent| !agent.is_null());
    if bridged && !agent {
        return "unknown (no guest agent)".to_owned();
    }
    joined(vm, "/status/runtime/agent/addresses")
}

/// Formats each NIC on one line: network, model, MAC address and, if it is unplugged, why.
fn nics(vm: &Value) -> String {
    let list = |pointer| vm.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice);
    let states = list("/status/runtime/nics").unwrap_or_default();
    let row = |(n, nic): (usize, &Value)| {
        let mut words = vec![text(nic, "/network")];
        words.extend(nic["model"].as_str().map(str::to_owned));
        if let Some(state) = states.get(n) {
            words.push(text(state, "/mac"));
            let why = state["unplugged"].as_str();
            words.extend(why.map(|why| format!("unplugged: {why}")));
        }
        words.join(", ")
    };
    let nics = list("/spec/nics").unwrap_or_default();
    nics.iter().enumerate().map(row).collect::<Vec<_>>().join("\n")
}

/// Formats port forwards in `--port` syntax: `8080:80, 0.0.0.0:53:53/udp`.
fn ports(vm: &Value) -> String {
    let nics = vm.pointer("/spec/nics").and_then(Value::as_array);
    let ports = nics.into_iter().flatten().filter_map(|nic| nic.get("ports")?.as_array()).flatten();
    let shown: Vec<String> = ports.map(port).collect();
    if shown.is_empty() { NONE.to_owned() } else { shown.join(", ") }
}

fn port(port: &Value) -> String {
    let address = match text(port, "/address").as_str() {
        "127.0.0.1" | NONE => String::new(),
        v6 if v6.contains(':') => format!("[{v6}]:"),
        address => format!("{address}:"),
    };
    let udp = if text(port, "/protocol") == "udp" { "/udp" } else { "" };
    format!("{address}{}:{}{udp}", text(port, "/host"), text(port, "/guest"))
}

fn disks(vm: &Value) -> String {
    let disks = vm.pointer("/spec/disks").and_then(Value::as_array);
    let shown: Vec<String> = disks
        .into_iter()
        .flatten()
        .map(|disk| {
            let bus = disk["bus"].as_str().map(|bus| format!(", {bus}")).unwrap_or_default();
            let goes = if disk["owned"] == true { ", deleted with the VM" } else { "" };
            format!("{} (volume {}{bus}{goes})", text(disk, "/name"), text(disk, "/volume"))
        })
        .collect();
    shown.join("\n")
}

fn cdroms(vm: &Value) -> String {
    let drives = vm.pointer("/spec/cdroms").and_then(Value::as_array);
    let shown = drives.into_iter().flatten().map(|drive| match text(drive, "/image").as_str() {
        NONE => format!("{} (empty)", text(drive, "/name")),
        image => format!("{} (image {image})", text(drive, "/name")),
    });
    shown.collect::<Vec<_>>().join("\n")
}

/// The display name of the VM's firmware.
fn firmware(vm: &Value) -> String {
    match text(vm, "/spec/firmware").as_str() {
        "bios" => "BIOS".to_owned(),
        "uefi" => "UEFI".to_owned(),
        "uefi_secure" => "UEFI with secure boot".to_owned(),
        other => other.to_owned(),
    }
}

fn tpm(vm: &Value) -> String {
    let tpm = vm.pointer("/spec/tpm").and_then(Value::as_bool);
    tpm.map_or(NONE, |has| if has { "2.0" } else { "no" }).to_owned()
}

/// Formats the VM's node constraints, if any: `nodes of zone east, disk=nvme`.
fn asked_of_node(vm: &Value) -> String {
    let Some(on) = vm.pointer("/spec/on").filter(|on| on.is_object()) else {
        return NONE.to_owned();
    };
    let zone = on["zone"].as_str().map(|zone| format!("zone {zone}"));
    let labels = on["labels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()));
    let asked = zone.into_iter().chain(labels).collect::<Vec<_>>().join(", ");
    if asked.is_empty() {
        return NONE.to_owned();
    }
    let preferred = if on["preferred"] == true { ", preferred" } else { "" };
    format!("nodes of {asked}{preferred}")
}

fn restarts(vm: &Value) -> String {
    match text(vm, "/status/runtime/restarts").as_str() {
        "0" => NONE.to_owned(),
        restarts => restarts.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;
    use serde_json::json;

    use super::*;
    use crate::table;

    #[test]
    fn info_tells_what_the_machine_is_made_of() {
        let mut vm = web();
        vm["spec"]["preset"] = json!("windows");
        vm["spec"]["firmware"] = json!("uefi_secure");
        vm["spec"]["tpm"] = json!(true);
        vm["spec"]["boot"] = json!(["cd0", "root"]);
        vm["spec"]["disks"][1]["bus"] = json!("sata");
        vm["spec"]["nics"][0]["network"] = json!("lan");
        vm["spec"]["nics"][0]["model"] = json!("virtio");
        let shown = table::detail_view(NOUN.columns, &vm, Time(3_600_000));
        let machine = shown.lines().skip_while(|line| !line.starts_with("Disks"));
        let machine: Vec<_> = machine.take_while(|line| !line.starts_with("Restart:")).collect();
        expect![[r"
            Disks:       root (volume web-root, deleted with the VM)
                         data (volume data, sata)
            NICs:        lan, virtio
            Preset:      windows
            Firmware:    UEFI with secure boot
            TPM:         2.0
            Boot order:  cd0, root"]]
        .assert_eq(&machine.join("\n"));
        (vm["spec"]["firmware"], vm["spec"]["tpm"]) = (json!("bios"), json!(false));
        let shown = table::detail_view(NOUN.columns, &vm, Time(3_600_000));
        assert!(shown.contains("Firmware:    BIOS\nTPM:         no\n"), "{shown}");
    }

    fn web() -> Value {
        json!({
            "meta": {"name": "web", "project": "default", "uid": "0190-uid", "owner": "root",
                "created": "1970-01-01T00:00:00Z", "labels": {"tier": "front"}},
            "spec": {"run": "running", "cpus": 2, "memory": 2_147_483_648_u64, "image": "debian",
                "disks": [{"name": "root", "volume": "web-root", "owned": true},
                    {"name": "data", "volume": "data"}],
                "nics": [{"ports": [
                    {"address": "127.0.0.1", "host": 8080, "guest": 80, "protocol": "tcp"},
                    {"address": "::", "host": 53, "guest": 53, "protocol": "udp"}]}],
                "restart": "on_failure", "unknown": true},
            "status": {"state": "running", "placement": {"node": "n1"},
                "runtime": {"pid": 4711, "restarts": 1,
                    "agent": {"os": "Debian\u{1b}[31m 12", "addresses": ["10.0.2.15"]}}},
        })
    }

    #[test]
    fn a_list_shows_what_one_looks_for_first() {
        expect![[r"
            NAME  STATE    CPUS  MEMORY  ADDRESS    PORTS                    IMAGE   NODE  AGE
            web   running     2   2 GiB  10.0.2.15  8080:80, [::]:53:53/udp  debian  n1    60m"]]
        .assert_eq(&table::list(NOUN.columns, &[web()], Time(3_600_000)));
    }

    #[test]
    fn info_tells_the_rest_and_no_guest_writes_to_the_terminal() {
        let shown = table::detail_view(NOUN.columns, &web(), Time(3_600_000));
        assert!(!shown.contains('\u{1b}'));
        expect![[r"
            Name:      web
            State:     running
            CPUs:      2
            Memory:    2 GiB
            Address:   10.0.2.15
            Ports:     8080:80, [::]:53:53/udp
            Image:     debian
            Node:      n1
            Age:       60m
            Disks:     root (volume web-root, deleted with the VM)
                       data (volume data)
            Restart:   on_failure
            Restarts:  1
            Guest OS:  Debian [31m 12
            PID:       4711
            Labels:    tier=front
            Owner:     root
            UID:       0190-uid"]]
        .assert_eq(&shown);
    }
}
