//! Issues and expires join tokens; [`crate::cluster::member::join`] consumes them. Only the hash of
//! a token's secret reaches this crate.

use novacron_model::cluster::join_token::{JOIN_HASH_INDEX, JoinTokenSpec, JoinTokenStatus};
use novacron_model::request::Draft;
use novacron_model::{Error, JoinToken, Object, Result, Seconds, Time};
use novacron_store::version::REUSABLE_JOIN_TOKENS;
use novacron_store::{Precondition, Snapshot, Txn, object};

use crate::admission::{Admitted, Request, Resource};
use crate::cluster::member::version;
use crate::identity::token::check_description;
use crate::plan::Plan;

/// Status sections with a token's first use and its later uses.
pub(crate) const USED: &str = "used";
pub(crate) const REUSED: &str = "reused";

const MAX_USES: u32 = 1000;
const LIFETIME: Seconds = Seconds(60 * 60);
const LIFETIME_MIN: Seconds = Seconds(60);
const LIFETIME_MAX: Seconds = Seconds(7 * 24 * 60 * 60);
/// Tolerance for clock skew and request latency.
const SLACK: Seconds = Seconds(10);

/// Creates a join token whose secret has this hex SHA-256.
pub fn issue(
    request: &mut Request<'_>,
    draft: Draft<JoinToken>,
    secret_hash: &str,
) -> Result<Admitted> {
    let expires = check_expiry(request.now, draft.spec.expires)?;
    check_description(&draft.spec.description)?;
    check_uses(request.state, draft.spec.uses)?;

    let mut txn = Txn::new();
    let hash = (JOIN_HASH_INDEX.to_owned(), secret_hash.to_owned());
    txn.preconditions.push(Precondition::NoIndex(hash.0.clone(), hash.1.clone()));

    let meta = request.new_meta::<JoinToken>(&mut txn, draft.meta)?;
    let spec = JoinTokenSpec { expires: Some(expires), ..draft.spec };
    let token = Object::<JoinToken> { meta, spec, status: JoinTokenStatus::default() };
    request.put_new(&mut txn, &token, vec![hash])?;
    Ok(Admitted::done(txn))
}

/// The join token of a secret with this hex SHA-256, used or not, if it has not expired.
pub fn find(state: &Snapshot, now: Time, secret_hash: &str) -> Option<Object<JoinToken>> {
    let found = object::indexed::<JoinToken>(state, JOIN_HASH_INDEX, secret_hash);
    found.into_iter().next().filter(|token| token.spec.expires.is_some_and(|until| until > now))
}

/// Removes a join token when it expires. A used token stays until then, because a node may retry
/// its join.
pub(crate) fn plan(state: &Snapshot, token: &Object<JoinToken>, now: Time) -> Plan {
    if let Some(expires) = token.spec.expires.filter(|expires| *expires > now) {
        return Plan::wake(expires);
    }

    let mut txn = Txn::new().allow_when_store_full();
    object::remove(&mut txn, state, None, token);
    Plan::commit(txn)
}

fn check_uses(state: &Snapshot, uses: Option<u32>) -> Result<()> {
    match uses {
        None | Some(1) => Ok(()),
        Some(2..=MAX_USES) => {
            version::require(state, REUSABLE_JOIN_TOKENS, "a join token with several uses")
        }
        Some(_) => {
            Err(Error::invalid("spec.uses", format!("a join token has from 1 to {MAX_USES} uses")))
        }
    }
}

fn check_expiry(now: Time, requested: Option<Time>) -> Result<Time> {
    let Some(expires) = requested else { return Ok(now.plus(LIFETIME)) };
    let remaining = Seconds(expires.since(now) / 1000 + SLACK.0);
    if remaining < LIFETIME_MIN || expires > now.plus(LIFETIME_MAX).plus(SLACK) {
        let message = "a join token is valid for between a minute and seven days";
        return Err(Error::invalid("spec.expires", message));
    }
    Ok(expires)
}

impl Resource for JoinToken {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::internal("a join token is issued with the hash of its secret"))
    }

    fn update(
        _request: &mut Request<'_>,
        old: &Object<Self>,
        _new: Object<Self>,
    ) -> Result<Admitted> {
        let message = format!("join token \"{}\" cannot be changed", old.name());
        Err(Error::unsupported(message).hint("delete it and create another"))
    }
}
