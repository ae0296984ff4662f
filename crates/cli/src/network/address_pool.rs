//! `novacron address-pool …`

use clap::Args;
use novacron_model::network::address_pool::{AddressPoolSpec, AddressRange};
use novacron_model::{AddressPool, Object};

use crate::args::typed;
use crate::failure::Result;
use crate::partial::{Partial, field};
use crate::table::{Column, text};
use crate::verbs::{Help, Resource};

impl Resource for AddressPool {
    const HELP: Help = Help {
        placeholder: "POOL",
        create: "Create a pool of external addresses for floating IPs",
        list: "List address pools",
        set: "Replace an address pool's ranges, or change its labels",
        delete: "Delete address pools that have no floating IPs",
    };
    const COLUMNS: &'static [Column<Object<Self>>] = &[
        Column::NAME,
        Column::new("Ranges", |pool| {
            text(&pool.spec.ranges.iter().map(ToString::to_string).collect::<Vec<_>>())
        }),
        Column::number("Size", |pool| text(&pool.spec.size())),
        Column::number("Used", |pool| text(&pool.status.used)),
        Column::AGE,
        Column::LABELS,
        Column::OWNER,
        Column::UID,
    ];
    type Create = RangeFlags;
    type Set = RangeFlags;

    fn create_spec(flags: &RangeFlags) -> Result<Partial<AddressPoolSpec>> {
        Self::set_spec(flags)
    }

    fn set_spec(flags: &RangeFlags) -> Result<Partial<AddressPoolSpec>> {
        let mut spec = Partial::<AddressPoolSpec>::new();
        spec.set_nonempty(field!(ranges), &flags.ranges);
        Ok(spec)
    }
}

#[derive(Debug, Clone, Args)]
pub struct RangeFlags {
    /// Unused addresses on the nodes' LAN (192.0.2.10-192.0.2.50, 192.0.2.64/28); may be repeated
    #[arg(long = "range", value_name = "RANGE", value_parser = typed::<AddressRange>)]
    ranges: Vec<AddressRange>,
}
