//! Admission of organizations. An organization can be deleted once it has no projects and no users.

use novacron_model::request::Draft;
use novacron_model::tenancy::organization::{self, OrganizationStatus};
use novacron_model::tenancy::quota::QuotaSubject;
use novacron_model::{Error, Name, Object, Organization, Result, missing_object};
use novacron_store::{Precondition, Snapshot, Txn, object};

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, display_keys, require_unchanged,
};
use crate::identity::{grant, token};
use crate::index::{self, Row, row};
use crate::tenancy::quota;

/// The index row of an object that belongs to an organization. Requires that the organization is
/// unchanged at commit.
pub(crate) fn kept_by(state: &Snapshot, txn: &mut Txn, name: &Name, field: &str) -> Result<Row> {
    let Some(found) = object::get::<Organization>(state, None, name.as_str())? else {
        return Err(Error::invalid(field, missing_object::message("organization", name))
            .hint("list organizations with `novacron organization list`"));
    };
    require_unchanged(txn, None, &found);
    Ok(row(index::ORGANIZATION, &found.meta.uid))
}

/// Like [`kept_by`], for an optional `spec.organization`.
pub(crate) fn rows(state: &Snapshot, txn: &mut Txn, name: Option<&Name>) -> Result<Vec<Row>> {
    name.into_iter().map(|name| kept_by(state, txn, name, "spec.organization")).collect()
}

impl Resource for Organization {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        token::check_description(&draft.spec.description)?;
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let organization =
            Object::<Self> { meta, spec: draft.spec, status: OrganizationStatus::default() };
        request.put_new(&mut txn, &organization, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn check_change(_old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        token::check_description(&new.spec.description)
    }

    /// Deletes an organization that has no projects or users, together with its grants and its
    /// quota.
    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let name = old.name();
        if name == organization::DEFAULT {
            return Err(Error::conflict(format!(
                "built-in organization \"{name}\" cannot be deleted"
            )));
        }

        // Each object of the organization has this index row. An empty start key lists them all.
        let (key, value) = row(index::ORGANIZATION, &old.meta.uid);
        let contents = request.state.indexed(&key, &value, "");
        if !contents.is_empty() {
            let list = display_keys(&contents);
            return Err(Error::conflict(format!("organization \"{name}\" still has {list}"))
                .hint("delete them first"));
        }

        // The precondition keeps a project or a user from being added meanwhile.
        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        grant::forget(request.state, &mut txn, old.meta.uid);
        quota::delete_for(request.state, &mut txn, &QuotaSubject::Organization(Name::new(name)?));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}
