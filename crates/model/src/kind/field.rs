//! The rules for single fields of a spec. Admission enforces them, and the OpenAPI document
//! publishes them.

use serde_json::Value;

use crate::error::{Error, Result};

/// What is special about one field. A field without a rule can be written at any time, and has a
/// constant default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldRule {
    /// The field's path in the spec, as in `rbd.pool`; empty for every field.
    pub path: &'static str,
    pub mutability: Mutability,
    pub source: ValueSource,
    /// What to do instead of an update. `{name}` stands for the object's name.
    pub hint: Option<&'static str>,
}

/// Whether an update may change a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutability {
    Allowed,
    /// Allowed, also for fields in it that are immutable in another kind.
    AllowedThroughout,
    Immutable,
    /// Immutable, unless the spec's `field` has one of the values.
    ImmutableUnless {
        field: &'static str,
        values: &'static [&'static str],
    },
    /// It can only be removed.
    Removable,
    /// Only these verbs change it.
    ByVerbs(&'static [&'static str]),
}

/// Where a field's value comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueSource {
    Client,
    /// The server chooses one if the client gives none.
    ClientOrServer,
    Server,
}

impl FieldRule {
    pub const fn new(path: &'static str, mutability: Mutability) -> Self {
        Self { path, mutability, source: ValueSource::Client, hint: None }
    }

    pub const fn immutable(path: &'static str) -> Self {
        Self::new(path, Mutability::Immutable)
    }

    pub const fn mutable(path: &'static str) -> Self {
        Self::new(path, Mutability::Allowed)
    }

    pub const fn server_default(self) -> Self {
        Self { source: ValueSource::ClientOrServer, ..self }
    }

    pub const fn read_only(self) -> Self {
        Self { source: ValueSource::Server, ..self }
    }

    pub const fn hint(self, hint: &'static str) -> Self {
        Self { hint: Some(hint), ..self }
    }

    /// Refuses an update of the object `name` from the spec `old` to `new`, if it breaks the rule.
    pub fn check(&self, name: &str, old: &Value, new: &Value) -> Result<()> {
        let segments = || self.path.split('.').filter(|segment| !segment.is_empty());
        let [before, after] =
            [old, new].map(|spec| segments().fold(spec, |value, key| &value[key]));

        let is_allowed = match self.mutability {
            Mutability::Allowed | Mutability::AllowedThroughout => true,
            Mutability::Immutable | Mutability::ByVerbs(_) => false,
            Mutability::ImmutableUnless { field, values } => {
                values.iter().any(|value| old[field] == *value)
            }
            Mutability::Removable => after.is_null(),
        };
        if is_allowed || before == after {
            return Ok(());
        }

        let field = std::iter::once("spec").chain(segments()).collect::<Vec<_>>().join(".");
        let message = format!("{field} cannot be changed");
        let hint = self.hint.map(|hint| hint.replace("{name}", name));
        Err(Error { hint, ..Error::invalid(field, message) })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refusal_names_the_field_and_the_object() {
        let rule = FieldRule::immutable("rbd.pool").hint("delete {name}");
        let spec = |pool, user| json!({"rbd": {"pool": pool, "user": user}});
        assert!(rule.check("ceph", &spec("a", "x"), &spec("a", "y")).is_ok());
        let error = rule.check("ceph", &spec("a", "x"), &json!({})).unwrap_err();
        assert_eq!(error.field.as_deref(), Some("spec.rbd.pool"));
        assert_eq!(error.hint.as_deref(), Some("delete ceph"));
    }

    #[test]
    fn an_exception_depends_on_the_stored_spec() {
        let unless = Mutability::ImmutableUnless { field: "driver", values: &["docker"] };
        let check = |old, new| FieldRule::new("image", unless).check("web", &old, &new).is_ok();
        assert!(check(json!({"driver": "docker"}), json!({"driver": "docker", "image": "b"})));
        assert!(!check(json!({}), json!({"driver": "docker", "image": "b"})));
    }
}
