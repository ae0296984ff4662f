//! Gives a guest its answer file in a CD-ROM drive after the VM's own.

use novacron_driver::CdromDrive;
use novacron_model::Result;
use novacron_model::compute::vm::Hardware;

use super::effect::EffectContext;

/// No drive of a VM can have this name.
const NAME: &str = "UNATTEND";
/// After all other devices.
const BOOT_INDEX: u32 = 1000;

/// A guest that migrates after the file was removed keeps the drive, which is then empty.
pub(super) async fn drive(
    context: EffectContext<'_>,
    hardware: Option<&Hardware>,
) -> Result<Option<CdromDrive>> {
    let EffectContext { node, key, vm, .. } = context;
    let has_drive = hardware.is_some_and(|hardware| hardware.has_unattend);
    let file = match &vm.spec.unattend {
        Some(secret) if has_drive => Some(node.config.secrets.open(key, secret).await?),
        _ => None,
    };

    let medium = node.config.cidata.build_unattend(vm.meta.uid, file.as_deref()).await?;
    Ok(has_drive.then(|| CdromDrive { name: NAME.to_owned(), medium, boot_index: BOOT_INDEX }))
}
