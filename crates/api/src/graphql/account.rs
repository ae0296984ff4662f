//! Account self-service: password and second factor. Sign-in is REST only because it sets cookies.

use async_graphql::dynamic::{Field, FieldFuture, FieldValue, TypeRef};

use super::inputs::{body, required_argument};
use super::mutation::Components;
use super::{api, caller, failed};
use crate::auth::account;
use crate::resource::body::strict;

pub(super) fn offer() -> Field {
    Field::new("secondFactorOffer", TypeRef::named_nn("SecondFactorOffer"), |ctx| {
        FieldFuture::new(async move {
            let offer = account::offer_second_factor(api(&ctx)?, caller(&ctx)?).map_err(failed)?;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(offer)?)))
        })
    })
}

pub(super) fn changes(components: &Components) -> [Field; 2] {
    [change_password(components.clone()), choose_second_factor(components.clone())]
}

fn change_password(components: Components) -> Field {
    Field::new("changePassword", TypeRef::named_nn(TypeRef::BOOLEAN), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            let input =
                strict(body(&ctx, &components, "input", "ChangePassword")?).map_err(failed)?;
            let done = account::change_password(api(&ctx)?, caller(&ctx)?, input).await;
            done.map_err(failed)?;
            Ok(Some(FieldValue::value(true)))
        })
    })
    .argument(required_argument("input", "ChangePasswordInput"))
}

fn choose_second_factor(components: Components) -> Field {
    Field::new("chooseSecondFactor", TypeRef::named_nn("RecoveryCodes"), move |ctx| {
        let components = components.clone();
        FieldFuture::new(async move {
            let input = body(&ctx, &components, "input", "SecondFactorChoice")?;
            let input = strict(input).map_err(failed)?;
            let codes = account::choose_second_factor(api(&ctx)?, caller(&ctx)?, input).await;
            Ok(Some(FieldValue::owned_any(serde_json::to_value(codes.map_err(failed)?)?)))
        })
    })
    .argument(required_argument("input", "SecondFactorChoiceInput"))
}
