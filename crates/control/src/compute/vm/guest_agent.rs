//! Admission of `cloud_init.guest_agent`, which installs qemu-guest-agent at the first boot.

use novacron_model::compute::vm::CloudInit;
use novacron_model::compute::vm::cloud_init::GuestAgentSetup;
use novacron_model::storage::image::ImageSource;
use novacron_model::{Image, Object, Result};
use novacron_store::Snapshot;

use crate::cluster::member::version;

/// Older nodes would ignore the setting.
pub(super) fn require_version(state: &Snapshot) -> Result<()> {
    version::require(state, 4, "setting up the guest agent")
}

/// Installs the agent by default in catalogue images, many of which have none.
pub(super) fn apply_default(state: &Snapshot, image: &Object<Image>, settings: &mut CloudInit) {
    if matches!(image.spec.source, ImageSource::Catalogue(_)) && require_version(state).is_ok() {
        settings.guest_agent.get_or_insert(GuestAgentSetup::Install);
    }
}
