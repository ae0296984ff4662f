//! Shows import plans, their VMs and their checks.

use novacron_model::compute::bulk_import::check::{BulkImportCheck, CheckedVm};
use novacron_model::compute::bulk_import::job::{BootResult, UpSignal};
use novacron_model::compute::bulk_import::status::{
    BulkImportAction, ImportProgress, ImportState, ImportedVm,
};
use novacron_model::text::count;
use novacron_model::{BulkImport, Object, Time};

use crate::client::text::one_line;
use crate::table::{self, Column, duration, lines, seconds, size, text};

pub const COLUMNS: &[Column<Object<BulkImport>>] = &[
    Column::NAME,
    Column::new("State", |plan| state(plan.status.state)),
    Column::detail("Reason", |plan| text(&plan.status.reason)),
    Column::new("From", |plan| text(&plan.spec.hypervisor)),
    Column::list_only("VMs", |plan| text(&plan.status.vms.len())),
    Column::list_only("Completed", |plan| {
        text(&plan.status.vms.iter().filter(|vm| vm.state == ImportState::Completed).count())
    }),
    Column::detail("Selects", selection),
    Column::detail("Networks", |plan| {
        lines(plan.spec.networks.iter().map(|mapping| {
            one_line(&format!(
                "{} → {}",
                mapping.from.as_deref().unwrap_or("all others"),
                mapping.to
            ))
        }))
    }),
    Column::detail("Pools", |plan| {
        let mapped =
            plan.spec.pools.iter().map(|pool| one_line(&format!("{} → {}", pool.from, pool.to)));
        lines(mapped.chain(plan.spec.pool.iter().map(ToString::to_string)))
    }),
    Column::detail("Node", |plan| text(&plan.spec.node)),
    Column::detail("Copy", |plan| {
        let interval = duration(plan.spec.sync_interval.0.saturating_mul(1000));
        if plan.spec.cold {
            "cold".to_owned()
        } else if plan.spec.export_snapshot {
            "one export of a snapshot (experimental)".to_owned()
        } else {
            format!("warm (experimental), every {interval}")
        }
    }),
    Column::detail("Convert", |plan| text(&plan.spec.convert)),
    Column::detail("Verify", |plan| text(&plan.spec.verify)),
    Column::detail("Max concurrent", |plan| text(&plan.spec.max_concurrent)),
    Column::detail("Bandwidth", |plan| {
        text(&plan.spec.bandwidth.map(|limit| format!("{limit}/s")))
    }),
    Column::detail("VMs", |plan| if plan.status.vms.is_empty() { text(&()) } else { vms(plan) }),
    Column::AGE,
    Column::LABELS,
    Column::OWNER,
    Column::UID,
];

const VM_COLUMNS: &[Column<ImportedVm>] = &[
    Column::new("VM", |vm| text(&vm.name)),
    Column::number("Order", |vm| text(&vm.order)),
    Column::new("State", |vm| state(vm.state)),
    Column::new("Test", |vm| text(&vm.last_test.map(test_result))),
    Column::new("Downtime", |vm| {
        let expected = vm.expected_downtime_ms.filter(|_| !vm.may_have_run);
        let expected = expected.map(|millis| format!("about {}", duration(millis)));
        text(&vm.downtime_ms.map(duration).or(expected))
    }),
];

const CHECK_COLUMNS: &[Column<CheckedVm>] = &[
    Column::new("Source", |vm| one_line(&vm.source_name)),
    Column::new("VM", |vm| text(&vm.name)),
    Column::number("Order", |vm| text(&vm.order)),
    Column::new("Copy", |vm| if vm.cold { "cold" } else { "warm" }.to_owned()),
    Column::number("Used", |vm| size(vm.used)),
    Column::new("Node", |vm| text(&vm.node)),
    Column::new("Result", |vm| match vm.errors.len() {
        0 => "ok".to_owned(),
        errors => count(errors, "problem"),
    }),
];

fn state(state: ImportState) -> String {
    text(&state).replace('_', " ")
}

fn selection(plan: &Object<BulkImport>) -> String {
    let vms = plan.spec.vms.iter().map(|vm| format!("VM {}", vm.source));
    let patterns = plan.spec.patterns.iter().map(|pattern| format!("pattern {pattern}"));
    let folders = plan.spec.folders.iter().map(|folder| format!("folder {folder}"));
    lines(vms.chain(patterns).chain(folders).map(|line| one_line(&line)))
}

fn test_result(test: BootResult) -> String {
    let signal = match test.signal {
        None => return "not up".to_owned(),
        Some(UpSignal::GuestAgent) => "guest agent",
        Some(UpSignal::LoginPrompt) => "login prompt",
        Some(UpSignal::DiskWrites) => "disk writes",
    };
    format!("up in {} ({signal})", duration(test.boot_ms))
}

/// A table of the VMs, followed by what needs attention.
pub fn vms(plan: &Object<BulkImport>) -> String {
    let notes = plan.status.vms.iter().flat_map(|vm| {
        let report = plan.status.report(vm);
        let scheduled = vm.request(BulkImportAction::Cutover).and_then(|request| request.start_at);
        let corrected = report.and_then(|report| report.last_pass?.corrected);

        let notes = [
            vm.error.clone(),
            vm.wait_reason.clone(),
            scheduled.map(|time| format!("its cutover is scheduled for {}", seconds(time))),
            corrected.map(|amount| match amount.0 {
                0 => "the comparison found no differences".to_owned(),
                _ => format!("the comparison corrected {amount}"),
            }),
            report.filter(|report| report.settings_changed).map(|_| {
                "the source's CPUs, memory, firmware or NICs have changed since `start`".to_owned()
            }),
        ];
        notes.into_iter().flatten().map(|note| one_line(&format!("{}: {note}", vm.name)))
    });

    lines(std::iter::once(table::list(VM_COLUMNS, &plan.status.vms, Time::default())).chain(notes))
}

pub fn check(check: &BulkImportCheck, with_changes: bool) -> String {
    let mut notes: Vec<String> =
        check.errors.iter().map(|error| format!("error: {}", error.with_hint())).collect();
    for vm in &check.vms {
        let name = &vm.source_name;
        notes.extend(vm.errors.iter().map(|error| format!("error: {name}: {}", error.with_hint())));
        notes.extend(vm.warnings.iter().map(|warning| format!("warning: {name}: {warning}")));
        if !with_changes {
            continue;
        }

        for change in &vm.changes {
            notes.push(format!(
                "{}: {name}: {}: {}",
                text(&change.action),
                change.setting,
                change.detail
            ));
        }
    }

    let mut parts = Vec::new();
    if !check.vms.is_empty() {
        parts.push(table::list(CHECK_COLUMNS, &check.vms, Time::default()));
    }
    parts.extend(notes.iter().map(|note| one_line(note)));
    lines(parts)
}

pub fn activity(progress: &ImportProgress) -> String {
    let line = one_line(&format!("{}: {}", progress.name, progress.activity));
    match progress.done.0.saturating_mul(10).checked_div(progress.total.0) {
        Some(tenths) => format!("{line}, {} % of {}", tenths * 10, progress.total),
        None => line,
    }
}
