//! Finds out what the server allows with the source of an import, without changing anything.

use novacron_model::compute::hypervisor::inventory::PowerState;
use novacron_model::compute::hypervisor::source::access::{PRIVILEGES, SourceAccess};
use novacron_model::compute::hypervisor::source::{DiskAccess, SourceVm};
use novacron_model::{Error, Result};

use super::datastore::{FIRST_BYTE, LOCKED, file_url, request, status_error};
use super::source::split_path;
use crate::create::Location;
use crate::objects::VM;
use crate::soap::Client;
use crate::xml::{Element, reference, tag};

/// How the edition keys of free ESXi licences begin.
const FREE_EDITIONS: [&str; 2] = ["esx.hypervisor", "esxBasic"];

pub(super) async fn check(client: &Client, source: &SourceVm) -> SourceAccess {
    let mut access = SourceAccess::default();
    match probe_disks(client, source).await {
        Ok(warnings) => access.warnings = warnings,
        Err(error) => access.read_error = Some(error),
    }

    // A user who may not ask these questions may still be able to import.
    match missing_privileges(client, &source.id).await {
        Ok(missing) => access.missing_privileges = missing,
        Err(error) => access.warnings.push(format!("the privileges cannot be checked: {error}")),
    }

    match has_free_licence(client).await {
        Ok(is_free) => access.read_only = is_free,
        Err(error) => access.warnings.push(format!("the licence cannot be checked: {error}")),
    }

    access
}

/// Reads a byte of each flat file, or of its descriptor while the VM locks the file. Returns a
/// warning for each descriptor that is locked too.
async fn probe_disks(client: &Client, source: &SourceVm) -> Result<Vec<String>> {
    let is_stopped = source.power == PowerState::Stopped;
    let mut warnings = Vec::new();
    for disk in &source.disks {
        // The files of a snapshot may vanish at any time, and are never read.
        if disk.access != DiskAccess::FlatFile || disk.has_parent {
            continue;
        }
        let Some((datastore, descriptor)) = split_path(&disk.path) else { continue };
        let path = match descriptor.strip_suffix(".vmdk") {
            Some(stem) if is_stopped => format!("{stem}-flat.vmdk"),
            _ => descriptor.to_owned(),
        };

        let location = Location::of_host(client, &source.host).await?;
        let url = file_url(&client.url, Some(&location.datacenter_path), datastore, &path);
        let status = request(client, &url, &FIRST_BYTE).await?.status();
        if status == LOCKED && !is_stopped {
            let error = status_error(&path, status);
            warnings.push(format!("its datastore cannot be checked while it runs: {error}"));
        } else if !status.is_success() {
            return Err(status_error(&path, status));
        }
    }
    Ok(warnings)
}

async fn missing_privileges(client: &Client, id: &str) -> Result<Vec<&'static str>> {
    let session = client.session().await?;
    let arguments = [
        session.this("authorizationManager"),
        reference("entity", VM, id),
        tag("sessionId", &session.key),
        PRIVILEGES.map(|privilege| tag("privId", privilege)).concat(),
    ];
    let response = client.call_in(&session, "HasPrivilegeOnEntity", &arguments.concat()).await?;

    if response.named("returnval").count() != PRIVILEGES.len() {
        return Err(Error::conflict("the hypervisor did not answer for each privilege"));
    }

    let answers = PRIVILEGES.into_iter().zip(response.named("returnval"));
    let denied = answers.filter(|(_, granted)| granted.text == "false");
    Ok(denied.map(|(privilege, _)| privilege).collect())
}

async fn has_free_licence(client: &Client) -> Result<bool> {
    // A vCenter server does not accept hosts with the free licence.
    let session = client.session().await?;
    if session.is_vcenter() {
        return Ok(false);
    }

    let id = session.content.text_at("licenseManager");
    let manager = client.get("LicenseManager", id, &["licenses"]).await?;
    let licences = manager.items("licenses");
    if licences.is_empty() {
        return Err(Error::conflict("the host lists no licence"));
    }

    let is_free = |licence: &Element| {
        FREE_EDITIONS.iter().any(|edition| licence.text_at("editionKey").starts_with(*edition))
    };
    Ok(licences.iter().all(is_free))
}
