//! `novacron profile …`, and the tuning options in `vm show`.

use clap::Args;
use novacron_model::compute::profile::ProfileSpec;
use novacron_model::compute::vm::NumaPolicy;
use novacron_model::{Object, Profile, Vm};

use super::vm::Numa;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, NONE, lines, text};
use crate::verbs::{Help, Resource};

impl Resource for Profile {
    const HELP: Help = Help {
        placeholder: "PROFILE",
        create: "Create a performance profile; omitted options are those of balanced",
        list: "List performance profiles",
        set: "Change a profile; a VM gets the change when its profile is set again",
        delete: "Delete custom profiles; their VMs keep the options",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Built in", |profile| text(&profile.status.built_in)),
        Column::number("I/O threads", |profile| text(&profile.spec.io_threads)),
        Column::detail("io_uring", |profile| text(&profile.spec.io_uring)),
        Column::detail("Direct I/O", |profile| text(&profile.spec.direct_io)),
        Column::number("NIC queues", |profile| text(&profile.spec.net_queues)),
        Column::detail("vhost-net", |profile| text(&profile.spec.vhost_net)),
        Column::new("Pinned", |profile| text(&profile.spec.pinned)),
        Column::detail("NUMA", |profile| text(&profile.spec.numa)),
        Column::new("Huge pages", |profile| text(&profile.spec.huge_pages)),
        Column::new("KSM", |profile| text(&profile.spec.ksm)),
        Column::number("CPU weight", |profile| text(&profile.spec.cpu_weight)),
        Column::detail("CPU limit", |profile| match profile.spec.cpu_limit {
            0 => NONE.to_owned(),
            percent => format!("{percent} %"),
        }),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = Flags;
    type Set = Flags;

    fn create_spec(flags: &Flags) -> Result<Partial<ProfileSpec>> {
        Self::set_spec(flags)
    }

    fn set_spec(flags: &Flags) -> Result<Partial<ProfileSpec>> {
        let mut spec = Partial::<ProfileSpec>::new();
        spec.set_some(field!(io_threads), flags.io_threads);
        spec.set_some(field!(io_uring), flags.io_uring);
        spec.set_some(field!(direct_io), flags.direct_io);
        spec.set_some(field!(net_queues), flags.net_queues);
        spec.set_some(field!(vhost_net), flags.vhost_net);

        spec.set_some(field!(numa), flags.numa.map(NumaPolicy::from));
        spec.set_some(field!(pinned), flags.pinned);
        spec.set_some(field!(huge_pages), flags.huge_pages);
        spec.set_some(field!(ksm), flags.ksm);
        spec.set_some(field!(cpu_weight), flags.cpu_weight);
        spec.set_some(field!(cpu_limit), flags.cpu_limit);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct Flags {
    /// Threads that serve the virtio disks, 0 to 16
    #[arg(long, value_name = "N")]
    io_threads: Option<u32>,
    #[arg(help = "Submit disk I/O through io_uring")]
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    io_uring: Option<bool>,
    /// Bypass the host's page cache
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    direct_io: Option<bool>,
    /// Queues of each virtio NIC on a bridge, 1 to 16
    #[arg(long, value_name = "N")]
    net_queues: Option<u32>,
    /// Process bridged packets in the host's kernel
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    vhost_net: Option<bool>,
    /// Pin each vCPU to a dedicated physical CPU
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    pinned: Option<bool>,
    /// NUMA policy for memory and vCPUs
    #[arg(long, value_enum, value_name = "POLICY")]
    numa: Option<Numa>,
    /// Use 2 MiB pages if the node has enough of them free
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    huge_pages: Option<bool>,
    /// Let the host merge identical pages of guests
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    ksm: Option<bool>,
    /// Share of contended host CPUs, 1 to 10000; balanced has 100
    #[arg(long, value_name = "WEIGHT")]
    cpu_weight: Option<u32>,
    /// Most CPU time in percent of one host CPU; 0 for no limit
    #[arg(long, value_name = "PERCENT")]
    cpu_limit: Option<u32>,
}

/// The tuning options that apply to a running guest.
pub fn in_effect(vm: &Object<Vm>) -> String {
    let states = vm.status.runtime.iter().flat_map(|runtime| &runtime.tuning);
    let active = states.filter(|state| state.reason.is_none());
    active.map(|state| state.text.as_str()).collect::<Vec<_>>().join(", ")
}

/// The options of the guest's profile that do not apply, one per line with the reason.
pub fn not_in_effect(vm: &Object<Vm>) -> String {
    let states = vm.status.runtime.iter().flat_map(|runtime| &runtime.tuning);
    lines(states.filter_map(|state| Some(format!("{}: {}", state.text, state.reason.as_ref()?))))
}
