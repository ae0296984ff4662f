//! Shows the plan of an import.

use novacron_model::compute::import::ImportPlan;
use novacron_model::compute::vm::Preset;
use novacron_model::{Error, Time};

use crate::client::text::one_line;
use crate::table::{Column, detail_view, lines, size, text};

const COLUMNS: &[Column<ImportPlan>] = &[
    Column::new("Name", |plan| text(&plan.name)),
    Column::new("Source", |plan| text(&plan.format)),
    Column::new("CPUs", |plan| text(&plan.spec.cpus)),
    Column::new("Memory", |plan| size(plan.spec.memory)),
    Column::new("Preset", |plan| text(&plan.spec.preset)),
    Column::new("Firmware", |plan| text(&plan.spec.firmware)),
    Column::new("TPM", |plan| text(&plan.spec.tpm.then_some(true))),
    Column::new("UUID", |plan| text(&plan.spec.smbios_uuid)),
    Column::new("Disks", disks),
    Column::new("CD-ROMs", |plan| {
        text(&plan.spec.cdroms.iter().map(|drive| &drive.name).collect::<Vec<_>>())
    }),
    Column::new("Boot order", |plan| text(&plan.spec.boot)),
    Column::new("NICs", |plan| {
        lines(plan.spec.nics.iter().flatten().map(|nic| {
            let mac = nic.mac.map_or_else(|| "new MAC address".to_owned(), |mac| mac.to_string());
            let name = nic.pci_slot.map(|slot| format!(", keeps the name ens{slot}"));
            let name = name.filter(|_| plan.spec.preset == Preset::Linux).unwrap_or_default();
            format!("{}, {mac}, network {}{name}", text(&nic.model), text(&nic.network))
        }))
    }),
    Column::new("Refused", |plan| text(&plan.refusal.as_ref().map(Error::with_hint))),
];

pub fn plan(plan: &ImportPlan) -> String {
    let vm = detail_view(COLUMNS, plan, Time::default());
    if plan.changes.is_empty() { vm } else { format!("{vm}\n\n{}", changes(plan)) }
}

pub fn changes(plan: &ImportPlan) -> String {
    let changes = plan.changes.iter();
    lines(changes.map(|change| {
        one_line(&format!("{} {}: {}", text(&change.action), change.setting, change.detail))
    }))
}

fn disks(plan: &ImportPlan) -> String {
    lines(plan.disks.iter().zip(&plan.spec.disks).map(|(imported, disk)| {
        let size = imported.size.map_or_else(String::new, |size| format!("{size}, "));
        let source = one_line(imported.source.as_deref().unwrap_or("empty"));
        format!("{}: {}, {size}{source} ({})", disk.name, text(&disk.bus), imported.slot)
    }))
}
