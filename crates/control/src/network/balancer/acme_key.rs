//! Gives all load balancers of a project the same ACME account key.
//!
//! Planners have no randomness, so a node proposes the key, and the project keeps the first one.
//! It is stored before any server sees it.

use novacron_model::network::balancer::{ACME_KEY, AcmeKey, PROPOSED_ACME_KEY};
use novacron_model::{Project, Result, key};
use novacron_store::{Key, Txn, object};

use super::plan::Context;
use crate::admission::require_unchanged_record;

/// Copies the project's ACME account key to a load balancer that uses ACME and has none. A project
/// without a key first adopts the one that the proxy's node has proposed, because planners have no
/// randomness to generate one.
pub(super) fn share(context: &Context<'_>, txn: &mut Txn) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;
    if balancer.spec.acme.is_none() || state.get(&key::section(key, ACME_KEY)).is_some() {
        return Ok(());
    }

    let project_key = key::object::<Project>(None, context.project.name.as_str());
    let proposal_key = key::section(key, PROPOSED_ACME_KEY);
    let proposal = state.read::<AcmeKey>(&proposal_key)?;
    let shared = match (object::section::<AcmeKey>(state, &project_key, ACME_KEY)?, proposal) {
        (Some(shared), _) => shared,
        (None, Some(proposal)) => {
            object::put_section(txn, state, &project_key, ACME_KEY, &proposal, Vec::new())?;
            proposal
        }
        // The node has yet to propose a key.
        (None, None) => return Ok(()),
    };

    // Another load balancer may offer its proposal at the same time, and only one may be adopted.
    require_unchanged_record(txn, state, &project_key);
    require_unchanged_record(txn, state, &key::section(&project_key, ACME_KEY));

    // The proposal is deleted whether or not it was adopted. The precondition also catches one that
    // the node writes before this commits, which would otherwise stay for ever.
    require_unchanged_record(txn, state, &proposal_key);
    if state.get(&proposal_key).is_some() {
        txn.deletes.push(Key::from(proposal_key));
    }

    object::put_section(txn, state, key, ACME_KEY, &shared, Vec::new())
}
