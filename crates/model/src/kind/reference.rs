//! The fields of a spec that name another object, and what happens to them when it is deleted.

use serde_json::Value;

use super::KindId;

/// A field of a spec that names another object. A project-scoped target is in the same project.
#[derive(Debug, Clone, Copy)]
pub struct Reference {
    /// The field below `spec`, with dots between the segments. A list stands for each of its items.
    pub path: &'static str,
    pub target: KindId,
    pub on_delete: OnDelete,
}

/// What the deletion of a target does to a reference. Except with [`Self::Keep`], a later object
/// of the same name never takes the target's place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDelete {
    /// The deletion is refused.
    Restrict,
    /// The innermost list item that holds the name is removed, or else the field.
    Detach,
    /// As `Detach`, but the deletion is refused if it would empty the list, which means "all".
    DetachUnlessLast,
    /// The object with the reference is deleted too. It must need no cleanup.
    Cascade,
    /// The admission of the two kinds refuses the deletion or removes the reference, through index
    /// rows of their own.
    ByAdmission,
    /// The name stays. It records where the object came from, and code that follows it compares
    /// UIDs; or it names a node, which may join again, or something outside the cluster.
    Keep,
}

impl Reference {
    pub const fn new(path: &'static str, target: KindId, on_delete: OnDelete) -> Self {
        Self { path, target, on_delete }
    }

    /// Whether the generic rules in `control` bind the reference and apply `on_delete`.
    pub fn is_generic(&self) -> bool {
        !matches!(self.on_delete, OnDelete::ByAdmission | OnDelete::Keep)
    }

    /// The names that the field holds in a spec.
    pub fn names<'a>(&self, spec: &'a Value) -> Vec<&'a str> {
        fn items(value: &Value) -> &[Value] {
            value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
        }
        let mut values = vec![spec];
        for field in self.path.split('.') {
            values = values.iter().filter_map(|value| value.get(field)).flat_map(items).collect();
        }
        values.into_iter().filter_map(Value::as_str).collect()
    }

    /// Removes a name from a spec, as [`OnDelete::Detach`] describes.
    pub fn detach(&self, spec: &mut Value, name: &str) {
        remove_name(spec, &self.path.split('.').collect::<Vec<&str>>(), name);
    }
}

/// Returns whether `value` holds the name outside any list, so that the caller must remove it.
fn remove_name(value: &mut Value, path: &[&str], name: &str) -> bool {
    match (value, path) {
        (Value::Array(items), _) => {
            items.retain_mut(|item| !remove_name(item, path, name));
            false
        }
        (Value::Object(fields), [field, rest @ ..]) => {
            let holds = fields.get_mut(*field).is_some_and(|inner| remove_name(inner, rest, name));
            if holds {
                fields.remove(*field);
            }
            holds
        }
        (value, []) => value.as_str() == Some(name),
        _ => false,
    }
}
