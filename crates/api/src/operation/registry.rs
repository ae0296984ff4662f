//! Finds operations by route and by GraphQL field.

use std::collections::HashMap;
use std::sync::LazyLock;

use axum::extract::MatchedPath;
use axum::http::{Extensions, Method};

use super::Operation;

static ALL: LazyLock<Vec<Operation>> = LazyLock::new(crate::endpoints::operations);

static BY_PATH: LazyLock<HashMap<&str, Vec<&Operation>>> = LazyLock::new(|| {
    let mut by_path: HashMap<_, Vec<_>> = HashMap::new();
    for operation in all() {
        by_path.entry(operation.path.as_str()).or_default().push(operation);
    }
    by_path
});

static BY_FIELD: LazyLock<HashMap<&str, &Operation>> = LazyLock::new(|| {
    let fields_of = |operation: &'static Operation| {
        operation.graphql.fields.iter().map(move |field| (field.as_str(), operation))
    };
    all().iter().flat_map(fields_of).collect()
});

pub fn all() -> &'static [Operation] {
    &ALL
}

/// `route` is a path with its placeholders. HEAD is served by the operation for GET.
pub fn by_route(method: &Method, route: &str) -> Option<&'static Operation> {
    let method = if method == Method::HEAD { &Method::GET } else { method };
    BY_PATH.get(route)?.iter().copied().find(|operation| operation.method == method)
}

/// The operation of a request that has been routed.
pub fn of_request(method: &Method, extensions: &Extensions) -> Option<&'static Operation> {
    by_route(method, extensions.get::<MatchedPath>()?.as_str())
}

/// The operation that authorizes a root field of a query, mutation or subscription.
pub fn by_field(field: &str) -> Option<&'static Operation> {
    BY_FIELD.get(field).copied()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_operation_is_complete() {
        for operation in all() {
            let route = format!("{} {}", operation.method, operation.path);
            assert!(operation.requirement.is_some(), "{route} names an unknown permission");
            let has_resolver = operation.resolver.is_some();
            assert!(has_resolver || operation.rest_handler.is_some(), "{route} has no handler");
            assert!(has_resolver || operation.graphql.root.is_none(), "{route} has no resolver");
            assert!(operation.doc.is_none() || !operation.responses.is_empty(), "{route}");
        }
    }

    #[test]
    fn no_id_or_field_is_used_twice() {
        let ids = all().iter().filter_map(|operation| Some(&operation.doc.as_ref()?.id));
        assert_eq!(ids.clone().count(), ids.collect::<BTreeSet<_>>().len());
        let fields = all().iter().flat_map(|operation| &operation.graphql.fields);
        assert_eq!(fields.count(), BY_FIELD.len());
    }
}
