//! The settings of a VM whose guest is a container.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use utoipa::ToSchema;

use super::VmSpec;
use crate::name::Name;
use crate::secret::Secret;
use crate::{Bytes, Error, Result};

mod reference;

pub use reference::ImageReference;

pub const SHM_SIZE_DEFAULT: Bytes = Bytes::mib(64);

/// A container's workload. Changes take effect at the next start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerSpec {
    /// An image in a registry, such as `docker.io/library/nginx:1.27`. Absent if `spec.image` names
    /// an imported one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 512)]
    pub image: Option<String>,
    /// The user name for the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The password or access token for the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// Replaces the image's entry point; an empty list removes it. The image's command is then not
    /// used either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 256)]
    pub entrypoint: Option<Vec<String>>,
    /// Replaces the image's user: `USER` or `USER:GROUP`, each a name in the image or a number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 256)]
    pub user: Option<String>,
    /// The size of `/dev/shm`; 64 MiB by default. Its content counts towards the VM's memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shm_size: Option<Bytes>,
    /// Replaces the image's command. The image's entry point, if it has one, receives it as its
    /// arguments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub command: Vec<String>,
    /// `NAME=value` pairs, added to the image's environment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 256)]
    pub env: Vec<String>,
    /// Where each of the VM's disks is mounted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 16)]
    pub mounts: Vec<ContainerMount>,
}

/// The mount point of a disk in a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ContainerMount {
    /// The name of an entry of `spec.disks`.
    pub disk: Name,
    /// An absolute path in the container.
    pub path: String,
}

/// Checks the form `USER[:GROUP]`.
pub fn check_user(field: &str, user: &str) -> Result<()> {
    let is_name = |name: &str| {
        let is_plain =
            name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-$".contains(&byte));
        is_plain && (1..=127).contains(&name.len()) && !name.starts_with('-')
    };
    if user.splitn(2, ':').all(is_name) {
        return Ok(());
    }
    Err(Error::invalid(field, "write USER or USER:GROUP, each as a name or a number"))
}

impl ContainerSpec {
    /// Whether any of the settings that cluster version 5 added is set.
    pub fn has_overrides(&self) -> bool {
        self.entrypoint.is_some() || self.user.is_some() || self.shm_size.is_some()
    }

    /// Identifies the settings that a running container has, without revealing its environment.
    pub fn digest(&self) -> String {
        let mut settings = serde_json::json!([self.image, self.command, self.env, self.mounts]);
        if self.has_overrides() {
            settings = serde_json::json!([settings, self.entrypoint, self.user, self.shm_size]);
        }
        let hash = Sha256::digest(settings.to_string());
        format!("{:016x}", hash[..8].iter().fold(0_u64, |id, byte| (id << 8) | u64::from(*byte)))
    }
}

impl VmSpec {
    /// The VM's secret: the password of a container's registry, or else that of cloud-init.
    pub fn password(&self) -> Option<&Secret> {
        match &self.container {
            Some(container) => container.password.as_ref(),
            None => self.cloud_init.as_ref()?.password.as_ref(),
        }
    }

    /// The password that an update to `new` may keep: it is never sent to another registry.
    pub fn password_kept_by(&self, new: &Self) -> Option<&Secret> {
        let registry = |spec: &Self| {
            let image = spec.container.as_ref()?.image.as_ref()?;
            Some(image.parse::<ImageReference>().ok()?.registry)
        };
        self.password().filter(|_| registry(self) == registry(new))
    }

    /// Removes the registry credentials that an update left unchanged from `old`, if the registry
    /// has changed.
    pub fn drop_credentials_of_old_registry(&mut self, old: &Self) {
        let is_stale = old.password_kept_by(self).is_none() && self.password() == old.password();
        if let (Some(new), Some(old)) = (&mut self.container, &old.container)
            && is_stale
            && new.username == old.username
        {
            new.username = None;
            new.password = None;
        }
    }

    /// The field that holds [`Self::password`], if the VM has either kind of settings.
    pub fn password_mut(&mut self) -> Option<&mut Option<Secret>> {
        match &mut self.container {
            Some(container) => Some(&mut container.password),
            None => Some(&mut self.cloud_init.as_mut()?.password),
        }
    }
}
