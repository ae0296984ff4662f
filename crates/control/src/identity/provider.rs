//! Admission of identity providers (SSO). The submodules handle sign-in and role mapping.

mod ldap;
mod roles;
pub mod sign_in;
pub mod sync;

use novacron_model::identity::ldap::LdapSpec;
use novacron_model::identity::provider::{
    ProviderClient, ProviderKind, ProviderSpec, ProviderStatus, is_confidential,
};
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::{Error, Object, Provider, Result, User};
use novacron_store::{Key, Put, Snapshot, Txn, object};

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, check_immutable, require_unchanged_record,
};
use crate::index;
use crate::tenancy::organization;

pub(crate) use roles::is_owner;

const TEXT_BYTES_MAX: usize = 512;
/// Maximum number of role mappings, and of scopes.
const LISTED_MAX: usize = 256;

impl Resource for Provider {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let mut spec = draft.spec;
        let rows = admit(request, &mut txn, &mut spec, None)?;

        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let provider = Object::<Self> { meta, spec, status: ProviderStatus::default() };
        request.put_new(&mut txn, &provider, rows)?;
        Ok(Admitted::done(txn))
    }

    /// Users immediately lose the roles that are removed from their groups.
    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        check_immutable(old, &new)?;
        let mut txn = Txn::new();
        let rows = admit(request, &mut txn, &mut new.spec, Some(&old.spec))?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;

        // A user who signs in meanwhile would keep the roles of the old mappings.
        require_unchanged_record(&mut txn, request.state, sign_ins_key(old).as_str());
        for user in users(request.state, old) {
            if new.spec.ldap.is_some() {
                sync::apply_mappings(request, &mut txn, &new, user)?;
            } else {
                roles::revoke_unmapped(request, &mut txn, &new, &user)?;
            }
        }
        Ok(Admitted::done(txn))
    }

    /// Also deletes the provider's users, who have no other way to sign in.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        options: DeleteOptions,
    ) -> Result<Admitted> {
        let users = users(request.state, old);
        if !users.is_empty() && !options.force {
            let message = format!("provider \"{}\" has users: {}", old.name(), users.len());
            return Err(Error::conflict(message).hint(
                "a forced deletion (CLI: --force) deletes them too and keeps their objects",
            ));
        }

        // A user whose first sign-in commits meanwhile would outlive the provider.
        let mut txn = Txn::new().delete(sign_ins_key(old));
        require_unchanged_record(&mut txn, request.state, sign_ins_key(old).as_str());
        for user in &users {
            txn.merge(User::delete(request, user, options)?.txn);
        }
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn preview_delete(state: &Snapshot, provider: &Object<Self>) -> DeletePreview {
        let deleted = users(state, provider).iter().map(Object::reference).collect();
        DeletePreview { goes: deleted, ..DeletePreview::default() }
    }

    fn complete(state: &Snapshot, provider: &mut Object<Self>) {
        let uid = provider.meta.uid.to_string();
        provider.status.users = state.index_keys(index::PROVIDER, &uid, "").count() as u64;
    }
}

/// The LDAP provider that a user signs in through, if any.
pub fn directory_of(
    state: &Snapshot,
    user: &Object<User>,
) -> Result<Option<(Object<Provider>, LdapSpec)>> {
    let Some(identity) = &user.status.identity else { return Ok(None) };
    let provider = object::get::<Provider>(state, None, identity.provider.as_str())?;
    let spec = provider.as_ref().and_then(|provider| provider.spec.ldap.clone());
    Ok(provider.zip(spec))
}

pub fn users(state: &Snapshot, provider: &Object<Provider>) -> Vec<Object<User>> {
    object::indexed(state, index::PROVIDER, &provider.meta.uid.to_string())
}

/// The key of a record that every sign-in writes. A precondition on it guarantees that a pass over
/// the provider's users missed none.
fn sign_ins_key(provider: &Object<Provider>) -> Key {
    Key::from(format!("sign-ins/{}", provider.meta.uid))
}

fn note_sign_in(request: &Request<'_>, txn: &mut Txn, provider: &Object<Provider>) -> Result<()> {
    txn.puts.push(Put::json(sign_ins_key(provider), &request.now)?);
    Ok(())
}

/// Validates an identity provider's spec, encrypts its secrets and returns its index rows. For an
/// update, `old` is the stored spec, whose secrets the new one may keep.
fn admit(
    request: &Request<'_>,
    txn: &mut Txn,
    spec: &mut ProviderSpec,
    old: Option<&ProviderSpec>,
) -> Result<Vec<index::Row>> {
    match spec.kind {
        ProviderKind::Ldap => ldap::admit(request, spec, old)?,
        ProviderKind::Oidc | ProviderKind::Github => admit_oauth(request, spec, old)?,
    }

    for (field, count) in [("spec.roles", spec.roles.len()), ("spec.scopes", spec.scopes.len())] {
        if count > LISTED_MAX {
            return Err(Error::invalid(field, format!("{field} has at most {LISTED_MAX} entries")));
        }
    }
    for scope in &spec.scopes {
        check_line("spec.scopes", scope)?;
    }
    if let Some(claim) = &spec.groups_claim {
        check_line("spec.groups_claim", claim)?;
    }

    // The spec refers to organizations, projects and roles by name. If one were deleted and another
    // tenant reused its name, the provider would grant access to that tenant's object. The rows
    // block such a deletion, and preconditions in `txn` catch one before the commit.
    let mut rows = organization::rows(request.state, txn, spec.organization.as_ref())?;
    for (number, role) in spec.roles.iter().enumerate() {
        let field = format!("spec.roles[{number}]");
        check_line(&format!("{field}.group"), &role.group)?;
        rows.extend(roles::rows(request.state, txn, spec, role).map_err(|error| error.at(field))?);
    }
    Ok(rows)
}

fn admit_oauth(
    request: &Request<'_>,
    spec: &mut ProviderSpec,
    old: Option<&ProviderSpec>,
) -> Result<()> {
    if spec.ldap.is_some() {
        return Err(Error::invalid("spec.ldap", "only a provider of kind ldap has LDAP settings"));
    }
    check_line("spec.issuer", &spec.issuer)?;
    if !is_confidential(&spec.issuer) || spec.issuer.contains(['?', '#', ' ']) {
        return Err(Error::invalid("spec.issuer", "the issuer must be an https:// URL")
            .hint("use the part of the URL before /.well-known/openid-configuration"));
    }

    admit_client(request, "spec.client", &mut spec.client, old.map(|old| &old.client))?;
    if let Some(client) = &mut spec.device_client {
        let old_client = old.and_then(|old| old.device_client.as_ref());
        admit_client(request, "spec.device_client", client, old_client)?;
    }
    Ok(())
}

/// Validates an OAuth client's ID and encrypts its secret.
fn admit_client(
    request: &Request<'_>,
    field: &str,
    client: &mut ProviderClient,
    old: Option<&ProviderClient>,
) -> Result<()> {
    check_line(&format!("{field}.id"), &client.id)?;
    let kept = old.and_then(|old| old.secret.clone());
    client.secret = request.secret(&format!("{field}.secret"), client.secret.take(), kept)?;
    Ok(())
}

fn check_line(field: &str, text: &str) -> Result<()> {
    if text.is_empty() || text.len() > TEXT_BYTES_MAX || text.chars().any(char::is_control) {
        return Err(Error::invalid(
            field,
            format!("{field} must be one line of 1 to {TEXT_BYTES_MAX} bytes"),
        ));
    }
    Ok(())
}
