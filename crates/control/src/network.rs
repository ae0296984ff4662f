//! Admission of networks. A network can be deleted once no VM has a NIC on it.

pub(crate) mod balancer;

use novacron_model::request::Draft;
use novacron_model::{Error, Network, Object, Result, network};
use novacron_store::{Precondition, Txn};

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, display_keys, immutable_field, project_row,
};
use crate::index::{self, row};

impl Resource for Network {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        draft.spec.check()?;
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let network =
            Object::<Self> { meta, spec: draft.spec, status: network::NetworkStatus::default() };
        request.put_new(&mut txn, &network, vec![project_row(&request.project_ref()?)])?;
        Ok(Admitted::done(txn))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        if old.spec.kind != new.spec.kind {
            return Err(immutable_field("spec.kind"));
        }
        if old.spec.bridge != new.spec.bridge {
            return Err(immutable_field("spec.bridge")
                .hint("create another network, and move the NICs to it"));
        }
        Ok(())
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let name = old.name();
        if name == network::DEFAULT {
            return Err(Error::conflict(format!("built-in network \"{name}\" cannot be deleted")));
        }
        let users = request.state.indexed(index::NETWORK, &old.meta.uid.to_string(), "");
        if !users.is_empty() {
            let list = display_keys(&users);
            return Err(Error::conflict(format!("network \"{name}\" is used by {list}"))
                .hint("delete them or move their NICs first"));
        }
        let (key, value) = row(index::NETWORK, &old.meta.uid);
        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}
