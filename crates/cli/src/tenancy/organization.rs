//! `novacron organization …`

use clap::Args;
use novacron_model::tenancy::organization::OrganizationSpec;
use novacron_model::{Object, Organization};

use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, labels, text};
use crate::verbs::{Help, Resource};

impl Resource for Organization {
    const HELP: Help = Help {
        placeholder: "ORGANIZATION",
        create: "Create an organization; its projects are named ORGANIZATION:PROJECT",
        list: "List organizations",
        set: "Change an organization's description or labels",
        delete: "Delete organizations that have no projects or users",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Description", |organization| text(&organization.spec.description)),
        Column::new("Labels", labels),
        Column::AGE,
        Column::OWNER,
        Column::UID,
    ];
    type Create = Flags;
    type Set = Flags;

    fn create_spec(flags: &Flags) -> Result<Partial<OrganizationSpec>> {
        Self::set_spec(flags)
    }

    fn set_spec(flags: &Flags) -> Result<Partial<OrganizationSpec>> {
        let mut spec = Partial::<OrganizationSpec>::new();
        spec.set_some(field!(description), flags.description.as_ref());
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct Flags {
    /// Description of the organization
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}
