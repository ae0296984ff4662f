//! Creates sites, each with a new certificate and, unless it has another site's token, a token.

use std::time::Duration;

use novacron_control::site::{self, SiteIdentity};
use novacron_model::cluster::join_string::TokenKind;
use novacron_model::request::Draft;
use novacron_model::{Error, JoinString, Object, Result, Site};
use novacron_pki::site::SiteKey;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::auth::Caller;
use crate::entropy;
use crate::identity::tokens::add_secret;
use crate::problem::ApiResult;
use crate::resource::idempotency::Claim;
use crate::resource::typed::create_from;
use crate::resource::{Written, body};
use crate::state::Api;

/// How long the nodes have to open their port for a cluster's first site.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub async fn create(
    api: &Api,
    caller: &Caller,
    project: Option<&str>,
    draft: Value,
    idempotency: Option<Claim>,
) -> ApiResult<Written> {
    let draft: Draft<Site> = body::strict(&draft)?;
    let site_key = SiteKey::generate()?;
    let secret = entropy::random_secret()?;
    let identity = SiteIdentity {
        fingerprint: site_key.fingerprint()?,
        certificate: site_key.certificate,
        key: site_key.key,
        secret_hash: entropy::sha256_hex(&secret),
    };

    let name = draft.meta.name.clone();
    let created = create_from::<Site>(api, caller, project, idempotency, name, |request| {
        Ok(site::create(request, draft.clone(), &identity)?)
    })
    .await?;
    let stored = find(api, created.rendered.meta.uid)?;
    if stored.spec.token.is_some() {
        return Ok(created);
    }

    // A replayed request returns the earlier site, whose secret is not the new one.
    let hint = format!("run `novacron site delete {}`, and create another", stored.name());
    if stored.status.pairing.is_none_or(|pairing| pairing.fingerprint != identity.fingerprint) {
        let message = "this idempotency key already created a site token; it was shown once";
        return Err(Error::conflict(message).hint(hint).into());
    }

    let address = wait_for_gateway(api, stored.meta.uid).await.map_err(|error| error.hint(hint))?;
    let token = JoinString::new(&address, &identity.fingerprint, &secret)?.encode(TokenKind::SITE);
    add_secret(created, &token.ok_or_else(|| Error::internal("the token cannot be encoded"))?)
}

fn find(api: &Api, uid: Uuid) -> Result<Object<Site>> {
    site::find(&api.store.snapshot(), uid)?.ok_or_else(|| Error::conflict("the site was deleted"))
}

async fn wait_for_gateway(api: &Api, uid: Uuid) -> Result<String> {
    let deadline = Instant::now() + GATEWAY_TIMEOUT;
    loop {
        let status = find(api, uid)?.status;
        if let Some(address) = status.gateways.into_iter().find_map(|gateway| gateway.address) {
            return Ok(address);
        }

        if Instant::now() >= deadline {
            let cause = status.reason.unwrap_or_else(|| "none has answered".to_owned());
            // Not `unavailable`, which clients retry: the site exists, and its secret is lost.
            return Err(Error::conflict(format!("no node listens for other sites: {cause}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}
