//! The current data key, which encrypts (seals) secrets, and its rotation.
//!
//! ```text
//!  every replica has the new key on disk ─▶ switch ─▶ reseal, in batches
//! ```
//!
//! No key is written to the store, not even encrypted, so a stolen old key reveals nothing about
//! the next one. Replicas keep old keys, so every secret stays readable if a rotation is
//! interrupted.

use novacron_model::cluster::keyring::{CURRENT, KeyStatus};
use novacron_model::identity::token::TokenPurpose;
use novacron_model::{DataKey, Error, Keyring, Level, Member, Object, Result, Secret, Time, Token};
use novacron_store::{Key, Precondition, Put, Record, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::cluster::member::numbers;
use crate::events::{self, EventDraft};

/// Occurs in the JSON of every record that contains a secret.
const SEALED: &str = "\"sealed\":";
/// A transaction re-encrypts records until their total size reaches this limit.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Current {
    id: String,
    since: Time,
}

/// The key that encrypts secrets and authenticates sessions in this state.
pub fn current(state: &Snapshot, keys: &Keyring) -> Result<DataKey> {
    let id = state.read::<Current>(CURRENT)?.map(|current| current.id);
    keys.find(id.as_deref()).ok_or_else(|| {
        Error::unavailable("this node does not have the cluster's current data key").hint(
            "copy `data.key` from the data directory of another voter, then restart this node",
        )
    })
}

/// If the transaction writes secrets, requires that the current key is unchanged. Otherwise a
/// secret under the old key could be committed after the re-encryption.
pub fn require_current_key(state: &Snapshot, txn: &mut Txn) {
    if txn.puts.iter().any(|put| put.value.get().contains(SEALED)) {
        require_unchanged_record(txn, state, CURRENT);
    }
}

/// The members that have data keys.
pub fn key_holders(state: &Snapshot) -> Vec<Object<Member>> {
    object::list::<Member>(state, None).into_iter().filter(|member| member.spec.replica).collect()
}

/// Makes `key` the data key that encrypts new secrets; `recipients` are the members that have
/// received it. Ends all sessions, because the old key authenticated them. Existing secrets keep
/// their old keys until [`reseal`] reaches them.
///
/// The caller must first have every recipient store the key, because the transaction holds only its
/// ID. Fails if a member that needs the key is not among the recipients.
pub fn switch(
    request: &Request<'_>,
    key: &DataKey,
    recipients: &[Object<Member>],
) -> Result<Admitted> {
    // A replica without the new key could not read any secret that is written from now on. The
    // precondition on the membership covers those that join before the commit.
    let lacks_key = |member: &Object<Member>| {
        recipients.iter().all(|recipient| recipient.meta.uid != member.meta.uid)
    };
    let members = object::try_list::<Member>(request.state, None)?;
    let mut holders = members.into_iter().filter(|member| member.spec.replica);
    if let Some(missed) = holders.find(lacks_key) {
        let message = format!(
            "node \"{}\" joined during the rotation; the key was not changed",
            missed.name()
        );
        return Err(Error::conflict(message).hint("try again"));
    }

    let mut txn = Txn::new();
    numbers::require_unchanged_membership(&mut txn, request.state);
    txn.puts.push(Put::json(Key::new(CURRENT), &Current { id: key.id(), since: request.now })?);

    let tokens = object::list::<Token>(request.state, None);
    for session in tokens.iter().filter(|token| token.spec.purpose == TokenPurpose::Session) {
        object::remove(&mut txn, request.state, None, session);
    }

    let event = EventDraft {
        actor: request.actor,
        level: Level::Info,
        kind: "cluster.key_rotated",
        object: None,
        text: format!("the data key was rotated to {}; all users must sign in again", key.id()),
    };
    events::note(&mut txn, request.now, event)?;
    Ok(Admitted::done(txn))
}

/// Re-encrypts one batch of secrets that use old data keys, beginning at record `from`. Also
/// returns the record at which the next batch begins, or `None` after the last batch. The objects'
/// generations do not change, because guests are not affected.
pub fn reseal(
    request: &Request<'_>,
    keys: &Keyring,
    from: &Key,
) -> Result<(Admitted, Option<Key>)> {
    let current_key = current(request.state, keys)?;
    let mut txn = Txn::new();
    let mut bytes = 0;
    for (record, mut document) in records_with_secrets(request.state, from.as_str()) {
        if bytes >= BATCH_BYTES {
            return Ok((Admitted::done(txn), Some(record.key.clone())));
        }

        // A secret that only an old key decrypts (`open`) is encrypted with the current one
        // (`seal`). A value that no key decrypts is left as it is.
        let mut changed = false;
        for (value, secret) in secrets(&mut document) {
            if current_key.open(&secret).is_err()
                && let Ok(plain) = keys.open(&secret)
            {
                *value = serde_json::json!((request.seal)(&Secret::Plain(plain))?);
                changed = true;
            }
        }

        // The whole record is replaced, so it must be unchanged and must keep its index rows.
        if changed {
            bytes += record.value.get().len();
            txn.preconditions.push(Precondition::At(record.key.clone(), record.revision));
            let index = record.index.to_vec();
            txn.puts.push(Put { index, ..Put::json(record.key.clone(), &document)? });
        }
    }
    Ok((Admitted::done(txn), None))
}

pub fn status(state: &Snapshot, keys: &Keyring) -> Result<KeyStatus> {
    let key = current(state, keys)?;
    let since = state.read::<Current>(CURRENT)?.map(|current| current.since);

    let mut status = KeyStatus { id: key.id(), since, secrets: 0, stale: 0 };
    for (_, mut document) in records_with_secrets(state, "") {
        for (_, secret) in secrets(&mut document) {
            // A value that no key decrypts is not a secret (a label named `sealed`, for example).
            if keys.open(&secret).is_ok() {
                status.secrets += 1;
                status.stale += u64::from(key.open(&secret).is_err());
            }
        }
    }
    Ok(status)
}

/// Records of any kind that may contain a secret.
fn records_with_secrets<'a>(
    state: &'a Snapshot,
    from: &'a str,
) -> impl Iterator<Item = (&'a Record, Value)> {
    let candidates = state.scan("", from).filter(|record| record.value.get().contains(SEALED));
    candidates.filter_map(|record| Some((record, serde_json::from_str(record.value.get()).ok()?)))
}

/// The encrypted secrets in a document, each with a reference to its JSON value.
fn secrets(document: &mut Value) -> Vec<(&mut Value, Secret)> {
    let has_one_field = document.as_object().is_some_and(|fields| fields.len() == 1);
    if has_one_field && let Some(sealed) = document["sealed"].as_str().map(str::to_owned) {
        return vec![(document, Secret::Sealed { sealed })];
    }

    match document {
        Value::Array(items) => items.iter_mut().flat_map(secrets).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(secrets).collect(),
        _ => Vec::new(),
    }
}
