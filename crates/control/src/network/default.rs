//! The managed network that a new installation offers as its default.

use std::collections::BTreeMap;

use novacron_model::network::{Cidr, NetworkKind, NetworkSpec};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::tenancy::project;
use novacron_model::{Name, Network, Object, Project, Result, Time};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{self, Request, Resource, rewrite};
use crate::events::CONTROL;

const NAME: &str = "default";

/// Creates a managed network in the default project, and makes it that project's default.
pub fn create(
    state: &Snapshot,
    now: Time,
    subnet: Cidr,
    fresh_uid: &mut (dyn FnMut() -> Uuid + Send),
) -> Result<Txn> {
    let old: Object<Project> = object::expect(state, None, project::DEFAULT)?;
    let mut request = Request::for_controller(CONTROL, state, now, &old, fresh_uid);

    let spec =
        NetworkSpec { kind: NetworkKind::Managed, subnet: Some(subnet), ..NetworkSpec::default() };
    let meta =
        DraftMeta { name: NAME.to_owned(), labels: BTreeMap::new(), annotations: BTreeMap::new() };
    let mut txn = Network::create(&mut request, Draft { meta, spec })?.txn;

    let mut new = old.clone();
    new.spec.default_network = Some(Name::new(NAME)?);
    rewrite(&mut txn, state, None, &old, &new, None)?;

    admission::finalize(state, &mut txn, now)?;
    Ok(txn)
}
