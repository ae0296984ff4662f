//! Images: the initial content of volumes and VMs. An image is immutable once it is ready.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::Error;
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::storage::volume::Location;
use crate::tenancy::project::ProjectName;
use crate::units::{Bytes, Time};

pub mod descriptor;
mod machine;

pub use machine::{ImageDisk, ImageMachine, ImageSettings};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Image;

/// The name under which the image `uid` is kept once new content has taken its `name`. It tells
/// without any record that a VM which was declared with `name` is still as declared.
pub fn retained_name(name: &str, uid: uuid::Uuid) -> String {
    // A name has at most 63 characters. The end of a UID is random, and its start is a time.
    format!("{name:.54}-{:08x}", uid.as_u128() & 0xffff_ffff)
}

/// For an attempt to change an immutable field.
const CHANGE_HINT: &str = "import another image";

impl Kind for Image {
    const KIND: &'static str = "image";
    const PLURAL: &'static str = "images";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Image,
        display_name: "image",
        allows: Allows::ALL,
        verbs: &[Verb::RENAME],
        // `fetch`: make a node download it from a URL, over the nodes' network.
        // `publicize`: share it with every project.
        rbac: Rbac {
            extra: &["fetch", "share", "publicize", "accept"],
            system_only: &["fetch", "publicize"],
            admin_only: &["publicize"],
            ..Rbac::of(Area::Workloads)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::OnCreate {
            permission: "fetch",
            applies: |spec| spec["source"].get("url").is_some(),
        },
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::immutable("source").hint(CHANGE_HINT),
            FieldRule::immutable("sha256").hint(CHANGE_HINT),
            FieldRule::immutable("format").hint(CHANGE_HINT),
            FieldRule::immutable("pool").hint(CHANGE_HINT),
        ],
        references: &[
            Reference::new("pool", KindId::Pool, OnDelete::ByAdmission),
            Reference::new("source.vm.vm", KindId::Vm, OnDelete::Keep),
        ],
        agent: AgentWork::ImageActor,
    };
    type Spec = ImageSpec;
    type Status = ImageStatus;

    fn summarize(meta: &Meta, _spec: &ImageSpec, status: &mut ImageStatus) {
        (status.state, status.reason) = match &status.content {
            _ if meta.deleting.is_some() => (ImageState::Deleting, None),
            None => (ImageState::Importing, None),
            Some(ImageContent { error: Some(error), .. }) => {
                (ImageState::Failed, Some(error.message.clone()))
            }
            Some(_) => (ImageState::Ready, None),
        };
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageSpec {
    /// Where the image's content comes from. It cannot be changed.
    pub source: ImageSource,
    /// The SHA-256 or SHA-512 that the source must have, in lower-case hex. Requests may also give
    /// `sha256:HEX` or a line of `sha256sum` or `sha512sum`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "[0-9a-fA-F]{64}")]
    pub sha256: Option<String>,
    /// The format that the source must have; detected from its content by default. A `raw` source
    /// is taken byte for byte, even if it looks compressed or like another format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<ImageFormat>,
    /// The pool that stores the image. Defaults to `default`, and cannot be changed.
    #[serde(default = "crate::storage::volume::default_pool")]
    pub pool: Name,
    /// The guest OS, as free text such as `Debian 12`.
    #[serde(default)]
    pub os: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageSource {
    /// The node downloads it over `http` or `https`.
    Url(String),
    /// A catalogue entry such as `debian/12`. The node downloads the image and its publisher's
    /// checksum.
    Catalogue(String),
    /// A client uploads it: `PUT …/images/{name}/content`.
    Upload {},
    /// The disks of a VM, copied for a template. Only the server sets it.
    Vm(VmCopy),
    /// An image that another project has shared. Only the server sets it.
    Shared(SharedImageSource),
}

/// The original of an accepted image. The copy does not depend on it once it is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SharedImageSource {
    /// The project that has shared the image.
    pub project: ProjectName,
    /// The UID of the original.
    pub uid: uuid::Uuid,
}

/// The VM whose disks an image is copied from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmCopy {
    /// The name of the VM whose disks are copied.
    pub vm: Name,
    /// A temporary snapshot, without the VM prefix; absent if the VM was stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<Name>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: ImageState,
    /// Why the import failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The result of the import. Writer: the agent of `location.node`.
    #[serde(default)]
    pub content: Option<ImageContent>,
    /// Which node imports and holds it. Writer: the image controller, once.
    #[serde(default)]
    pub location: Option<Location>,
    /// Copies on other nodes, which fetch the image when a VM or volume there needs it. One section
    /// per node; writer: that node's agent. An image in a shared pool needs no copies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<ImageCopy>,
    /// The nodes that a drain or a rebalancing plan will move its users to, or that get a spare copy
    /// for an HA VM. One section per node; writer: admission of that task, or the VM's planner; the
    /// image controller removes it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefetch: Vec<ImagePrefetch>,
}

/// Prefix of the per-node sections for copies: `copies/NODE`.
pub const COPIES: &str = "copies";
/// Prefix of the per-node sections for prefetch requests: `prefetch/NODE`.
pub const PREFETCH: &str = "prefetch";

/// Asks a node to fetch an image before a VM there needs it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImagePrefetch {
    /// The node that should fetch the image.
    pub node: Name,
    /// The ID of the drain or rebalancing task that needs the image there; nil for a spare copy.
    pub task: uuid::Uuid,
}

impl ImageStatus {
    pub fn is_prefetched_to(&self, node: &str) -> bool {
        self.prefetch.iter().any(|prefetch| prefetch.node.as_str() == node)
    }

    /// The nodes that have all files of an image that is ready, starting with the one that imported it.
    pub fn nodes(&self) -> impl Iterator<Item = &Name> {
        let copies = self.copies.iter().filter(|copy| copy.ready.is_some());
        self.location.iter().map(|location| &location.node).chain(copies.map(|copy| &copy.node))
    }

    pub fn is_on(&self, node: &str) -> bool {
        self.nodes().any(|name| name.as_str() == node)
    }

    /// Whether a VM that names this image needs its files to boot. For a plain disk image, the VM's
    /// volume is enough.
    pub fn is_needed_at_boot(&self) -> bool {
        let kind = self.content.as_ref().map(|content| content.kind);
        matches!(kind, Some(ImageKind::Bundle | ImageKind::Container))
    }
}

/// An image's files on a node that did not import it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageCopy {
    /// The node that holds the copy.
    pub node: Name,
    /// When the copy completed; absent while it is in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<Time>,
    /// Why the copy failed. It is retried as long as the node needs the image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageState {
    #[default]
    Importing,
    Ready,
    Failed,
    Deleting,
}

/// Progress of an upload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Uploaded {
    /// Bytes received, which is the offset of the next part.
    pub offset: Bytes,
    /// The upload is complete and the import continues.
    pub complete: bool,
}

/// The result of the import; complete when `ready` is set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageContent {
    /// The type of the image's content.
    pub kind: ImageKind,
    /// Format of the source; absent for images imported by an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<ImageFormat>,
    /// When the import completed; absent if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<Time>,
    /// SHA-256 of the source as received. It may be set shortly after `ready`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sha256: String,
    /// Size of the source as received, in bytes.
    #[serde(default)]
    pub size: Bytes,
    /// Guest-visible size of the (first) disk; zero for an ISO and for a bundle without a disk.
    #[serde(default)]
    pub virtual_size: Bytes,
    /// Space used in the pool; absent for images imported by an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<Bytes>,
    /// The VM definition, for an image of a whole VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<ImageMachine>,
    /// Why the import failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageKind {
    /// A disk image, booted by the firmware.
    Disk,
    /// A kernel for direct boot, with initrd, command line and an optional disk; or a whole VM, in
    /// which case `machine` is set.
    Bundle,
    /// A CD or DVD image (ISO 9660), stored unchanged. Volumes cannot be created from it.
    Iso,
    /// An image for a container driver, as a tar file.
    Container,
}

/// Format of the source after decompression.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageFormat {
    Raw,
    Qcow2,
    Vmdk,
    Vhdx,
    Iso,
    /// A tar archive with a NovaCron manifest.
    Bundle,
    Vhd,
    Vdi,
    Qed,
    /// QCOW version 1.
    Qcow,
    Parallels,
    /// An OVF descriptor with its disks.
    Ova,
    /// A tar archive with an OCI image layout, or from `docker save`.
    Oci,
    /// Only for `spec.format`: a raw disk in one layer of compression. The image's format is `raw`.
    RawCompressed,
}

impl std::fmt::Display for ImageFormat {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::RawCompressed => formatter.write_str("raw_compressed"),
            _ => formatter.write_str(&format!("{self:?}").to_ascii_lowercase()),
        }
    }
}

impl ImageFormat {
    /// The disk format that `qemu-img` or the API calls `name`.
    pub fn of_disk(name: &str) -> Option<Self> {
        Some(match name {
            "raw" => Self::Raw,
            "raw_compressed" => Self::RawCompressed,
            "qcow2" => Self::Qcow2,
            "vmdk" => Self::Vmdk,
            "vhdx" => Self::Vhdx,
            "vhd" | "vpc" => Self::Vhd,
            "vdi" => Self::Vdi,
            "qed" => Self::Qed,
            "qcow" => Self::Qcow,
            "parallels" => Self::Parallels,
            _ => return None,
        })
    }

    /// The disk format that a file's extension states. `.img` states none.
    pub fn of_file_name(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        match name.rsplit_once('.')? {
            (stem, "vmdk") if stem.ends_with("-flat") => Some(Self::Raw),
            (stem, "gz" | "xz" | "zst" | "zstd" | "bz2") => {
                (Self::of_file_name(stem)? == Self::Raw).then_some(Self::RawCompressed)
            }
            // Both versions of QCOW use this extension.
            (_, "qcow") => None,
            (_, extension) => Self::of_disk(extension),
        }
    }

    pub fn is_raw(self) -> bool {
        matches!(self, Self::Raw | Self::RawCompressed)
    }

    /// Whether nodes below cluster version 4 can read this value.
    pub fn predates_version_4(self) -> bool {
        matches!(self, Self::Raw | Self::Qcow2 | Self::Vmdk | Self::Vhdx | Self::Iso | Self::Bundle)
    }
}
