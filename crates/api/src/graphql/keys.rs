//! The data key.

use async_graphql::dynamic::{Field, FieldFuture, TypeRef};

use super::{api, caller, json_value};
use crate::keys;

pub(super) fn status() -> Field {
    Field::new("dataKey", TypeRef::named_nn("KeyStatus"), |ctx| {
        FieldFuture::new(async move {
            caller(&ctx)?;
            json_value(keys::status(api(&ctx)?))
        })
    })
}

pub(super) fn rotate() -> Field {
    Field::new("rotateDataKey", TypeRef::named_nn("KeyStatus"), |ctx| {
        FieldFuture::new(async move { json_value(keys::rotate(api(&ctx)?, caller(&ctx)?).await) })
    })
}
