//! Maps a provider's groups to roles. The results are ordinary grants owned by the provider, which
//! creates and revokes only its own.

use std::collections::BTreeSet;

use novacron_model::identity::grant::{GRANTEE_INDEX, GrantSpec};
use novacron_model::identity::ldap::canonical_group;
use novacron_model::identity::provider::{ALL_USERS, GroupRole, ProviderKind, ProviderSpec};
use novacron_model::request::DraftMeta;
use novacron_model::tenancy::project::organization_of;
use novacron_model::{Error, Grant, Meta, Name, Object, Provider, Result, User};
use novacron_store::{Snapshot, Txn, object};

use crate::admission::{DeleteOptions, Request, Resource};
use crate::identity::{grant, session};
use crate::index::{self, Row, row};

/// Prefix of a provider's owner name. It contains a space, so it cannot match a user name.
const OWNER: &str = "provider ";

/// The owner name of the objects that a provider creates.
pub(super) fn owner(provider: &Object<Provider>) -> String {
    format!("{OWNER}{}", provider.name())
}

pub(crate) fn is_owner(owner: &str) -> bool {
    owner.starts_with(OWNER)
}

/// Validates one mapping from a provider's group to a role. Returns the index rows that block the
/// deletion of the role and of the project or organization in which it is granted; otherwise
/// another tenant could reuse their names.
///
/// `txn` gets preconditions, so that it fails if one of them is deleted before the rows are stored.
pub(super) fn rows(
    state: &Snapshot,
    txn: &mut Txn,
    spec: &ProviderSpec,
    mapping: &GroupRole,
) -> Result<[Row; 2]> {
    let role = grant::role_row(state, txn, &mapping.role)?;
    // `scope` is the UID of the project or organization, or a constant for the whole system.
    let (_grant_index, scope) =
        grant::scope_row(state, txn, mapping.organization.as_ref(), mapping.project.as_ref())?;

    // An organization's provider cannot grant roles outside that organization. This also refuses a
    // system-wide role, which has no organization.
    let mapped_organization = match &mapping.project {
        Some(project) => Some(organization_of(project.as_str())),
        None => mapping.organization.as_ref().map(Name::as_str),
    };
    if let Some(organization) = &spec.organization
        && mapped_organization != Some(organization.as_str())
    {
        let message =
            format!("a provider of organization \"{organization}\" grants roles only there");
        return Err(Error::invalid("spec.roles", message).hint("specify it or one of its projects"));
    }

    // These indexes block the deletion of a project or organization. For a system-wide role,
    // `scope` is no organization's UID, so its row blocks nothing.
    let scope_index = if mapping.project.is_some() { index::PROJECT } else { index::ORGANIZATION };
    Ok([role, row(scope_index, &scope)])
}

/// The role mappings that apply to members of these groups.
pub(super) fn mappings_for<'a>(
    provider: &'a Object<Provider>,
    groups: &'a [String],
) -> impl Iterator<Item = &'a GroupRole> {
    let is_ldap = provider.spec.kind == ProviderKind::Ldap;
    let canonical =
        move |group: &String| if is_ldap { canonical_group(group) } else { group.clone() };
    let groups: BTreeSet<_> = groups.iter().map(canonical).collect();
    provider.spec.roles.iter().filter(move |mapping| {
        mapping.group == ALL_USERS || groups.contains(&canonical(&mapping.group))
    })
}

/// Revokes the provider's grants that the user's groups no longer map to. A user left with no role
/// loses all sessions and tokens.
pub(super) fn revoke_unmapped(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    user: &Object<User>,
) -> Result<()> {
    revoke_grants(request, txn, provider, user)?;
    if mapped_grants(provider, user)?.is_empty() && !is_blocked(user) {
        session::end_all(txn, request.state, user, |_| true);
    }
    Ok(())
}

/// A blocked user has no role, and keeps the API tokens in case the directory was wrong.
fn is_blocked(user: &Object<User>) -> bool {
    user.status.identity.as_ref().is_some_and(|identity| identity.blocked_reason.is_some())
}

fn revoke_grants(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    user: &Object<User>,
) -> Result<()> {
    let wanted = mapped_grants(provider, user)?;
    for grant in provider_grants(request.state, user) {
        if wanted.contains(&grant.spec) {
            continue;
        }

        // The caller's transaction also writes, so a revocation must not admit it on a full disk.
        let revocation = Grant::delete(request, &grant, DeleteOptions::default())?.txn;
        txn.merge(Txn { frees: false, ..revocation });
    }
    Ok(())
}

/// Creates the missing grants that the user's groups map to.
pub(super) fn grant_mapped(
    request: &mut Request<'_>,
    txn: &mut Txn,
    provider: &Object<Provider>,
    user: &Object<User>,
) -> Result<()> {
    let mut existing: Vec<_> =
        provider_grants(request.state, user).into_iter().map(|grant| grant.spec).collect();
    for spec in mapped_grants(provider, user)? {
        if existing.contains(&spec) {
            continue;
        }

        let rows = grant::rows(request.state, txn, &spec)?;
        let draft = DraftMeta { name: (request.fresh_uid)().to_string(), ..DraftMeta::default() };
        let meta = Meta { owner: owner(provider), ..request.new_meta::<Grant>(txn, draft)? };
        grant::add(request, txn, meta, spec.clone(), rows)?;
        existing.push(spec);
    }
    Ok(())
}

fn mapped_grants(provider: &Object<Provider>, user: &Object<User>) -> Result<Vec<GrantSpec>> {
    if is_blocked(user) {
        return Ok(Vec::new());
    }

    let groups = user.status.identity.as_ref().map_or(&[][..], |identity| &identity.groups);
    let spec = |GroupRole { role, organization, project, .. }| {
        Ok(GrantSpec { role, user: session::reference(user)?, organization, project })
    };
    mappings_for(provider, groups).cloned().map(spec).collect()
}

/// Leaves out a grant that cannot be decoded, so that it cannot delay the revocation of the others.
/// It grants nothing here, and the first sync of a version that reads it revokes it.
fn provider_grants(state: &Snapshot, user: &Object<User>) -> Vec<Object<Grant>> {
    let all = object::indexed(state, GRANTEE_INDEX, &user.meta.uid.to_string());
    all.into_iter().filter(|grant: &Object<Grant>| is_owner(&grant.meta.owner)).collect()
}
