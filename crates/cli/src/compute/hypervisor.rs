//! `novacron hypervisor …`: remote hypervisors, and the discovery and adoption of their VMs.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use novacron_model::compute::hypervisor::discovered::{self, LABEL};
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::compute::hypervisor::{
    AdoptRequest, HypervisorConnection, HypervisorSpec, HypervisorState, ReleaseRequest, to_label,
};
use novacron_model::{DiscoveredVm, Hypervisor, Object};
use serde_json::Value;

use crate::args::{LabelArgs, draft};
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::{Failure, Result, TIMEOUT, reported};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, size, text};
use crate::verbs::{DeleteArgs, ListArgs, delete, edit, list, set};
use crate::{certificate_file, output, prompt};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const POLLS_MAX: u32 = 1800;

pub const NOUN: ResourceKind<Hypervisor> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Kind", |hypervisor| text(&hypervisor.spec.kind)),
    Column::new("State", |hypervisor| text(&hypervisor.status.state)),
    Column::detail("Reason", |hypervisor| text(&hypervisor.status.reason)),
    Column::new("URL", |hypervisor| text(&hypervisor.spec.url)),
    Column::detail("Product", |hypervisor| {
        text(&connection(hypervisor).map(|report| &report.product))
    }),
    Column::number("Hosts", |hypervisor| text(&connection(hypervisor).map(|report| report.hosts))),
    Column::number("VMs", |hypervisor| text(&connection(hypervisor).map(|report| report.vms))),
    Column::new("Gateway", |hypervisor| {
        text(&hypervisor.status.gateway.as_ref().map(|gateway| &gateway.node))
    }),
    Column::detail("User", |hypervisor| text(&hypervisor.spec.user)),
    Column::detail("Fingerprint", |hypervisor| text(&hypervisor.spec.fingerprint)),
    Column::detail("Projects", |hypervisor| text(&hypervisor.spec.projects)),
    Column::detail("Networks", |hypervisor| text(&hypervisor.spec.networks)),
    Column::detail("Datastore", |hypervisor| text(&hypervisor.spec.datastore)),
    Column::AGE,
    Column::LABELS,
    Column::UID,
]);

pub const DISCOVERED: ResourceKind<DiscoveredVm> = ResourceKind::new(&[
    Column::new("ID", |entry| text(&entry.spec.vm.id)),
    Column::new("Name", |entry| text(&entry.spec.vm.name)),
    Column::new("State", |entry| {
        if entry.spec.vm.template { "template".to_owned() } else { text(&entry.spec.vm.power) }
    }),
    Column::number("CPUs", |entry| text(&entry.spec.vm.cpus)),
    Column::number("Memory", |entry| size(entry.spec.vm.memory)),
    Column::number("Disks", |entry| text(&entry.spec.vm.disks.len())),
    Column::new("Managed as", |entry| match &entry.status.managed_as {
        Some(vm) => format!("{}/{}", text(&vm.project), vm.name),
        None => NONE.to_owned(),
    }),
]);

fn connection(hypervisor: &Object<Hypervisor>) -> Option<&HypervisorConnection> {
    hypervisor.status.connection.as_ref()
}

#[derive(Debug, Clone, Subcommand)]
pub enum HypervisorCommand {
    /// Connect a vCenter server, an ESXi host or a Hyper-V host
    #[command(alias = "create")]
    Add(AddArgs),
    /// List remote hypervisors
    List(ListArgs),
    /// Show one hypervisor
    Show {
        /// Name of the hypervisor
        hypervisor: String,
    },
    /// Change the address, credentials or limits of a hypervisor
    Set {
        /// Name of the hypervisor
        hypervisor: String,
        /// New address of its management API
        #[arg(long)]
        url: Option<String>,
        /// New user name
        #[arg(long)]
        user: Option<String>,
        #[command(flatten)]
        settings: HypervisorSettings,
    },
    /// Edit a hypervisor in your text editor
    Edit {
        /// Name of the hypervisor
        hypervisor: String,
    },
    /// List the VMs and templates that were discovered on a hypervisor
    Vms {
        /// Name of the hypervisor
        hypervisor: String,
    },
    /// Start to manage a discovered VM in the current project, without changing it
    Adopt {
        /// Name of the hypervisor
        hypervisor: String,
        /// Name or ID of the VM on the hypervisor
        vm: String,
        /// Name of the VM in the project [default: derived from its name on the hypervisor]
        #[arg(long)]
        name: Option<String>,
    },
    /// Stop managing a VM, and leave it on the hypervisor as it is
    Release {
        /// Name of the hypervisor
        hypervisor: String,
        /// Name of the VM in the current project
        vm: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Disconnect hypervisors that have no managed VMs; nothing on them changes
    #[command(alias = "remove")]
    Delete(DeleteArgs),
}

#[derive(Debug, Clone, Args)]
pub struct AddArgs {
    /// Name of the hypervisor
    hypervisor: String,
    /// Kind of hypervisor; hyperv is experimental
    #[arg(long, value_parser = ["vsphere", "hyperv"])]
    kind: String,
    /// Address of its management API, such as `https://vcenter.example.com`
    #[arg(long)]
    url: String,
    /// User name on the hypervisor
    #[arg(long)]
    user: String,
    #[command(flatten)]
    settings: HypervisorSettings,
}

#[derive(Debug, Clone, Args)]
pub struct HypervisorSettings {
    /// Read the password from stdin
    #[arg(long)]
    password_stdin: bool,
    /// Accept only the certificate with this SHA-256 fingerprint
    #[arg(long, value_name = "HEX", conflicts_with = "ca")]
    fingerprint: Option<String>,
    /// Trust the CA certificates in this PEM or DER file [default: the gateway node's CAs]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Project that may create VMs there; may be repeated [default: default]
    #[arg(long = "allow-project", value_name = "PROJECT")]
    projects: Vec<String>,
    /// Network or virtual switch that new VMs may use; may be repeated, the first is the default
    #[arg(long = "network", value_name = "NETWORK")]
    networks: Vec<String>,
    /// Datastore or directory for new VMs; an empty name restores the default [default: chosen by
    /// the driver]
    #[arg(long)]
    datastore: Option<String>,
    #[command(flatten)]
    labels: LabelArgs,
}

impl HypervisorSettings {
    /// The given fields. A fingerprint and a CA replace each other.
    fn spec(&self, needs_password: bool) -> Result<Partial<HypervisorSpec>> {
        let mut spec = Partial::<HypervisorSpec>::new();
        if let Some(path) = &self.ca {
            spec.set(field!(ca), certificate_file::read_ca(path)?);
            spec.clear(field!(fingerprint));
        }
        if let Some(fingerprint) = &self.fingerprint {
            spec.clear(field!(ca));
            spec.set(field!(fingerprint), fingerprint);
        }

        if self.password_stdin || needs_password {
            spec.set(field!(password), prompt::hidden("Password: ", "password")?);
        }

        spec.set_nonempty(field!(projects), &self.projects);
        spec.set_nonempty(field!(networks), &self.networks);
        spec.set_clearable(field!(datastore), self.datastore.as_deref());
        Ok(spec)
    }
}

pub async fn run(session: &Session, command: HypervisorCommand) -> Result<()> {
    match command {
        HypervisorCommand::Add(args) => add(session, &args).await,
        HypervisorCommand::List(args) => list::list(session, &NOUN, &args).await,
        HypervisorCommand::Show { hypervisor } => session.show(&NOUN, &hypervisor).await,
        HypervisorCommand::Set { hypervisor, url, user, settings } => {
            let mut spec = settings.spec(false)?;
            spec.set_some(field!(url), url);
            spec.set_some(field!(user), user);
            set::patch(session, &NOUN, &hypervisor, &settings.labels, spec).await?;
            let changed = wait_until_connected(session, &hypervisor).await?;
            changed.report(session, "changed")
        }
        HypervisorCommand::Edit { hypervisor } => edit::edit(session, &NOUN, &hypervisor).await,
        HypervisorCommand::Vms { hypervisor } => {
            session.read(&NOUN, &hypervisor).await?;
            list::list(session, &DISCOVERED, &vms_of(&hypervisor)).await
        }
        HypervisorCommand::Adopt { hypervisor, vm, name } => {
            adopt(session, &hypervisor, &vm, name).await
        }
        HypervisorCommand::Release { hypervisor, vm, yes } => {
            prompt::confirm(&format!("Stop managing VM \"{vm}\" and its snapshots?"), yes)?;
            let path = format!("{}/release", NOUN.path(&session.project, &hypervisor));

            let body = Partial::<ReleaseRequest>::new()
                .with(field!(vm), &vm)
                .with(field!(project), &session.project);
            let response = session.client.call(ApiRequest::post(path, &body)).await?;
            session.report(&format!("VM \"{vm}\" released"), &response.value)
        }
        HypervisorCommand::Delete(args) => delete::delete(session, &NOUN, &args).await,
    }
}

/// Selects the discovered VMs of one hypervisor.
pub fn vms_of(hypervisor: &str) -> ListArgs {
    ListArgs { labels: vec![format!("{LABEL}={hypervisor}")], ..ListArgs::default() }
}

async fn add(session: &Session, args: &AddArgs) -> Result<()> {
    let mut spec = args.settings.spec(true)?;
    spec.set(field!(kind), &args.kind);
    spec.set(field!(url), &args.url);
    spec.set(field!(user), &args.user);
    session.create(&NOUN, &draft(&args.hypervisor, &args.settings.labels, &spec)).await?;

    let connected = wait_until_connected(session, &args.hypervisor).await;
    let connected = connected.and_then(Connected::require_datastore);
    if connected.as_ref().is_err_and(|failure| failure.exit != TIMEOUT) {
        // The corrected command can then be run again.
        let path = NOUN.path(&session.project, &args.hypervisor);
        if session.client.call(ApiRequest::delete(path)).await.is_err() {
            output::note(format!("{} was kept", NOUN.display_name(&args.hypervisor)));
        }
    }
    connected?.report(session, "added")
}

/// A hypervisor whose inventory has been read with its current settings.
struct Connected {
    display_name: String,
    connection: HypervisorConnection,
    object: Value,
}

impl Connected {
    fn require_datastore(self) -> Result<Self> {
        self.connection.datastore_error.clone().map_or(Ok(self), |error| Err(reported(error)))
    }

    fn report(&self, session: &Session, done: &str) -> Result<()> {
        let HypervisorConnection { product, hosts, vms, datastore_error, .. } = &self.connection;
        let name = &self.display_name;
        let sentence = format!("{name} {done}: {product}, hosts: {hosts}, VMs: {vms}");
        session.report(&sentence, &self.object)?;
        if let Some(error) = datastore_error {
            output::note(format!("warning: {}", error.with_hint()));
        }
        Ok(())
    }
}

async fn wait_until_connected(session: &Session, name: &str) -> Result<Connected> {
    let shown = NOUN.display_name(name);
    for _ in 0..POLLS_MAX {
        let value = session.read(&NOUN, name).await?;
        let status = decode::<Object<Hypervisor>>(&value)?.status;
        match status.state {
            HypervisorState::Connecting => tokio::time::sleep(POLL_INTERVAL).await,
            HypervisorState::Ready => {
                let connection = status.connection.unwrap_or_default();
                return Ok(Connected { display_name: shown, connection, object: value });
            }
            HypervisorState::Unreachable => {
                let reason = status.reason.unwrap_or_default();
                return Err(Failure::failed(format!("{shown} is unreachable: {reason}")));
            }
        }
    }

    Err(Failure::new(TIMEOUT, format!("no node has connected to {shown} yet"))
        .hint(format!("see `novacron hypervisor show {name}`")))
}

async fn adopt(session: &Session, hypervisor: &str, vm: &str, name: Option<String>) -> Result<()> {
    // The default name comes from the VM's name, and `vm` may be its ID.
    let found = find_vm(session, hypervisor, vm).await?;
    let name = name.unwrap_or_else(|| to_label(&found.name));
    if name.is_empty() {
        return Err(Failure::usage("no name can be derived from the VM's").hint("add --name"));
    }

    let body = Partial::<AdoptRequest>::new()
        .with(field!(vm), found.id)
        .with(field!(project), &session.project)
        .with(field!(name), &name);
    let path = format!("{}/adopt", NOUN.path(&session.project, hypervisor));
    session.client.call(ApiRequest::post(path, &body)).await?;

    let adopted = session.read(&super::vm::NOUN, &name).await?;
    session.report(&format!("VM \"{name}\" adopted, and protected against deletion"), &adopted)
}

/// Finds a discovered VM by its name or ID.
pub async fn find_vm(session: &Session, hypervisor: &str, vm: &str) -> Result<VmInfo> {
    session.read(&NOUN, hypervisor).await?;
    let collection = DISCOVERED.collection(&session.project);
    let all = list::objects(session, &collection, &vms_of(hypervisor), |_| true).await?;
    let all = all.iter().map(|value| Ok(decode::<Object<DiscoveredVm>>(value)?.spec.vm));
    let all = all.collect::<Result<Vec<VmInfo>>>()?;
    Ok(discovered::find(&all, hypervisor, vm)?.clone())
}
