//! Admission of security groups. A group can be deleted once no port is in it.

use std::collections::BTreeSet;

use novacron_model::network::security_group::{
    SecurityGroupSpec, SecurityGroupStatus, SecurityRule,
};
use novacron_model::request::Draft;
use novacron_model::{Error, Name, Node, Object, Port, Result, SecurityGroup};
use novacron_store::version::{RULE_PROTOCOLS, RULE_REPORTS};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::SECURITY_GROUP;
use crate::admission::{Admitted, DeleteOptions, Request, Resource};
use crate::cluster::host_operation::is_responding;
use crate::cluster::member::version;

impl Resource for SecurityGroup {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        draft.spec.check()?;
        check_version(request.state, &draft.spec)?;

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let status = SecurityGroupStatus::default();
        let group = Object::<Self> { meta, spec: draft.spec, status };
        request.put_new(&mut txn, &group, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn check_change(_old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        new.spec.check()
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        Self::check_change(old, &new)?;
        check_version(request.state, &new.spec)?;

        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let uid = old.meta.uid.to_string();
        if let Some(port) =
            object::try_indexed::<Port>(request.state, SECURITY_GROUP, &uid)?.first()
        {
            let name = old.name();
            let vm = &port.spec.vm;
            let message = format!("security group \"{name}\" is used by VM \"{vm}\"");
            return Err(Error::conflict(message).hint("remove it from all NICs first"));
        }

        let mut txn = Txn::new().require(Precondition::NoIndex(SECURITY_GROUP.to_owned(), uid));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, group: &mut Object<Self>) {
        let count = state.index_keys(SECURITY_GROUP, &group.meta.uid.to_string(), "").count();
        group.status.ports = u32::try_from(count).unwrap_or(u32::MAX);

        if Self::has_changed(&group.meta) && version::is_active(state, RULE_REPORTS) {
            group.status.pending_nodes = pending_nodes(state, group);
        }
    }
}

/// A node that does not respond is left out: it is a problem of its own, and applies the rules when
/// it returns.
fn pending_nodes(state: &Snapshot, group: &Object<SecurityGroup>) -> Vec<Name> {
    let ports = object::indexed::<Port>(state, SECURITY_GROUP, &group.meta.uid.to_string());
    let nodes: BTreeSet<Name> =
        ports.into_iter().filter_map(|port| port.status.binding.node).collect();

    let has_applied = |node: &Name| {
        group.status.nodes.iter().any(|report| {
            report.node == *node
                && report.generation == group.meta.generation
                && report.error.is_none()
        })
    };
    let may_respond = |node: &Name| match object::get::<Node>(state, None, node.as_str()) {
        Ok(found) => found.as_ref().is_some_and(is_responding),
        Err(_) => true,
    };
    nodes.into_iter().filter(|node| !has_applied(node) && may_respond(node)).collect()
}

/// An older node would read such a rule as a wider one, or not at all.
fn check_version(state: &Snapshot, spec: &SecurityGroupSpec) -> Result<()> {
    if spec.rules.iter().any(SecurityRule::has_protocol_details) {
        version::require(state, RULE_PROTOCOLS, "a rule for an ICMP type or another IP protocol")?;
    }
    Ok(())
}
