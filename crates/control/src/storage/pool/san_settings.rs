//! Validates the settings of a SAN pool. Nodes put them into command lines and into the records of
//! open-iscsi, so only plain text is accepted.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use novacron_model::storage::pool::{SanDiscoveryRequest, SanSettings, SanTransport};
use novacron_model::{Error, Pool, Result, Secret};
use novacron_store::{Snapshot, object};

const PORTALS_MAX: usize = 16;
/// The limit of both iSCSI and NVMe names.
const TARGET_MAX: usize = 223;
/// Linux numbers higher LUNs differently from the arrays.
const ISCSI_LUN_MAX: u32 = 16_383;
const DEVICE_MAX: usize = 1024;
const CREDENTIAL_MAX: usize = 255;

/// `old` are the stored settings, for an update.
pub(super) fn check(state: &Snapshot, san: &SanSettings, old: Option<&SanSettings>) -> Result<()> {
    if san.transport == SanTransport::Device {
        check_device(san)?;
    } else {
        check_portals(san)?;
        check_target(san)?;
    }
    check_chap(san)?;
    if old.is_none() {
        check_unused(state, san)?;
    }
    Ok(())
}

/// Validates a discovery, and returns the addresses of its portals.
pub fn check_san_discovery(request: &SanDiscoveryRequest) -> Result<Vec<SocketAddr>> {
    let SanDiscoveryRequest { portals, chap_user, chap_password } = request.clone();
    if !matches!(chap_password, None | Some(Secret::Plain(_))) {
        return Err(Error::invalid("chap_password", "give the CHAP password as text"));
    }

    let san = SanSettings { portals, chap_user, chap_password, ..SanSettings::default() };
    check_portals(&san).map_err(|error| Error::invalid("portals", error.message))?;
    check_chap(&san).map_err(|error| Error::invalid("chap_user", error.message))?;
    Ok(san.portal_addresses().unwrap_or_default())
}

/// Open volumes keep the device that the pool has begun with: the path's own, or a multipath map.
pub(super) fn needs_other_device(old: &SanSettings, new: &SanSettings) -> bool {
    old.transport == SanTransport::Iscsi && old.portals.len() == 1 && new.portals.len() > 1
}

fn check_device(san: &SanSettings) -> Result<()> {
    if !san.portals.is_empty() || san.target.is_some() || san.lun.is_some() {
        let message = "a device has no portals, target or LUN number";
        return Err(Error::invalid("spec.san.transport", message));
    }

    let path = san.device.as_deref().unwrap_or_default();
    let is_plain = path.len() <= DEVICE_MAX && !path.chars().any(char::is_control);
    if !is_plain || !path.starts_with("/dev/") || path.split('/').any(|part| part == "..") {
        return Err(Error::invalid("spec.san.device", "the device must be a path in /dev")
            .hint("use a link in /dev/disk/by-id, which is the same on every node"));
    }
    Ok(())
}

fn check_portals(san: &SanSettings) -> Result<()> {
    let field = "spec.san.portals";
    if san.device.is_some() {
        return Err(Error::invalid("spec.san.device", "give either portals or a device"));
    }

    let is_usable = |address: &SocketAddr| {
        address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
    };
    let addresses = san.portal_addresses().unwrap_or_default();
    if !(1..=PORTALS_MAX).contains(&addresses.len()) || !addresses.iter().all(is_usable) {
        let message = format!("give 1 to {PORTALS_MAX} portals, each as IP or IP:PORT");
        return Err(Error::invalid(field, message));
    }
    if addresses.iter().collect::<BTreeSet<_>>().len() < addresses.len() {
        return Err(Error::invalid(field, "a portal is listed twice"));
    }
    Ok(())
}

/// Validates the target names, and the iSCSI LUN number or NVMe namespace ID.
fn check_target(san: &SanSettings) -> Result<()> {
    let is_iscsi = san.transport == SanTransport::Iscsi;
    let prefixes: &[&str] = if is_iscsi { &["iqn.", "eui.", "naa."] } else { &["nqn."] };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte);
    let is_valid = |name: &str| {
        name.len() <= TARGET_MAX
            && name.bytes().all(is_allowed)
            && prefixes.iter().any(|prefix| name.starts_with(prefix))
    };

    let target = san.target.as_deref().unwrap_or_default();
    if !is_valid(target) {
        let example = format!("{}2026-01.com.example:vms", prefixes[0]);
        let message = format!("give the target's qualified name, such as {example}");
        return Err(Error::invalid("spec.san.target", message));
    }
    if san.has_portal_targets() && !(is_iscsi && san.portal_targets().all(is_valid)) {
        let message = "only an iSCSI portal can name its own target, as ADDRESS/IQN";
        return Err(Error::invalid("spec.san.portals", message));
    }

    if is_iscsi && san.lun_number() > ISCSI_LUN_MAX {
        let message = format!("the LUN number must be at most {ISCSI_LUN_MAX}");
        return Err(Error::invalid("spec.san.lun", message));
    }
    if !is_iscsi && san.lun_number() == 0 {
        return Err(Error::invalid("spec.san.lun", "the IDs of NVMe namespaces start at 1"));
    }
    Ok(())
}

fn check_chap(san: &SanSettings) -> Result<()> {
    let has_password = !matches!(san.chap_password, None | Some(Secret::Set { set: false }));
    if san.chap_user.is_some() != has_password {
        let message = "a CHAP user and a CHAP password require each other";
        return Err(Error::invalid("spec.san.chap_user", message));
    }
    if has_password && san.transport != SanTransport::Iscsi {
        return Err(Error::invalid("spec.san.chap_user", "only iSCSI has CHAP"));
    }

    if let Some(user) = &san.chap_user {
        check_credential("spec.san.chap_user", "user", user)?;
    }
    if let Some(Secret::Plain(password)) = &san.chap_password {
        check_credential("spec.san.chap_password", "password", password)?;
    }
    Ok(())
}

/// open-iscsi drops the spaces around a value in its records.
fn check_credential(field: &str, what: &str, text: &str) -> Result<()> {
    let is_printable = text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    if is_printable && (1..=CREDENTIAL_MAX).contains(&text.len()) && text.trim() == text {
        return Ok(());
    }
    let message = format!(
        "the CHAP {what} must have 1 to {CREDENTIAL_MAX} printable ASCII characters, and must not \
         start or end with a space"
    );
    Err(Error::invalid(field, message))
}

fn check_unused(state: &Snapshot, san: &SanSettings) -> Result<()> {
    let is_same = |other: &SanSettings| {
        let is_shared = |target: &str| other.portal_targets().any(|known| known == target);
        let has_same_target = other.target == san.target || san.portal_targets().any(is_shared);
        has_same_target && other.device == san.device && other.lun_number() == san.lun_number()
    };

    let pools = object::try_list::<Pool>(state, None)?;
    let Some(other) = pools.iter().find(|pool| pool.spec.san.as_ref().is_some_and(is_same)) else {
        return Ok(());
    };
    Err(Error::conflict(format!("the LUN belongs to pool \"{}\"", other.name())).at("spec.san"))
}
