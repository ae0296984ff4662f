//! `novacron project …`

use clap::{Args, ValueEnum};
use novacron_model::{Object, Project};
use serde::Serialize;

use crate::resource_kind::ResourceKind;
use crate::table::{Column, labels, text};
use crate::verbs::{Help, Resource};

impl Resource for Project {
    const HELP: Help = Help {
        placeholder: "PROJECT",
        create: "Create a project",
        list: "List projects",
        set: "Change a project's settings or labels",
        delete: "Delete empty projects",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Description", |project| text(&project.spec.description)),
        Column::new("Placement", |project| text(&project.spec.placement)),
        Column::detail("Default network", |project| text(&project.spec.default_network)),
        Column::detail("Encrypts volumes", |project| text(&project.spec.encrypt_volumes)),
        Column::new("Labels", labels),
        Column::AGE,
        Column::OWNER,
        Column::UID,
    ];
    type Create = Flags;
    type Set = Flags;
}

pub const NOUN: ResourceKind<Project> = ResourceKind::new(Project::COLUMNS);

#[derive(Debug, Clone, Args, Serialize)]
pub struct Flags {
    /// Description of the project
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Network of new VMs that name none [default: user]
    #[arg(long, value_name = "NETWORK")]
    default_network: Option<String>,
    /// Scheduling policy: prefer the emptiest node (spread) or the fullest that fits (binpack)
    #[arg(long, value_enum)]
    placement: Option<Policy>,
    /// Encrypt new volumes, unless they have --encrypted=false
    #[arg(long, value_name = "true|false")]
    encrypt_volumes: Option<bool>,
}

#[derive(Debug, Clone, Copy, ValueEnum, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Policy {
    Spread,
    Binpack,
}
