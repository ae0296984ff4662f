//! Backup repositories: a directory or an S3 prefix that all projects share.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, ProjectDeletion, Rbac, Redaction, Visibility,
    WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::secret::Secret;
use crate::storage::volume::Location;
use crate::units::{Seconds, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Repository;

impl Kind for Repository {
    const KIND: &'static str = "repository";
    const PLURAL: &'static str = "repositories";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Repository,
        display_name: "repository",
        allows: Allows::ALL,
        verbs: &[],
        // A repository makes nodes write to any directory and connect to any address.
        rbac: Rbac {
            admin_only: &["create", "update", "delete"],
            ..Rbac::of(Area::Infrastructure)
        },
        visibility: Visibility::Everyone,
        redaction: Redaction::Shared(|repository| {
            repository["spec"] = serde_json::json!({});
            repository["status"] = serde_json::json!({ "state": repository["status"]["state"] });
        }),
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        agent: AgentWork::BackupActor,
    };
    type Spec = RepositorySpec;
    type Status = RepositoryStatus;

    fn summarize(meta: &Meta, _spec: &RepositorySpec, status: &mut RepositoryStatus) {
        let check = status.check.as_ref().filter(|check| check.generation >= meta.generation);
        let write_error = check.and_then(|check| check.write_error.as_ref());
        (status.state, status.reason) = match check.map(|check| &check.error) {
            None => (RepositoryState::Pending, None),
            Some(Some(error)) => (RepositoryState::Failed, Some(error.message.clone())),
            Some(None) => (
                RepositoryState::Ready,
                write_error.map(|error| format!("it can only be read: {error}")),
            ),
        };
    }
}

/// Exactly one of `path` and `s3` is set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepositorySpec {
    /// An absolute directory path. In a cluster, every node must mount the same directory there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Bucket>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct S3Bucket {
    /// `https://HOST[:PORT]/BUCKET[/PREFIX]`, or the same with `http`.
    pub url: String,
    /// Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    pub access_key_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<Secret>,
}

/// The parts of [`S3Bucket::url`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct S3Url<'a> {
    pub endpoint: &'a str,
    pub bucket: &'a str,
    pub prefix: &'a str,
}

impl<'a> S3Url<'a> {
    pub fn parse(url: &'a str) -> Result<Self> {
        let invalid = || {
            let message = "the S3 URL must have the form https://HOST[:PORT]/BUCKET[/PREFIX]";
            Error::invalid("spec.s3.url", message)
                .hint("such as https://s3.eu-west-1.amazonaws.com/backups/novacron")
        };
        let only = |text: &str, extra: &str| {
            text.chars().all(|c| c.is_ascii_alphanumeric() || extra.contains(c))
        };
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let (host, path) = rest.and_then(|rest| rest.split_once('/')).ok_or_else(invalid)?;
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_valid = url.len() <= 1024
            && !host.is_empty()
            && !bucket.is_empty()
            && only(host, ".-_:[]")
            && only(path, ".-_/")
            && !path.split('/').any(|part| part == "." || part == "..");
        let endpoint = &url[..url.len() - path.len() - 1];
        is_valid.then_some(Self { endpoint, bucket, prefix }).ok_or_else(invalid)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepositoryStatus {
    /// Derived from the other fields.
    #[serde(default)]
    pub state: RepositoryState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The node that is checking or initializing it. Writer: the repository controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<Location>,
    /// Writer: the agent of `location.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<RepositoryCheck>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RepositoryState {
    #[default]
    Pending,
    /// A node has read and listed it, since its spec last changed and at its last periodic check.
    Ready,
    /// It could not be read or listed; the node keeps trying.
    Failed,
}

/// The result of checking a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepositoryCheck {
    pub node: Name,
    pub generation: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// Why it could not be written when it last became ready.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write_error: Option<Error>,
    /// The time of the last successful check. A repository that has one is never initialized again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succeeded_at: Option<Time>,
}

/// How often a ready repository is checked.
pub const CHECK_INTERVAL: Seconds = Seconds(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_s3_url_names_endpoint_bucket_and_prefix() {
        let parts = S3Url { endpoint: "http://[::1]:9000", bucket: "b", prefix: "x/y" };
        assert_eq!(S3Url::parse("http://[::1]:9000/b/x/y"), Ok(parts));
        assert_eq!(S3Url::parse("https://host/b").unwrap().prefix, "");
        for url in ["s3://b/x", "https://host", "https://host/", "https://u:p@h/b", "http://h/b/.."]
        {
            assert!(S3Url::parse(url).is_err(), "{url}");
        }
    }
}
