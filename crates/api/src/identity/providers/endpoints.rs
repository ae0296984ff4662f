//! The test of an identity provider.

use novacron_model::Provider;
use novacron_model::identity::provider::{ProviderTest, ProviderTestRequest};

use crate::authz::requirements::Access::System;
use crate::identity::providers;
use crate::operation::Operation;
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;

pub(crate) fn operations() -> Vec<Operation> {
    vec![
        Operation::post("/v1/providers/{name}/test", System("provider:update"))
            .doc("providers", "test_provider", "Tries each step of a sign-in, and explains it.")
            .describe("The responding node contacts the provider. Nothing is stored.")
            .audited("provider.test")
            .problems(&[404, 409, 422])
            .returns(200, "The steps, whether or not they passed.", test)
            .graphql_mutation("testProvider"),
    ]
}

async fn test(call: RequestContext, input: ProviderTestRequest) -> ApiResult<ProviderTest> {
    let provider = call.find::<Provider>()?;
    Ok(providers::test::run(&call.api, &provider, &input).await?)
}
