//! Creates API tokens, whose secret is shown once.

use novacron_control::identity::token;
use novacron_model::identity::token::TokenPurpose;
use novacron_model::request::Draft;
use novacron_model::{Error, Token};
use serde_json::Value;

use crate::auth::Caller;
use crate::entropy;
use crate::problem::ApiResult;
use crate::resource::idempotency::Claim;
use crate::resource::typed::create_from;
use crate::resource::{Written, body, to_json};
use crate::state::Api;

/// Prefix that lets secret scanners recognize a leaked token.
pub const PREFIX: &str = "novacron_";

/// Creates an API token. Only this response contains its secret.
pub async fn create(
    api: &Api,
    caller: &Caller,
    draft: Value,
    idempotency: Option<Claim>,
) -> ApiResult<Written> {
    let mut draft: Draft<Token> = body::strict(&draft)?;
    if draft.spec.purpose != TokenPurpose::Api {
        let error =
            Error::invalid("spec.purpose", "only tokens with purpose api can be created directly");
        return Err(error.hint("POST /v1/sign-in-links creates a sign-in link").into());
    }

    draft.spec.user = draft.spec.user.or_else(|| caller.user.clone());
    if let Some(user) = &caller.user {
        draft.meta.name = qualified_name(user.name.as_str(), &draft.meta.name)?;
    }

    let secret = format!("{PREFIX}{}", entropy::random_secret()?);
    let hash = entropy::sha256_hex(&secret);
    let name = draft.meta.name.clone();
    let may_be_replay = idempotency.is_some();
    let created = create_from::<Token>(api, caller, None, idempotency, name, |request| {
        Ok(token::issue(request, draft.clone(), &hash)?)
    })
    .await?;

    // A replayed request returns the earlier token, whose secret is not the new one.
    let state = api.store.snapshot();
    let stored = token::find(&state, entropy::now(), &hash);
    if may_be_replay && stored.is_none_or(|token| token.meta.uid != created.rendered.meta.uid) {
        let error = Error::conflict(
            "this idempotency key already created a token; its secret was shown once",
        );
        return Err(error.hint("revoke that token and create another").into());
    }

    add_secret(created, &secret)
}

/// Prefixes a token name with its user, so that name conflicts do not reveal other users' tokens.
fn qualified_name(user: &str, name: &str) -> ApiResult<String> {
    match name.split_once('.') {
        None => Ok(format!("{user}.{name}")),
        Some((owner, _)) if owner == user => Ok(name.to_owned()),
        Some(_) => {
            let message = format!("the names of your tokens must begin with \"{user}.\"");
            Err(Error::invalid("meta.name", message).hint("omit the part before the dot").into())
        }
    }
}

/// Adds the secret to the creation response.
pub(crate) fn add_secret(mut created: Written, secret: &str) -> ApiResult<Written> {
    let mut object = created.rendered.value()?;
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
        fields.insert("secret".to_owned(), secret.into());
    }
    created.rendered.json = to_json(&object)?;
    Ok(created)
}
