//! Finds the objects that users have created, which a node would lose by joining another cluster.

use novacron_model::identity::token::TokenPurpose;
use novacron_model::{KindId, Meta, Token};
use novacron_store::{ReadExt, Snapshot, object};
use serde::Deserialize;

use crate::events::CONTROL;
use crate::monitoring::built_in;

/// Kinds that the server manages, even if a user's request created the object.
const DERIVED: [KindId; 6] =
    [KindId::Task, KindId::Alert, KindId::Node, KindId::Member, KindId::Port, KindId::Model];

#[derive(Deserialize)]
struct Head {
    meta: Meta,
}

/// The kind and name of each such object. An object that cannot be read counts as one.
pub fn list(state: &Snapshot) -> Vec<(KindId, String)> {
    let heads = state.scan("", "").filter(|record| record.key.section().is_none());
    let objects = heads.filter_map(|record| {
        let kind = KindId::of_key(record.key.as_str()).filter(|kind| !DERIVED.contains(kind))?;
        match serde_json::from_str::<Head>(record.value.get()) {
            Ok(Head { meta }) if [CONTROL, built_in::OWNER].contains(&meta.owner.as_str()) => None,
            Ok(_) if kind == KindId::Token && is_sign_in(state, record.key.as_str()) => None,
            Ok(Head { meta }) => Some((kind, meta.name)),
            Err(_) => Some((kind, record.key.as_str().to_owned())),
        }
    });
    objects.collect()
}

/// Sign-in links and sessions are stored as tokens.
fn is_sign_in(state: &Snapshot, token_key: &str) -> bool {
    let token = object::by_key::<Token>(state, token_key).skip_undecodable();
    token.is_some_and(|token| {
        matches!(token.spec.purpose, TokenPurpose::SignIn | TokenPurpose::Session)
    })
}
