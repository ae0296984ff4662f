//! Index rows that admission and planners write, and their purpose.
//!
//! | row | on | finds |
//! |---|---|---|
//! | `label:KEY` = value | every spec record | objects by label |
//! | [`NODE`] = node name | `vm#placement`, `volume#location`, `image#location` | the objects on a node |
//! | [`PROJECT`] = project uid | spec of VMs, volumes, images, snapshots, own networks, providers | objects that block project deletion |
//! | [`POOL`] = pool name | spec of volumes, images | objects that block pool deletion |
//! | [`NETWORK`] = network uid | spec of VMs | VMs that block network deletion |
//! | [`DEVICE_CLASS`] = class uid | spec of VMs | VMs that block the deletion of a device class |
//! | [`GROUP`] = group uid | spec of VMs | a group's VMs, which block its deletion |
//! | `beside:GROUP` = `node/NAME`, `zone/NAME` | `vm#placement` | where a group's VMs are |
//! | [`IMAGE`] = image uid | spec of VMs, volumes | objects that block image deletion |
//! | [`FORMER_BASE`] = image uid | spec of volumes | overlays that used the image until they moved to another project |
//! | [`COPIES`] = uid of a source | `volume#copying`, spec of images | copies in progress from it |
//! | [`COPY`] = node name | `image#copies/NODE` | images that a node has fetched from others |
//! | [`REPLICA`] = node name | `volume#replica_placement` | replicated volumes of which a node has a copy |
//! | [`FAILOVER`] = node name | `vm#failover_reservation` | VMs that hold room on a node to restart there |
//! | [`VM`] = VM uid | spec of snapshots | a VM's snapshots, also for its schedule |
//! | [`LEAVING`] = VM uid | `volume#attachment` | volumes being detached from a VM |
//! | [`PORT`] = see [`crate::compute::vm`] | spec of VMs | the VM that uses a host port |
//! | [`TARGET`] = uid | spec of tasks | tasks about an object, also past ones |
//! | [`TASK`] = [`OPEN`] | `task#open` | tasks that have not ended |
//! | [`WAITS_ON`] = object key | `task#open`, `vm#releasing`, `volume#copying`, `snapshot#taken_for` | objects to reconcile when that object changes |
//! | [`PENDING`] = [`OPEN`] | `vm#placement` | VMs that wait for a node |
//! | [`LOST`] = [`OPEN`] | `node#health` | nodes that are lost |
//! | [`MAINTENANCE`] = [`OPEN`] | `node#maintenance` | nodes being drained or restored |
//! | `validation-work` | `validation#run` | validations that need a daemon |
//! | [`AWAY`] = node name | `vm#away` | VMs that return to a node after maintenance |
//! | [`REPOSITORY`] = repository name | backups and backup jobs | users of a repository |
//! | [`BACKUP_KEY`] = key uid | spec of backups | backups that block key deletion |
//! | [`BACKUP_OF`] = VM uid | spec of backups | a VM's backups |
//! | [`BACKUP_ID`] = `project uid/repository/id` | spec of backups | a stored backup |
//! | [`BACKING_UP`] = VM uid | `backup#location` | the backup that is reading a VM |
//! | [`REPLICATION`] = replication uid | `vm#replication` | a replication's VMs |
//! | [`SMBIOS_UUID`] = `project uid/UUID` | spec of VMs that a restore gave an earlier identity | the VM that took it |
//! | [`REFERS_TO`] = target uid, or its key until it exists | spec of objects with generic references | the objects that name a target |
//! | [`VERSION_USES`] = target uid | scaling groups | the groups whose template versions name a target |
//! | [`USER`] = user uid | spec of tokens | a user's tokens and sessions |
//! | [`ORGANIZATION`] = organization uid | spec of projects, users, providers | objects that block organization deletion |
//! | [`PROVIDER`] = provider uid | `user#identity` | a provider's users |
//! | [`SUBJECT`] = `provider uid/subject` | `user#identity` | the user for an SSO identity |
//! | [`ROLE`] = role uid | spec of grants, providers | objects that block role deletion |
//! | [`novacron_model::identity::grant::GRANTEE_INDEX`] = user uid | spec of grants | a user's grants |
//! | [`novacron_model::identity::grant::GRANT_SCOPE_INDEX`] = uid | spec of grants, tokens | grants and tokens for that scope |
//! | [`novacron_model::identity::token::HASH_INDEX`] = hex SHA-256 | spec of tokens | the token of a secret |
//! | [`novacron_model::cluster::join_token::JOIN_HASH_INDEX`] = hex SHA-256 | spec of join tokens | the join token of a secret |

pub const NODE: &str = novacron_model::key::NODE_INDEX;
pub const PROJECT: &str = "project";
pub const POOL: &str = "pool";
pub const NETWORK: &str = "network";
pub const DEVICE_CLASS: &str = "device-class";
pub const GROUP: &str = "group";
pub const IMAGE: &str = novacron_model::key::IMAGE_INDEX;
pub const FORMER_BASE: &str = "former-base";
pub const COPIES: &str = novacron_model::key::COPIES_INDEX;
pub const COPY: &str = novacron_model::key::COPY_INDEX;
pub const REPLICA: &str = novacron_model::storage::replication::INDEX;
pub const FAILOVER: &str = "failover";
pub const VM: &str = "vm";
pub const LEAVING: &str = "leaving";
pub const PORT: &str = "port";
pub const TARGET: &str = "target";
pub const TASK: &str = "task";
pub const WAITS_ON: &str = novacron_model::key::WAITS_ON;
pub const PENDING: &str = "pending";
pub const LOST: &str = "lost";
pub const MAINTENANCE: &str = "maintenance";
pub const AWAY: &str = "away";
pub const USER: &str = "user";
pub const ORGANIZATION: &str = "organization";
pub const ROLE: &str = "role";
pub const PROVIDER: &str = "provider";
pub const SUBJECT: &str = "subject";
pub const SMBIOS_UUID: &str = "smbios-uuid";
pub const REFERS_TO: &str = "refers-to";
pub const VERSION_USES: &str = "version-uses";
pub const REPOSITORY: &str = "repository";
pub const BACKUP_KEY: &str = "backup-key";
pub const BACKUP_OF: &str = "backup-of";
pub const BACKUP_ID: &str = "backup-id";
pub const BACKING_UP: &str = "backing-up";
pub const REPLICATION: &str = "replication";
pub const FORMER_STANDBY: &str = "former-standby";

/// The value of [`TASK`], [`PENDING`], [`LOST`] and [`MAINTENANCE`].
pub const OPEN: &str = "open";

/// One index row.
pub type Row = (String, String);

pub(crate) fn row(name: &str, value: &(impl ToString + ?Sized)) -> Row {
    (name.to_owned(), value.to_string())
}
