//! Closes streams when their token is revoked or expires, or the server shuts down.

use std::sync::Arc;
use std::time::Duration;

use novacron_control::identity::token::is_valid;
use novacron_model::{Token, User, key};
use novacron_store::{Change, Revision, Selection, object};

use super::{Caller, Credential, TokenRef};
use crate::authz;
use crate::entropy;
use crate::state::Api;

/// Why the server closes a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    Closing,
    Expired,
    Revoked,
    /// The caller's permissions changed; the client may reconnect.
    Changed,
}

/// Returns when the caller's streams must end.
pub async fn ended(api: Arc<Api>, caller: Caller) -> Ended {
    let token = match &caller.credential {
        Credential::Peer => {
            api.closing.cancelled().await;
            return Ended::Closing;
        }
        Credential::Token(token) => token,
    };

    tokio::select! {
        () = api.closing.cancelled() => Ended::Closing,
        () = expired(token) => Ended::Expired,
        () = authz::permissions_changed(&api, &caller), if api.config.upstream.is_none() => Ended::Changed,
        // A worker has no tokens; the member that forwarded the request watches for revocation.
        () = revoked(&api, token), if api.config.upstream.is_none() => Ended::Revoked,
    }
}

async fn expired(token: &TokenRef) {
    let Some(expires) = token.expires else { return std::future::pending().await };
    loop {
        let left = expires.since(entropy::now());
        if left == 0 {
            return;
        }
        // The clock may jump, so check at least every minute.
        tokio::time::sleep(Duration::from_millis(left.min(60_000))).await;
    }
}

/// Returns when the token is deleted or its user is no longer allowed to sign in.
async fn revoked(api: &Api, token: &TokenRef) {
    let object_key = key::object::<Token>(None, &token.name);
    loop {
        let state = api.store.snapshot();
        let stored = object::by_key::<Token>(&state, &object_key).ok().flatten();
        let stored = stored.filter(|stored| stored.meta.uid == token.uid);
        let Some(stored) = stored.filter(|stored| is_valid(&state, entropy::now(), stored)) else {
            return;
        };

        let user = stored.spec.user.map(|user| key::object::<User>(None, user.name.as_str()));
        let user_changed = async {
            match user {
                Some(user) => changed(api, &user, state.revision()).await,
                None => std::future::pending().await,
            }
        };
        let store_open = tokio::select! {
            store_open = changed(api, &object_key, state.revision()) => store_open,
            store_open = user_changed => store_open,
        };
        if !store_open {
            return;
        }
    }
}

/// Returns when an object may have changed; `false` if the store is closing.
async fn changed(api: &Api, object_key: &str, from: Revision) -> bool {
    let mut watch = api.store.watch(Selection::Prefix(object_key.to_owned()), from);
    let affects_object = |change: &Change| match change {
        Change::Updated { key: changed, .. } | Change::Removed { key: changed, .. } => {
            changed.as_str() == object_key
        }
        Change::Entry { .. } => false,
    };

    loop {
        match watch.next().await {
            None => return false,
            Some(Err(_)) => return true,
            Some(Ok(changes)) if changes.iter().any(affects_object) => return true,
            Some(Ok(_)) => {}
        }
    }
}
