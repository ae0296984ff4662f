//! Metadata common to all objects: identity, revision, generation, labels.

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::error::{Error, Result};
use crate::kind::Descriptor;
use crate::name::Name;
use crate::tenancy::project::ProjectName;
use crate::tenancy::quota::QuotaSubject;
use crate::units::Time;

/// Whether a kind is cluster-scoped or project-scoped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Cluster,
    Project,
}

/// The naming rule of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameRule {
    /// One DNS label.
    Label,
    /// `OWNER.LABEL`: unique under the object it belongs to (a snapshot of a VM).
    Owned,
    /// Chosen by the server: the object's uid.
    Uid,
    /// `LABEL`, or `USER.LABEL` for an object that a user created, so that names do not leak
    /// between users.
    PerUser,
    /// `LABEL` in the default organization, `ORGANIZATION:LABEL` in others.
    Project,
    /// The subject of a quota: `system`, or a kind and name such as `project.team`.
    QuotaSubject,
}

/// A resource. One declaration feeds store keys, REST paths, GraphQL fields and CLI nouns.
pub trait Kind: Clone + Debug + PartialEq + Send + Sync + 'static {
    /// Singular, lower case: the store's key prefix and the CLI's noun (`vm`).
    const KIND: &'static str;
    /// The path segment of the API (`vms`).
    const PLURAL: &'static str;
    const SCOPE: Scope;
    const NAMES: NameRule = NameRule::Label;
    const DESCRIPTOR: Descriptor;
    /// Desired state; written by users, or by a controller on their behalf.
    type Spec: Serialize + DeserializeOwned + Clone + Debug + PartialEq + Send + Sync + ToSchema;
    /// Observed state: a JSON object with one key per section. Each section has exactly one writer.
    type Status: Serialize
        + DeserializeOwned
        + Clone
        + Debug
        + PartialEq
        + Default
        + Send
        + Sync
        + ToSchema;

    /// Fills the derived fields of a status (`state`, `reason`), which are never stored.
    fn summarize(_meta: &Meta, _spec: &Self::Spec, _status: &mut Self::Status) {}
}

/// An object as the API shows it: the spec's record and the status sections, assembled.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Object<K: Kind> {
    pub meta: Meta,
    pub spec: K::Spec,
    #[serde(default)]
    pub status: K::Status,
}

impl<K: Kind> Object<K> {
    pub fn reference(&self) -> ObjectRef {
        ObjectRef {
            kind: K::KIND.to_owned(),
            project: self.meta.project.clone(),
            name: self.meta.name.clone(),
            uid: self.meta.uid,
        }
    }

    pub fn name(&self) -> &str {
        &self.meta.name
    }
}

/// Identity and history of an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Meta {
    /// Unique in its scope. Only the verb `rename` changes it.
    pub name: String,
    /// The project's name; absent for cluster-scoped kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<ProjectName>,
    /// UUIDv7. Files, processes and sockets on hosts are named by it.
    pub uid: Uuid,
    /// Who created it.
    #[serde(default)]
    pub owner: String,
    /// Store revision of the last write to the spec, used as the `ETag`. Not stored in the record
    /// itself.
    #[serde(default)]
    pub revision: u64,
    /// Counts changes of the spec.
    pub generation: u64,
    /// When the object was created.
    pub created: Time,
    /// When deletion was requested. The object is removed once its owners have cleaned up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleting: Option<Time>,
    /// Key-value pairs by which selectors match the object.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Free-form key-value pairs for users and tools. Selectors do not match them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// A reference to one object. `uid` distinguishes it from a later object of the same name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectRef {
    /// The object's kind, such as `vm` or `volume`.
    pub kind: String,
    /// The object's project; absent for cluster-scoped kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub project: Option<ProjectName>,
    /// The object's name.
    pub name: String,
    /// The object's UID, which distinguishes it from a later object of the same name.
    pub uid: Uuid,
}

impl ObjectRef {
    /// The target of a task that concerns all nodes.
    pub fn cluster() -> Self {
        Self { kind: "cluster".into(), project: None, name: "all nodes".into(), uid: Uuid::nil() }
    }

    pub fn is_cluster(&self) -> bool {
        self.kind == "cluster" && self.uid.is_nil()
    }
}

const LABELS_MAX: usize = 64;

/// Checks label keys and values: up to 63 of `A-Za-z0-9-_.`; a key may have a `prefix/`.
pub fn check_labels(labels: &BTreeMap<String, String>) -> Result<()> {
    if labels.len() > LABELS_MAX {
        return Err(Error::invalid("meta.labels", format!("more than {LABELS_MAX} labels")));
    }

    let is_valid = |text: &str| {
        text.len() <= 63 && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
    };
    for (key, value) in labels {
        let (prefix, rest) = key.split_once('/').unwrap_or(("", key));
        if rest.is_empty() || !is_valid(rest) || !is_valid(prefix) || !is_valid(value) {
            let shown: String = key.chars().filter(|c| !c.is_control()).take(64).collect();
            return Err(Error::invalid(format!("meta.labels.{shown}"), "not a label")
                .hint("keys and values are up to 63 letters, digits, '-', '_' and '.'"));
        }
    }
    Ok(())
}

/// Checks a name against the kind's rule.
pub fn check_name<K: Kind>(name: &str) -> Result<()> {
    match K::NAMES {
        NameRule::Label => Name::new(name).map(drop),
        NameRule::Owned => {
            let (owner, label) = name.split_once('.').unwrap_or((name, ""));
            Name::new(owner).and(Name::new(label)).map(drop)
        }
        NameRule::Uid => Uuid::parse_str(name)
            .map(drop)
            .map_err(|_| Error::invalid("meta.name", format!("\"{name}\" is not a uid"))),
        NameRule::PerUser => {
            let (user, label) = name.split_once('.').unwrap_or((name, name));
            Name::new(user).and(Name::new(label)).map(drop)
        }
        NameRule::Project => ProjectName::new(name).map(drop),
        NameRule::QuotaSubject => name.parse::<QuotaSubject>().map(drop),
    }
}
