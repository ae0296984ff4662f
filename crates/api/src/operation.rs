//! The definition of one API operation. Its REST route, OpenAPI entry, GraphQL field, permission
//! check, audit entry and forwarding are all derived from it.
//!
//! ```ignore
//! Operation::get("/v1/projects/{project}/volumes/{name}/heat", InProject("volume:read"))
//!     .doc("volumes", "get_volume_heat", "Shows a volume's past and predicted I/O.")
//!     .param(Param::text("step", "The length of a step."))
//!     .problems(&[404, 406, 422])
//!     .returns(200, "The operations in each step.", heat)
//!     .graphql_query("volumeHeat")
//! ```
//!
//! The definitions are next to their handlers, and [`crate::endpoints`] lists their modules.

pub mod handler;
pub mod param;
pub mod params;
pub mod registry;
pub mod schema;

use std::sync::Arc;

use axum::handler::Handler;
use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter, on};
use serde::Serialize;
use utoipa::ToSchema;

use crate::authz::requirements::{Access, Requirement};
use crate::forward::Owner;
use crate::state::Api;
use handler::{JsonHandler, Resolver};
pub use param::Param;
pub use schema::Schema;

pub const JSON: &str = "application/json";
pub const BYTES: &str = "application/octet-stream";
pub const EVENT_STREAM: &str = "text/event-stream";
pub const TEXT: &str = "text/plain";

/// Media types, each with its schema.
pub type Content = Vec<(&'static str, Schema)>;

#[derive(Clone)]
pub struct Operation {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) is_public: bool,
    /// `None` if the permission does not exist, which admits only unrestricted callers.
    pub(crate) requirement: Option<Requirement>,
    pub(crate) audit_action: Option<&'static str>,
    pub(crate) owner: Option<Owner>,
    /// `None` for an operation that the OpenAPI document leaves out.
    pub(crate) doc: Option<Documentation>,
    pub(crate) params: Vec<Param>,
    pub(crate) ignores_params: bool,
    /// The GraphQL argument and the pattern of `{name}`, if it is not an object's name.
    pub(crate) identifier: Option<(&'static str, &'static str)>,
    pub(crate) body: Option<RequestBody>,
    pub(crate) responses: Vec<Success>,
    pub(crate) problems: Vec<u16>,
    pub(crate) is_cacheable: bool,
    pub(crate) resolver: Option<Resolver>,
    /// Serves REST in place of the resolver.
    pub(crate) rest_handler: Option<MethodRouter<Arc<Api>>>,
    pub(crate) graphql: Graphql,
}

#[derive(Clone)]
pub(crate) struct Documentation {
    pub tag: &'static str,
    pub id: String,
    pub summary: String,
    pub description: Option<&'static str>,
    pub is_deprecated: bool,
}

#[derive(Clone)]
pub(crate) struct RequestBody {
    pub is_required: bool,
    pub content: Content,
}

#[derive(Clone)]
pub(crate) struct Success {
    pub status: u16,
    pub description: &'static str,
    pub content: Content,
    /// Names and descriptions.
    pub headers: Vec<(&'static str, &'static str)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Root {
    Query,
    Mutation,
}

/// How GraphQL reaches an operation.
#[derive(Clone, Default)]
pub(crate) struct Graphql {
    /// The root fields that have this operation's requirement.
    pub fields: Vec<String>,
    /// Where the first of them is generated from the resolver.
    pub root: Option<Root>,
    pub deprecation: Option<String>,
    /// An omitted project means all projects, and not the default one.
    pub spans_projects: bool,
    /// The type that has a field with this operation's URL.
    pub url_on: Option<String>,
}

impl Operation {
    pub fn new(method: Method, path: impl Into<String>, access: Access) -> Self {
        Self {
            method,
            path: path.into(),
            is_public: access == Access::Public,
            requirement: access.requirement(),
            audit_action: None,
            owner: None,
            doc: None,
            params: Vec::new(),
            ignores_params: false,
            identifier: None,
            body: None,
            responses: Vec::new(),
            problems: Vec::new(),
            is_cacheable: true,
            resolver: None,
            rest_handler: None,
            graphql: Graphql::default(),
        }
    }

    pub fn get(path: impl Into<String>, access: Access) -> Self {
        Self::new(Method::GET, path, access)
    }

    pub fn post(path: impl Into<String>, access: Access) -> Self {
        Self::new(Method::POST, path, access)
    }

    pub fn put(path: impl Into<String>, access: Access) -> Self {
        Self::new(Method::PUT, path, access)
    }

    /// Lists the operation in the OpenAPI document.
    pub fn doc(mut self, tag: &'static str, id: impl Into<String>, summary: &str) -> Self {
        let id = id.into();
        let summary = summary.to_owned();
        self.doc =
            Some(Documentation { tag, id, summary, description: None, is_deprecated: false });
        self
    }

    pub fn describe(mut self, text: &'static str) -> Self {
        if let Some(doc) = &mut self.doc {
            doc.description = Some(text);
        }
        self
    }

    /// Writes an audit entry for each authorized call. Changes to the store are audited anyway.
    pub fn audited(self, action: &'static str) -> Self {
        Self { audit_action: Some(action), ..self }
    }

    /// Forwards REST requests to the node that has the object in the path.
    pub fn forwarded_to(self, owner: Owner) -> Self {
        Self { owner: Some(owner), ..self }
    }

    pub fn param(self, param: Param) -> Self {
        self.params([param])
    }

    pub fn params(mut self, params: impl IntoIterator<Item = Param>) -> Self {
        self.params.extend(params);
        self
    }

    /// Leaves the query string to the handler. Otherwise an undeclared parameter is rejected.
    pub fn ignores_params(self) -> Self {
        Self { ignores_params: true, ..self }
    }

    /// Declares that `{name}` is an identifier with this GraphQL argument and pattern.
    pub fn identified_by(self, argument: &'static str, pattern: &'static str) -> Self {
        Self { identifier: Some((argument, pattern)), ..self }
    }

    /// The statuses of errors, besides those of every operation. With 406, a resolver's result is
    /// refused to clients that do not accept JSON.
    pub fn problems(mut self, statuses: &[u16]) -> Self {
        self.problems.extend(statuses);
        self
    }

    /// Forbids caches to store a resolver's result.
    pub fn uncacheable(self) -> Self {
        Self { is_cacheable: false, ..self }
    }

    /// Sets the resolver, which REST and GraphQL share. Its signature gives the types of the
    /// request body and of the response.
    pub fn returns<M, H>(self, status: u16, description: &'static str, handler: H) -> Self
    where
        H: JsonHandler<M>,
        H::Output: ToSchema + Serialize,
    {
        self.returns_as(status, description, Schema::of::<H::Output>(), handler)
    }

    /// Like [`Self::returns`], for a result that has no Rust type of its own.
    pub fn returns_as<M>(
        self,
        status: u16,
        description: &'static str,
        schema: Schema,
        handler: impl JsonHandler<M>,
    ) -> Self {
        let resolver = Resolver::new(handler, status, Some(schema.clone()));
        self.resolved_by(resolver).json_response(status, description, schema)
    }

    /// Like [`Self::returns`], with the status 204 in REST and the result `true` in GraphQL.
    pub fn returns_nothing<M>(
        self,
        description: &'static str,
        handler: impl JsonHandler<M, Output = ()>,
    ) -> Self {
        self.resolved_by(Resolver::new(handler, 204, None)).response(204, description)
    }

    fn resolved_by(mut self, resolver: Resolver) -> Self {
        if let Some(input) = resolver.input.clone() {
            self = self.body(true, vec![(JSON, input)]);
        }
        Self { resolver: Some(resolver), ..self }
    }

    /// Serves REST with a handler that needs HTTP itself: streams, WebSockets, cookies or headers.
    pub fn served_by<T: 'static>(mut self, handler: impl Handler<T, Arc<Api>>) -> Self {
        self.rest_handler = Some(on(self.method_filter(), handler));
        self
    }

    pub(crate) fn method_filter(&self) -> MethodFilter {
        let filter = MethodFilter::try_from(self.method.clone());
        filter.unwrap_or_else(|_| unreachable!("operations use the standard methods"))
    }

    /// Documents the body that the handler of [`Self::served_by`] reads.
    pub fn body(self, is_required: bool, content: Content) -> Self {
        Self { body: Some(RequestBody { is_required, content }), ..self }.problems(&[413, 415])
    }

    pub fn json_body<T: ToSchema>(self, is_required: bool) -> Self {
        self.body(is_required, vec![(JSON, Schema::of::<T>())])
    }

    /// Documents a response of the handler of [`Self::served_by`].
    pub fn response(mut self, status: u16, description: &'static str) -> Self {
        let success = Success { status, description, content: Vec::new(), headers: Vec::new() };
        self.responses.push(success);
        self
    }

    pub fn json_response(self, status: u16, description: &'static str, schema: Schema) -> Self {
        self.response(status, description).with_content(JSON, schema)
    }

    /// Adds a media type to the last response.
    pub fn with_content(mut self, media: &'static str, schema: Schema) -> Self {
        if let Some(response) = self.responses.last_mut() {
            response.content.push((media, schema));
        }
        self
    }

    /// Adds a header to the last response.
    pub fn with_header(mut self, (name, description): (&'static str, &'static str)) -> Self {
        if let Some(response) = self.responses.last_mut() {
            response.headers.push((name, description));
        }
        self
    }

    /// Generates a field of `Query` from the path, the parameters and the resolver.
    pub fn graphql_query(self, name: impl Into<String>) -> Self {
        self.graphql_field(Root::Query, name.into())
    }

    /// Likewise for `Mutation`.
    pub fn graphql_mutation(self, name: impl Into<String>) -> Self {
        self.graphql_field(Root::Mutation, name.into())
    }

    fn graphql_field(mut self, root: Root, name: String) -> Self {
        self.graphql.root = Some(root);
        self.graphql.fields.insert(0, name);
        self
    }

    /// Gives this operation's requirement to a field that `graphql` builds itself.
    pub fn authorizes_field(mut self, name: impl Into<String>) -> Self {
        self.graphql.fields.push(name.into());
        self
    }

    /// Adds a field with this operation's URL to a GraphQL type, because GraphQL carries no byte
    /// streams. The path `…/logs` gives `logsUrl`.
    pub fn graphql_url_on(mut self, object: &Schema) -> Self {
        self.graphql.url_on = object.name().map(str::to_owned);
        self
    }

    /// This operation on the whole system, and the same below `/v1/projects/{project}` for callers
    /// who have its permission only there. They share one GraphQL field.
    pub fn with_project_route(mut self, id: impl Into<String>) -> [Self; 2] {
        let mut of_project = self.clone();
        of_project.path = self.path.replacen("/v1", "/v1/projects/{project}", 1);
        of_project.requirement = self.requirement.map(Requirement::in_project);
        of_project.graphql.spans_projects = true;
        if let Some(doc) = &mut of_project.doc {
            doc.id = id.into();
        }

        self.graphql = Graphql::default();
        [self, of_project]
    }

    /// This operation, and the same under a deprecated path, tag, id and GraphQL field.
    pub fn with_alias(self, path: &str, tag: &'static str, id: &str, field: &str) -> [Self; 2] {
        let mut alias = Self { path: path.to_owned(), ..self.clone() };
        if let Some(doc) = &mut alias.doc {
            doc.tag = tag;
            id.clone_into(&mut doc.id);
            doc.summary = format!("Deprecated: use `{}`.", self.path);
            doc.is_deprecated = true;
        }

        let successor = self.graphql.fields.first();
        alias.graphql.deprecation = successor.map(|name| format!("Use `{name}`."));
        alias.graphql.fields = vec![field.to_owned()];
        [self, alias]
    }
}
