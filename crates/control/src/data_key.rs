//! Which data key seals, and the change to another one.
//!
//! ```text
//!  every holder has the new key on its disk ─▶ switch ─▶ reseal, some records at a time
//! ```
//!
//! No key enters the store, not even sealed: who has stolen the old one learns nothing of the next. Holders keep former
//! keys, so wherever this is cut short every secret still opens.

use novacron_model::keyring::KeyStatus;
use novacron_model::token::TokenPurpose;
use novacron_model::{DataKey, Error, Keyring, Level, Member, Object, Result, Secret, Time, Token};
use novacron_store::{Key, Precondition, Put, Record, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admission::{Admitted, Request, unchanged_record};
use crate::journal::{self, Note};
use crate::member::roll;

/// Absent until the first rotation.
const CURRENT: &str = "data-key/current";
/// In the text of every record with a secret.
const SEALED: &str = "\"sealed\":";
/// A transaction reseals records until they have this many bytes.
const BATCH_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
struct Current {
    id: String,
    since: Time,
}

/// The key that seals secrets and proves sessions in this state.
pub fn current(at: &Snapshot, keys: &Keyring) -> Result<DataKey> {
    let id = at.read::<Current>(CURRENT)?.map(|current| current.id);
    keys.find(id.as_deref()).ok_or_else(|| {
        Error::unavailable("this node lacks the cluster's newest data key").hint(
            "copy `data.key` from the data directory of another voter, and start this node again",
        )
    })
}

/// Lets a transaction that writes secrets hold only under this state's key: else it could come after the reseal.
pub fn keep_current(at: &Snapshot, txn: &mut Txn) {
    if txn.puts.iter().any(|put| put.value.get().contains(SEALED)) {
        unchanged_record(txn, at, CURRENT);
    }
}

/// The members that have data keys.
pub fn holders(at: &Snapshot) -> Vec<Object<Member>> {
    object::list::<Member>(at, None).into_iter().filter(|member| member.spec.replica).collect()
}

/// Makes a key the current one, which the members in `told` have. All sessions end, as the former key proved them.
pub fn switch(request: &Request<'_>, key: &DataKey, told: &[Object<Member>]) -> Result<Admitted> {
    let lacks = |holder: &Object<Member>| told.iter().all(|it| it.meta.uid != holder.meta.uid);
    if let Some(late) = holders(request.at).into_iter().find(lacks) {
        let message =
            format!("node \"{}\" has joined meanwhile; the key is as it was", late.name());
        return Err(Error::conflict(message).hint("try again"));
    }
    let mut txn = Txn::new();
    roll::unchanged(&mut txn, request.at);
    txn.puts.push(Put::json(Key::new(CURRENT), &Current { id: key.id(), since: request.now })?);
    let tokens = object::list::<Token>(request.at, None);
    for session in tokens.iter().filter(|token| token.spec.purpose == TokenPurpose::Session) {
        object::remove(&mut txn, request.at, None, session);
    }
    let text = format!("the data key is {} now; everybody signs in again", key.id());
    let (actor, level, kind) = (request.actor, Level::Info, "cluster.key_rotated");
    journal::note(&mut txn, request.now, Note { actor, level, kind, object: None, text })?;
    Ok(Admitted::done(txn))
}

/// Seals some of what former keys have sealed anew, from record `from` on; gives where to go on. No generation
/// rises: nothing is different for a guest.
pub fn reseal(
    request: &Request<'_>,
    keys: &Keyring,
    from: &Key,
) -> Result<(Admitted, Option<Key>)> {
    let key = current(request.at, keys)?;
    let (mut txn, mut bytes) = (Txn::new(), 0);
    for (record, mut document) in with_secrets(request.at, from.as_str()) {
        if bytes >= BATCH_BYTES {
            return Ok((Admitted::done(txn), Some(record.key.clone())));
        }
        let mut changed = false;
        for (place, secret) in secrets(&mut document) {
            if let (Err(_), Ok(plain)) = (key.open(&secret), keys.open(&secret)) {
                *place = serde_json::json!((request.seal)(&Secret::Plain(plain))?);
                changed = true;
            }
        }
        if changed {
            bytes += record.value.get().len();
            txn.preconditions.push(Precondition::At(record.key.clone(), record.revision));
            let index = record.index.to_vec();
            txn.puts.push(Put { index, ..Put::json(record.key.clone(), &document)? });
        }
    }
    Ok((Admitted::done(txn), None))
}

pub fn status(at: &Snapshot, keys: &Keyring) -> Result<KeyStatus> {
    let key = current(at, keys)?;
    let since = at.read::<Current>(CURRENT)?.map(|current| current.since);
    let mut status = KeyStatus { id: key.id(), since, secrets: 0, stale: 0 };
    for (_, mut document) in with_secrets(at, "") {
        // What no key opens only looks like a secret, as a label called `sealed` does.
        for (_, secret) in secrets(&mut document).iter().filter(|(_, it)| keys.open(it).is_ok()) {
            status.secrets += 1;
            status.stale += u64::from(key.open(secret).is_err());
        }
    }
    Ok(status)
}

/// Records of whatever kind that may hold a secret.
fn with_secrets<'a>(at: &'a Snapshot, from: &'a str) -> impl Iterator<Item = (&'a Record, Value)> {
    let likely = at.scan("", from).filter(|record| record.value.get().contains(SEALED));
    likely.filter_map(|record| Some((record, serde_json::from_str(record.value.get()).ok()?)))
}

/// The sealed secrets of a document, each with its place.
fn secrets(document: &mut Value) -> Vec<(&mut Value, Secret)> {
    let alone = document.as_object().is_some_and(|fields| fields.len() == 1);
    if let Some(sealed) = document["sealed"].as_str().filter(|_| alone).map(str::to_owned) {
        return vec![(document, Secret::Sealed { sealed })];
    }
    match document {
        Value::Array(items) => items.iter_mut().flat_map(secrets).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(secrets).collect(),
        _ => Vec::new(),
    }
}
