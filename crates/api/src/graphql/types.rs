//! Converts each object and enum of the OpenAPI components to a GraphQL type, and also to an input
//! type if clients send it.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_graphql::Value as Graph;
use async_graphql::dynamic::{
    Enum, Field, FieldFuture, FieldValue, InputObject, InputValue, Object, Scalar, SchemaBuilder,
    TypeRef,
};
use serde_json::{Map, Value};

use crate::openapi::{marks, schemas};
use crate::route_table;

pub(super) const LONG: &str = "Long";
pub(super) const JSON: &str = "JSON";

/// Fields that were released as `Long`, although their maximum fits an `Int`.
const RELEASED_AS_LONG: [(&str, &str); 2] =
    [("BalancerHealthCheck", "port"), ("BalancerRedirect", "status")];

/// Fields that were released as non-null. Requests may omit them, but every response has them.
const RELEASED_AS_NON_NULL: [(&str, &str); 2] =
    [("ProviderSpec", "client"), ("ProviderSpec", "issuer")];

pub(super) type Components = Arc<Map<String, Value>>;

/// The OpenAPI components from which GraphQL types are generated.
pub(super) struct Types {
    pub components: Components,
    /// Components that clients send.
    input_types: BTreeSet<String>,
}

/// The GraphQL type of a schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Shape {
    Scalar(&'static str),
    Enum(String),
    Object(String),
    List(Box<Self>),
    /// Items may be null.
    Sparse(Box<Self>),
}

impl Types {
    pub fn new() -> Self {
        let rows = route_table::rows();
        let mut components = schemas::components(&rows);
        for (name, field) in RELEASED_AS_LONG {
            components[name]["properties"][field]["maximum"] = Value::Null;
        }
        let input_types = schemas::reachable_from_requests(&components);
        Self { components: Arc::new(components), input_types }
    }

    /// Adds all types to a schema.
    pub fn register(&self, builder: SchemaBuilder) -> SchemaBuilder {
        let mut builder = builder.register(Scalar::new(LONG)).register(Scalar::new(JSON));
        for (name, schema) in self.components.iter() {
            match self.named(name) {
                Shape::Enum(_) => builder = builder.register(enumeration(name, schema)),
                Shape::Object(_) => {
                    builder = builder.register(self.output(name, schema));
                    if self.input_types.contains(name) {
                        builder = builder.register(self.input(name, schema));
                    }
                }
                Shape::Scalar(_) | Shape::List(_) | Shape::Sparse(_) => {}
            }
        }
        builder
    }

    /// The shape of a named component.
    pub fn named(&self, name: &str) -> Shape {
        Shape::named(&self.components, name)
    }

    pub fn shape(&self, schema: &Value) -> Shape {
        Shape::of(&self.components, schema)
    }

    fn output(&self, name: &str, schema: &Value) -> Object {
        let mut object = Object::new(name);
        for (field, property, required) in properties(schema) {
            let required = required || RELEASED_AS_NON_NULL.contains(&(name, field));
            object = object.field(self.output_field(field, property, required));
        }
        super::operations::add_urls(name, object)
    }

    fn output_field(&self, name: &str, property: &Value, required: bool) -> Field {
        let shape = self.shape(property);
        let key = name.to_owned();

        Field::new(camel(name), shape.output(required), move |ctx| {
            let key = key.clone();
            let shape = shape.clone();
            FieldFuture::new(async move {
                let parent = ctx.parent_value.try_downcast_ref::<Value>()?;
                Ok(parent.get(&key).and_then(|value| shape.borrowed(value)))
            })
        })
    }

    fn input(&self, name: &str, schema: &Value) -> InputObject {
        let mut object = InputObject::new(input_name(name));
        for (field, property, required) in properties(schema) {
            for name in input_names(field, property) {
                let kind = self.shape(property).input(required);
                object = object.field(InputValue::new(camel(name), kind));
            }
        }
        object
    }
}

impl Shape {
    fn named(components: &Map<String, Value>, name: &str) -> Self {
        let Some(schema) = components.get(name) else { return Self::Scalar(JSON) };
        if schema.get("enum").is_some() {
            return Self::Enum(name.to_owned());
        }

        let fields = schema.get("properties").and_then(Value::as_object);
        if fields.is_some_and(|fields| !fields.is_empty()) {
            return Self::Object(name.to_owned());
        }

        if schema.get("type").is_some_and(|kind| kind != "object") {
            return Self::of(components, schema);
        }
        Self::Scalar(JSON)
    }

    /// Maps a JSON schema to its GraphQL type. A schema without an equivalent becomes `JSON`.
    pub fn of(components: &Map<String, Value>, schema: &Value) -> Self {
        if let Some(name) = schemas::nested(schema) {
            return Self::named(components, &name);
        }
        if let Some(inner) = non_null_alternative(schema) {
            return Self::of(components, inner);
        }

        let kind = match &schema["type"] {
            Value::Array(kinds) => kinds.iter().find(|kind| *kind != "null"),
            kind => Some(kind),
        };
        match kind.and_then(Value::as_str).unwrap_or_default() {
            "string" => Self::Scalar(TypeRef::STRING),
            "boolean" => Self::Scalar(TypeRef::BOOLEAN),
            "number" => Self::Scalar(TypeRef::FLOAT),
            "integer" => {
                let fits_int =
                    schema["maximum"].as_i64().is_some_and(|max| max <= i64::from(i32::MAX));
                Self::Scalar(if fits_int { TypeRef::INT } else { LONG })
            }
            "array" => {
                let item = Box::new(Self::of(components, &schema["items"]));
                let kinds = schema["items"]["type"].as_array();
                let has_null_items =
                    kinds.is_some_and(|kinds| kinds.iter().any(|kind| kind == "null"));
                if has_null_items { Self::Sparse(item) } else { Self::List(item) }
            }
            _ => Self::Scalar(JSON),
        }
    }

    pub fn output(&self, required: bool) -> TypeRef {
        self.reference(required, &|name| name.to_owned())
    }

    pub fn input(&self, required: bool) -> TypeRef {
        self.reference(required, &input_name)
    }

    fn reference(&self, required: bool, object: &dyn Fn(&str) -> String) -> TypeRef {
        let inner = match self {
            Self::Scalar(name) => TypeRef::named(*name),
            Self::Enum(name) => TypeRef::named(name.clone()),
            Self::Object(name) => TypeRef::named(object(name)),
            Self::List(item) => TypeRef::List(Box::new(item.reference(true, object))),
            Self::Sparse(item) => TypeRef::List(Box::new(item.reference(false, object))),
        };
        if required { TypeRef::NonNull(Box::new(inner)) } else { inner }
    }

    /// Converts a value of this shape for a resolver; `None` for null.
    pub fn borrowed<'a>(&self, value: &'a Value) -> Option<FieldValue<'a>> {
        match (self, value) {
            (_, Value::Null) => None,
            (Self::Object(_), value) => Some(FieldValue::borrowed_any(value)),
            (Self::List(item) | Self::Sparse(item), Value::Array(items)) => {
                let elements =
                    items.iter().map(|element| item.borrowed(element).unwrap_or(FieldValue::NULL));
                Some(FieldValue::list(elements))
            }
            (_, value) => Some(FieldValue::value(graph(value))),
        }
    }
}

fn enumeration(name: &str, schema: &Value) -> Enum {
    let values = schema["enum"].as_array().into_iter().flatten().filter_map(Value::as_str);
    Enum::new(name).items(values.map(str::to_owned))
}

/// Name, schema, whether it is required.
fn properties(schema: &Value) -> impl Iterator<Item = (&str, &Value, bool)> {
    let required = |name: &str| {
        let names = schema["required"].as_array().into_iter().flatten();
        names.filter_map(Value::as_str).any(|item| item == name)
    };
    let fields = schema["properties"].as_object().into_iter().flatten();
    fields.map(move |(name, property)| (name.as_str(), property, required(name)))
}

/// A field's released name, and its standard name if that differs.
pub(super) fn input_names<'a>(
    field: &'a str,
    property: &'a Value,
) -> impl Iterator<Item = &'a str> {
    std::iter::once(field).chain(property[marks::STANDARD_NAME].as_str())
}

/// The only non-null alternative of a nullable schema.
fn non_null_alternative(schema: &Value) -> Option<&Value> {
    let parts = ["oneOf", "anyOf"].into_iter().find_map(|key| schema.get(key)?.as_array())?;
    let mut others = parts.iter().filter(|part| part["type"] != "null");
    let only = others.next()?;
    others.next().is_none().then_some(only)
}

/// The name of an object's input type.
pub(super) fn input_name(name: &str) -> String {
    format!("{name}Input")
}

pub(super) fn graph(value: &Value) -> Graph {
    Graph::from_json(value.clone()).unwrap_or(Graph::Null)
}

/// `next_page_token` → `nextPageToken`, `join-tokens` → `joinTokens`.
pub(crate) fn camel(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    let mut starts_word = false;
    for letter in name.chars() {
        match letter {
            '_' | '-' => starts_word = true,
            _ if starts_word => {
                out.extend(letter.to_uppercase());
                starts_word = false;
            }
            _ => out.push(letter),
        }
    }
    out
}

/// A field that resolves to the same-named key of the parent's JSON.
pub(super) fn plain(name: &'static str, shape: Shape, required: bool) -> Field {
    Field::new(name, shape.output(required), move |ctx| {
        let shape = shape.clone();
        FieldFuture::new(async move {
            let parent = ctx.parent_value.try_downcast_ref::<Value>()?;
            Ok(parent.get(name).and_then(|value| shape.borrowed(value)))
        })
    })
}
