//! JSON whose field names and types the compiler checks against the model.
//!
//! Use a model type itself wherever it says the same. It does not in these cases:
//!
//! * A request must have only the fields that the user gave. The server chooses the defaults, and
//!   an older server refuses a field that it does not know.
//! * A merge patch (RFC 7396) tells an absent field, which is kept, from `null`, which clears it.
//! * A name that the user typed is validated by the server, which words the error.
//! * A newer server's response may have fields that must be sent back, or values that do not
//!   decode.
//!
//! There, [`field!`] names a field of a model type, and a [`Partial`] holds some of its fields:
//!
//! ```text
//! let mut spec = Partial::<VmSpec>::new();
//! spec.set_some(field!(cpus), args.cpus);
//! spec.set(field!(cloud_init?.hostname), "web");
//! spec.clear(field!(unattend));
//!
//! let firmware = field!(Object<Vm>, spec.firmware).decode(&response)?;
//! ```

use std::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};

use crate::decode::decode;
use crate::failure::Result;
use encodes::Encodes;

mod encodes;
#[cfg(test)]
mod tests;

/// Names a [`Field`] by its Rust path, with `?` to enter an `Option`: `field!(VmSpec, on?.zone)`.
///
/// The type is left out in an argument of a [`Partial`]'s method. A field with `#[serde(rename)]`
/// needs its name in JSON too: `field!(pending as "for")`. `#[serde(flatten)]` is not supported.
macro_rules! field {
    ($name:ident as $key:literal) => {
        $crate::partial::Field::new($key, |parent| Some(parent.$name))
    };
    ($parent:ty, $($path:tt)+) => {
        $crate::partial::Field::new(stringify!($($path)+), |parent: $parent| {
            let value = parent.$($path)+;
            Some(value)
        })
    };
    ($($path:tt)+) => {
        $crate::partial::Field::new(stringify!($($path)+), |parent| {
            let value = parent.$($path)+;
            Some(value)
        })
    };
}
pub(crate) use field;

/// The place of a field of type `F` in the JSON of a `T`.
pub struct Field<T, F> {
    path: &'static str,
    types: PhantomData<fn(T) -> F>,
}

// A derive would require `T` and `F` to be `Copy`.
impl<T, F> Copy for Field<T, F> {}

impl<T, F> Clone for Field<T, F> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T, F> Field<T, F> {
    /// For [`field!`]. The accessor is never called: it proves that `T` has such a field.
    pub fn new(path: &'static str, _accessor: fn(T) -> Option<F>) -> Self {
        Self { path, types: PhantomData }
    }

    /// The field's own key, without those of its parents.
    pub fn name(self) -> &'static str {
        keys(self.path).last().unwrap_or_default()
    }

    /// The field's JSON; `null` if it is absent.
    pub fn get(self, parent: &Value) -> &Value {
        find(parent, self.path)
    }

    /// Decodes only this field. An absent field is read as `null`, not as the model's default.
    pub fn decode(self, parent: &Value) -> Result<F>
    where
        F: DeserializeOwned,
    {
        decode(self.get(parent))
    }

    /// Whether the field is present with this value.
    pub fn equals(self, parent: &Value, value: impl Encodes<F>) -> bool {
        *self.get(parent) == encode(value)
    }

    /// A copy of the field, with all that this version does not know; empty if it is absent.
    pub fn partial(self, parent: &Value) -> Partial<F> {
        match self.get(parent) {
            Value::Null => Partial::new(),
            json => Partial::from_json(json.clone()),
        }
    }

    /// Replaces the field, and creates the objects that lead to it.
    pub fn set(self, parent: &mut Value, value: impl Encodes<F>) {
        insert(parent, self.path, encode(value));
    }

    /// Makes the field absent.
    pub fn remove(self, parent: &mut Value) {
        let depth = keys(self.path).count() - 1;
        let owner = keys(self.path).take(depth).try_fold(parent, |json, key| json.get_mut(key));
        if let Some(Value::Object(fields)) = owner {
            fields.remove(self.name());
        }
    }
}

fn encode(value: impl Serialize) -> Value {
    json!(value)
}

fn keys(path: &str) -> impl Iterator<Item = &str> {
    // `stringify!` may put white space between tokens.
    path.split('.').map(|key| key.trim_matches(['?', ' ', '\n']))
}

fn find<'a>(parent: &'a Value, path: &str) -> &'a Value {
    keys(path).fold(parent, |json, key| &json[key])
}

fn insert(parent: &mut Value, path: &str, value: Value) {
    *keys(path).fold(parent, |json, key| &mut json[key]) = value;
}

/// Some fields of a `T`, as JSON: a request without the defaults, or a merge patch.
#[derive(Debug, Clone, PartialEq)]
pub struct Partial<T> {
    json: Value,
    model: PhantomData<fn() -> T>,
}

impl<T> Partial<T> {
    pub fn new() -> Self {
        Self::from_json(Value::Object(Map::new()))
    }

    /// All fields of `value`.
    pub fn from_model(value: &T) -> Self
    where
        T: Serialize,
    {
        Self::from_json(encode(value))
    }

    /// Takes JSON for a `T` without any check.
    pub fn from_json(json: Value) -> Self {
        Self { json, model: PhantomData }
    }

    pub fn as_json(&self) -> &Value {
        &self.json
    }

    pub fn is_empty(&self) -> bool {
        self.json.as_object().is_some_and(Map::is_empty)
    }

    /// The field's JSON; `null` if it is absent.
    pub fn get<F>(&self, field: Field<T, F>) -> &Value {
        field.get(&self.json)
    }

    /// Whether the field is present and not `null`.
    pub fn has<F>(&self, field: Field<T, F>) -> bool {
        !self.get(field).is_null()
    }

    /// A copy of a nested object; empty if it is absent.
    pub fn nested<F>(&self, field: Field<T, F>) -> Partial<F> {
        field.partial(&self.json)
    }

    /// Copies of a list's items; none if it is absent.
    pub fn items<F>(&self, field: Field<T, Vec<F>>) -> Vec<Partial<F>> {
        let items = self.get(field).as_array().cloned().unwrap_or_default();
        items.into_iter().map(Partial::from_json).collect()
    }

    /// Replaces the field, and creates the objects that lead to it.
    pub fn set<F>(&mut self, field: Field<T, F>, value: impl Encodes<F>) {
        field.set(&mut self.json, value);
    }

    /// Like [`Self::set`], for use in an expression.
    pub fn with<F>(mut self, field: Field<T, F>, value: impl Encodes<F>) -> Self {
        self.set(field, value);
        self
    }

    /// Sets the field, unless the value is `None`.
    pub fn set_some<F>(&mut self, field: Field<T, F>, value: Option<impl Encodes<F>>) {
        if let Some(value) = value {
            self.set(field, value);
        }
    }

    /// Sets the field, unless the value is `false`.
    pub fn set_if_true(&mut self, field: Field<T, bool>, value: bool) {
        if value {
            self.set(field, true);
        }
    }

    /// Sets the field, unless the value is an empty list, map or [`Partial`].
    pub fn set_nonempty<F>(&mut self, field: Field<T, F>, value: impl Encodes<F>) {
        match encode(value) {
            Value::Array(items) if items.is_empty() => {}
            Value::Object(fields) if fields.is_empty() => {}
            json => insert(&mut self.json, field.path, json),
        }
    }

    /// Sets the field, or clears it if the value is `None`.
    pub fn set_or_clear<F>(&mut self, field: Field<T, F>, value: Option<impl Encodes<F>>) {
        match value {
            Some(value) => self.set(field, value),
            None => self.clear(field),
        }
    }

    /// Like [`Self::set_some`], for a flag whose empty value clears the field.
    pub fn set_clearable<'a, F>(&mut self, field: Field<T, F>, text: Option<&'a str>)
    where
        &'a str: Encodes<F>,
    {
        match text {
            Some("") => self.clear(field),
            text => self.set_some(field, text),
        }
    }

    /// Sets the field to `null`, with which a merge patch removes the stored value.
    pub fn clear<F>(&mut self, field: Field<T, F>) {
        insert(&mut self.json, field.path, Value::Null);
    }

    /// Makes the field absent, so that it is not sent.
    pub fn remove<F>(&mut self, field: Field<T, F>) {
        field.remove(&mut self.json);
    }

    /// Replaces the top-level fields that `other` has.
    pub fn extend(&mut self, other: Self) {
        if let (Value::Object(fields), Value::Object(others)) = (&mut self.json, other.json) {
            fields.extend(others);
        }
    }

    /// Keeps the top-level fields whose key and value pass the test.
    pub fn retain(&mut self, keep: impl Fn(&str, &Value) -> bool) {
        if let Value::Object(fields) = &mut self.json {
            fields.retain(|key, value| keep(key, value));
        }
    }
}

impl<T> Serialize for Partial<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.json.serialize(serializer)
    }
}
