//! API payloads other than objects: request bodies of verbs, pages and one-time responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::vm::overrides::VmOverrides;
use crate::compute::vm::{DiskBus, MigrationMode, Protocol, Run};
use crate::error::Error;
use crate::identity::token::TokenSpec;
use crate::meta::{Kind, Meta, ObjectRef};
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// Request body for creating an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Draft<K: Kind> {
    pub meta: DraftMeta,
    pub spec: K::Spec,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DraftMeta {
    /// The object's name, which must be unique among those of its kind in its project, or in the
    /// cluster for a cluster-scoped kind.
    pub name: String,
    /// Up to 64 key-value pairs by which selectors match the object. Keys and values have up to 63
    /// letters, digits, `-`, `_` and `.`, and a key may have a `PREFIX/`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Free-form key-value pairs for users and tools, up to 64 KiB in total. Selectors do not match
    /// them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Body of `stop` and `restart` of a VM, and of `stop-guests` of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopRequest {
    /// How long to wait for the guest to shut down. Defaults to the VM's `shutdown_timeout`; for a
    /// node, to at least 90 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Seconds>,
    /// Force the VM off when the timeout expires.
    #[serde(default)]
    pub force: bool,
}

/// Body of `attach`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AttachRequest {
    /// The name of the volume to attach.
    pub volume: Name,
    /// Name of the disk in the VM. Defaults to the volume's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<Name>,
    /// The disk's bus; defaults to that of the VM's `preset`. SATA does not support hot-plug: the
    /// disk is attached at the next start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus: Option<DiskBus>,
    /// Whether the volume is deleted with the VM, which only one named `VM-DISK` can be. Defaults
    /// to false. For a volume that the VM already has, the request changes only this setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owned: Option<bool>,
}

/// Body of `add-disk`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddDiskRequest {
    /// The guest-visible size of the new volume, in bytes.
    pub size: Bytes,
    /// Name of the disk in the VM; the volume is named `VM-DISK`. Defaults to `disk1`, `disk2` and
    /// so on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// The pool of the new volume. Defaults to that of the VM's first disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Whether the new volume is encrypted. Defaults to true if another disk of the VM is, or if
    /// the pool or the project has `encrypt_volumes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// The disk's bus; defaults to that of the VM's `preset`. A SATA disk is attached at the next
    /// start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus: Option<DiskBus>,
}

/// Body of `detach`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DetachRequest {
    /// The name of the volume to detach.
    pub volume: Name,
}

/// Body of `restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreRequest {
    /// The snapshot's name without the VM prefix.
    pub snapshot: Name,
    /// Stop a running VM and start it again afterwards. Without this, a running VM is rejected.
    #[serde(default)]
    pub stop: bool,
    /// Also return to the snapshot's CPUs, memory size, firmware, NICs, CD-ROM drives and devices.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hardware: bool,
    /// Continue the guest from the snapshot's memory, on the snapshot's hardware. A running guest is
    /// then powered off without a shutdown. Defaults to whether the snapshot has memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<bool>,
}

impl RestoreRequest {
    pub fn of(snapshot: Name, stop: bool) -> Self {
        Self { snapshot, stop, hardware: false, memory: None }
    }
}

/// Body of `rename`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RenameRequest {
    /// The new name; for a snapshot, without the VM prefix.
    pub name: Name,
}

/// Body of `clone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CloneRequest {
    /// Name of the new VM.
    pub name: Name,
    /// The snapshot to clone, without the VM prefix. If absent, the current disks are cloned,
    /// through a temporary snapshot if the VM is not stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
    /// Desired run state of the new VM. Defaults to `stopped`.
    #[serde(default)]
    pub run: Run,
    /// Give the new VM none of the original's labels, so that no selector matches it.
    #[serde(default)]
    pub no_labels: bool,
    /// Annotations in addition to those of the original.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The settings in which the new VM differs from the original.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overrides: Option<VmOverrides>,
}

/// Body of `migrate`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrateRequest {
    /// The target node. By default the scheduler chooses one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Name>,
    /// The target pool for disks on local storage. Defaults to the pools with the same names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Maximum downtime in milliseconds. Defaults to 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_downtime_ms: Option<u64>,
    /// The migration is rolled back if it takes longer. Defaults to ten minutes, and is longer
    /// for a large VM and for storage migration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Seconds>,
    /// Whether the migration may use post-copy. Defaults to `auto`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<MigrationMode>,
    /// Bandwidth limit for the memory transfer, in bytes per second. Unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// Allows a target whose QEMU has a known defect that the guest has no workaround for.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_qemu_defects: bool,
}

/// Body of `drain`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DrainRequest {
    /// Maximum number of concurrent migrations. Defaults to 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_once: Option<u32>,
    /// Shut down guests that cannot migrate. Otherwise they keep running and the task waits for
    /// them.
    #[serde(default)]
    pub stop: bool,
    /// Force off guests that do not shut down in time.
    #[serde(default)]
    pub force: bool,
}

/// Options for the end of a node's maintenance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RestoreNodeRequest {
    /// Leave the drained VMs where they are. Guests that the drain has shut down start again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_migrations: bool,
}

/// The goal of a balancing run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalanceRequest {
    /// Percentage points by which to reduce the imbalance. By default, as far as moves are
    /// worthwhile.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gain: Option<u32>,
    /// The measure of a node's load; `allocated` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load: Option<crate::compute::balance::BalanceLoad>,
    /// The most migrations; never more than 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_moves: Option<u32>,
}

/// The objects that a deletion removes and those that it keeps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeletePreview {
    /// The objects that would be deleted.
    pub goes: Vec<ObjectRef>,
    /// The related objects that would be kept.
    pub stays: Vec<ObjectRef>,
    /// Other effects that the user should know before confirming.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Why the deletion would be refused now, with the options of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Error>,
}

/// Body of `exec`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExecRequest {
    /// Program and arguments; no shell.
    #[schema(min_items = 1, max_items = 1024)]
    pub argv: Vec<String>,
    /// Environment variables for the program, each as `NAME=value`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<String>,
    /// `USER[:GROUP]` in a container; by default the container's own. A VM's guest agent runs every
    /// program as root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Standard input of the program, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin: Option<String>,
    /// How long the program may run, in seconds. Defaults to 60.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Seconds>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ExecResult {
    /// 128 + signal when it was killed.
    pub exit_code: i32,
    /// Base64.
    pub stdout: String,
    /// Base64.
    pub stderr: String,
    /// The guest agent kept only part of the output.
    #[serde(default)]
    pub truncated: bool,
}

/// Whether a guest file path is absolute: `/etc/hosts`, `C:\Windows\hosts` or `C:/Windows/hosts`.
/// The guest decides which forms it accepts.
pub fn is_guest_path(path: &str) -> bool {
    match path.as_bytes() {
        [b'/', ..] => true,
        [drive, b':', b'\\' | b'/', ..] => drive.is_ascii_alphabetic(),
        _ => false,
    }
}

/// Body of `tickets`. A ticket opens a stream for clients that cannot set request headers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TicketRequest {
    /// The stream to open: the serial console or the graphical screen.
    pub stream: GuestStream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum GuestStream {
    Serial,
    Screen,
}

/// A single-use ticket, valid for 30 seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Ticket {
    /// The single-use secret that opens the stream.
    pub ticket: String,
    /// Path and query of the WebSocket.
    pub url: String,
    /// When the ticket expires.
    pub expires: Time,
}

/// Which log of a VM.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogSource {
    #[default]
    Serial,
    Qemu,
    /// The node agent's log for this VM since the agent started.
    Agent,
}

/// A new token with its secret, which is shown only once.
#[derive(Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NewToken {
    /// The token's metadata.
    pub meta: Meta,
    /// The token's settings.
    pub spec: TokenSpec,
    /// The token's secret, which only this response contains. An API token is sent as
    /// `Authorization: Bearer SECRET`.
    pub secret: String,
}

/// `GET /v1/system`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct System {
    /// The NovaCron version of the responding node.
    pub version: String,
    /// The responding node.
    pub node: String,
    /// Hosts and guests are simulated.
    pub simulated: bool,
    /// The revision of the cluster's store, as the responding node sees it.
    pub revision: u64,
    /// The current time on the responding node.
    pub time: Time,
    /// Free space on the disk of the store.
    pub store_free: Bytes,
    /// The store is full and accepts only deletes.
    pub store_full: bool,
    /// The cluster version in use. Older servers leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u32>,
    /// Tells clusters apart. It survives a restore of the state. Absent on a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installation_id: Option<uuid::Uuid>,
}

/// A port forward in command-line form: `[ADDR:]HOST:GUEST[/udp]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortText(pub crate::compute::vm::PortForward);

impl std::str::FromStr for PortText {
    type Err = crate::Error;

    fn from_str(text: &str) -> crate::Result<Self> {
        let invalid = || {
            crate::Error::new(crate::Code::Invalid, format!("\"{text}\" is not a port forward"))
                .hint("write [ADDRESS:]HOST_PORT:GUEST_PORT[/udp], such as 8080:80")
        };

        let (ports, protocol) = match text.rsplit_once('/') {
            None => (text, Protocol::Tcp),
            Some((ports, "tcp")) => (ports, Protocol::Tcp),
            Some((ports, "udp")) => (ports, Protocol::Udp),
            Some(_) => return Err(invalid()),
        };

        let (rest, guest) = ports.rsplit_once(':').ok_or_else(invalid)?;
        let (address, host) = rest.rsplit_once(':').unwrap_or(("127.0.0.1", rest));
        let address = address.trim_start_matches('[').trim_end_matches(']');
        let port =
            |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(invalid);

        Ok(Self(crate::compute::vm::PortForward {
            address: address.parse().map_err(|_| invalid())?,
            host: port(host)?,
            guest: port(guest)?,
            protocol,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_path_is_absolute() {
        for good in ["/", "/etc/hosts", r"C:\x", "c:/x", r"z:\"] {
            assert!(is_guest_path(good), "{good}");
        }
        for bad in ["", "etc", "C:", "C:x", r"\x", r"1:\x", r"CC:\x"] {
            assert!(!is_guest_path(bad), "{bad}");
        }
    }

    #[test]
    fn port_forwards_are_parsed() {
        let read = |text: &str| text.parse::<PortText>().map(|port| port.0);
        let plain = read("8080:80").unwrap();
        assert_eq!((plain.host, plain.guest, plain.protocol), (8080, 80, Protocol::Tcp));
        assert!(plain.address.is_loopback());
        assert_eq!(read("0.0.0.0:53:53/udp").unwrap().protocol, Protocol::Udp);
        assert_eq!(read("[::1]:8080:80").unwrap().address.to_string(), "::1");
        for bad in ["", "80", "a:b", "0:80", "80:0", "70000:80", "8080:80/sctp", "x:8080:80"] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
