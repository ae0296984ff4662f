//! Creates join tokens, encoded as the string that a new node is started with.

use novacron_control::cluster::join_token;
use novacron_model::request::Draft;
use novacron_model::{Error, JoinString, JoinToken};
use serde_json::Value;

use crate::auth::Caller;
use crate::entropy;
use crate::identity::tokens::add_secret;
use crate::problem::ApiResult;
use crate::resource::idempotency::Claim;
use crate::resource::typed::create_from;
use crate::resource::{Written, body};
use crate::state::Api;

/// Creates a join token. The response shows the secret once, together with this cluster's address
/// and CA fingerprint.
pub async fn create_token(
    api: &Api,
    caller: &Caller,
    draft: Value,
    idempotency: Option<Claim>,
) -> ApiResult<Written> {
    let draft: Draft<JoinToken> = body::strict(&draft)?;
    let invite = api.config.cluster.invite(draft.spec.loopback).await?;
    let secret = entropy::random_secret()?;
    let join_string = JoinString::new(&invite.address, &invite.fingerprint, &secret)?;

    let hash = entropy::sha256_hex(&secret);
    let name = draft.meta.name.clone();
    let created = create_from::<JoinToken>(api, caller, None, idempotency, name, |request| {
        Ok(join_token::issue(request, draft.clone(), &hash)?)
    })
    .await?;

    // A replayed request returns the earlier token, whose secret is not the new one.
    let stored = join_token::find(&api.store.snapshot(), entropy::now(), &hash);
    if stored.is_none_or(|token| token.meta.uid != created.rendered.meta.uid) {
        let error =
            Error::conflict("this idempotency key already created a join token; it was shown once");
        return Err(error.hint("delete that token and create another").into());
    }

    add_secret(created, &join_string.to_string())
}
