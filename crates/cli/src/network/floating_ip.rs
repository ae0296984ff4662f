//! `novacron floating-ip …`

use std::net::Ipv4Addr;

use clap::{Args, Subcommand};
use novacron_model::network::floating_ip::{FloatingIpForward, FloatingIpSpec, VirtualAddress};
use novacron_model::{FloatingIp, Object};
use serde_json::Value;

use super::patch_spec;
use crate::args::{LabelArgs, draft, typed};
use crate::decode::decode;
use crate::failure::{CONFLICT, Failure, NOT_FOUND, Result};
use crate::partial::{Partial, field};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, reference, text};
use crate::verbs::{Help, ListArgs, Resource, StandardCommand, list};

impl Resource for FloatingIp {
    const HELP: Help = Help {
        placeholder: "FLOATING_IP",
        create: "Reserve a floating IP from an address pool",
        list: "List floating IPs",
        set: "Change a floating IP's port forwards, virtual address or labels",
        delete: "Return floating IPs to their pools",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Address", |ip| text(&ip.spec.address)),
        Column::list_only("VM", |ip| match &ip.spec.virtual_address {
            Some(target) => target.address.to_string(),
            None => text(&ip.spec.vm),
        }),
        Column::detail("VM", |ip| text(&ip.spec.vm)),
        Column::detail("Virtual address", |ip| {
            text(&ip.spec.virtual_address.as_ref().map(ToString::to_string))
        }),
        Column::new("Forwards", |ip| {
            text(&ip.spec.forwards.iter().map(ToString::to_string).collect::<Vec<_>>())
        }),
        Column::new("Network", |ip| {
            text(&ip.status.binding.as_ref().map(|binding| &binding.network))
        }),
        Column::new("Held by", |ip| {
            reference(ip.status.holder.as_ref().map(|holder| &holder.object))
        }),
        Column::detail("Reason", |ip| text(&ip.status.reason)),
        Column::detail("Pool", |ip| text(&ip.spec.pool)),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = CreateFlags;
    type Set = SetFlags;

    fn create_spec(flags: &CreateFlags) -> Result<Partial<FloatingIpSpec>> {
        let mut spec = Partial::<FloatingIpSpec>::new();
        spec.set_some(field!(pool), flags.pool.as_ref());
        spec.set_some(field!(address), flags.address);
        spec.set_some(field!(virtual_address), flags.virtual_address.as_ref());
        spec.set_nonempty(field!(forwards), &flags.forwards);
        Ok(spec)
    }

    fn set_spec(flags: &SetFlags) -> Result<Partial<FloatingIpSpec>> {
        let mut spec = Partial::<FloatingIpSpec>::new();
        if flags.no_forwards || !flags.forwards.is_empty() {
            spec.set(field!(forwards), &flags.forwards);
        }

        if let Some(target) = &flags.virtual_address {
            spec.set(field!(virtual_address), target);
            spec.clear(field!(vm));
        } else if flags.no_virtual_address {
            spec.clear(field!(virtual_address));
        }
        Ok(spec)
    }
}

const NOUN: ResourceKind<FloatingIp> = ResourceKind::new(FloatingIp::COLUMNS);

#[derive(Debug, Clone, Args)]
pub struct CreateFlags {
    /// Address pool [default: the first with a free address]
    #[arg(long)]
    pool: Option<String>,
    /// Address to reserve [default: any free address]
    #[arg(long)]
    address: Option<Ipv4Addr>,
    /// Lead to an address that guests share, as with VRRP (app:10.10.0.9)
    #[arg(long, value_name = "NETWORK:ADDRESS", value_parser = typed::<VirtualAddress>)]
    virtual_address: Option<VirtualAddress>,
    /// Forward one port to a VM (PORT:VM:GUEST[/udp]); may be repeated
    #[arg(long = "forward", value_name = "FORWARD", value_parser = typed::<FloatingIpForward>)]
    forwards: Vec<FloatingIpForward>,
}

#[derive(Debug, Clone, Args)]
pub struct SetFlags {
    /// Replace the port forwards (PORT:VM:GUEST[/udp]); may be repeated
    #[arg(long = "forward", value_name = "FORWARD", value_parser = typed::<FloatingIpForward>)]
    forwards: Vec<FloatingIpForward>,
    /// Remove all port forwards
    #[arg(long, conflicts_with = "forwards")]
    no_forwards: bool,
    /// Lead to an address that guests share, as with VRRP (app:10.10.0.9), instead of a VM
    #[arg(long, value_name = "NETWORK:ADDRESS", value_parser = typed::<VirtualAddress>)]
    virtual_address: Option<VirtualAddress>,
    /// Stop leading to the virtual address
    #[arg(long, conflicts_with = "virtual_address")]
    no_virtual_address: bool,
}

#[derive(Debug, Clone, Args)]
pub struct AttachArgs {
    /// VM on a managed network
    vm: String,
    /// Floating IP to attach or move; it is created if it does not exist [default: the VM's name]
    #[arg(value_name = "FLOATING_IP")]
    floating_ip: Option<String>,
    /// Address pool for a new floating IP [default: the first with a free address]
    #[arg(long)]
    pool: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
pub enum FloatingIpCommand {
    #[command(flatten)]
    Standard(Box<StandardCommand<FloatingIp>>),
    /// Make a VM reachable at a floating IP
    Attach(AttachArgs),
    /// Detach the floating IPs of a VM; they stay reserved
    Detach {
        /// VM that has floating IPs
        vm: String,
    },
}

pub async fn run(session: &Session, command: FloatingIpCommand) -> Result<()> {
    match command {
        FloatingIpCommand::Standard(command) => command.run(session).await,
        FloatingIpCommand::Attach(args) => attach(session, &args).await,
        FloatingIpCommand::Detach { vm } => detach(session, &vm).await,
    }
}

async fn attach(session: &Session, args: &AttachArgs) -> Result<()> {
    let vm = &args.vm;
    let name = args.floating_ip.as_ref().unwrap_or(&args.vm);
    let mut spec = Partial::<FloatingIpSpec>::new();
    spec.set(field!(vm), vm);
    spec.set_some(field!(pool), args.pool.as_deref());

    let stored = match session.get(&NOUN, name).await {
        Ok(existing) => {
            // An address in use is taken over only if the user has named it.
            if let Some(other) = &existing.spec.vm
                && other.as_str() != vm
                && args.floating_ip.is_none()
            {
                let message = format!("{} is attached to VM \"{other}\"", NOUN.display_name(name));
                return Err(Failure::new(CONFLICT, message).hint("name a floating IP after the VM"));
            }
            if let Some(target) = &existing.spec.virtual_address {
                if args.floating_ip.is_none() {
                    let message = format!("{} leads to {target}", NOUN.display_name(name));
                    let hint = "name a floating IP after the VM";
                    return Err(Failure::new(CONFLICT, message).hint(hint));
                }
                spec.clear(field!(virtual_address));
            }
            patch_spec(session, &NOUN, &existing, spec).await?
        }
        Err(failure) if failure.exit == NOT_FOUND => {
            session.create(&NOUN, &draft(name, &LabelArgs::default(), &spec)).await?.value
        }
        Err(failure) => return Err(failure),
    };

    let address = text(field!(Object<FloatingIp>, spec.address).get(&stored));
    session.report(&format!("floating IP {address} attached to VM \"{vm}\""), &stored)
}

async fn detach(session: &Session, vm: &str) -> Result<()> {
    let collection = NOUN.collection(&session.project);
    let all = ListArgs::default();
    let is_attached = |ip: &Value| field!(Object<FloatingIp>, spec.vm).equals(ip, vm);
    let attached = list::objects(session, &collection, &all, is_attached).await?;
    if attached.is_empty() {
        return Err(Failure::new(NOT_FOUND, format!("VM \"{vm}\" has no floating IP")));
    }

    for floating in &attached {
        let floating: Object<FloatingIp> = decode(floating)?;
        let mut spec = Partial::<FloatingIpSpec>::new();
        spec.clear(field!(vm));
        let stored = patch_spec(session, &NOUN, &floating, spec).await?;

        let address = text(&floating.spec.address);
        session.report(&format!("floating IP {address} detached from VM \"{vm}\""), &stored)?;
    }
    Ok(())
}
