//! Reads a type from a JSON value, and records the path of an error or an unknown field.
//!
//! Serde compiles a type's decoder once for each deserializer, and again for each wrapper around
//! one. The API and the CLI therefore both use this one. Keys of maps must be strings, and
//! `RawValue` is not supported.

use std::cell::{OnceCell, RefCell};
use std::fmt::Write;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    Unexpected, VariantAccess, Visitor,
};
use serde_json::{Error, Map, Value};

use crate::text::same_keyword;

/// A decoded value.
#[derive(Debug)]
pub struct Decoded<T> {
    pub value: T,
    /// The path of the first field that the type does not have.
    pub unknown_field: Option<String>,
}

/// Why a value does not decode.
#[derive(Debug)]
pub struct DecodeError {
    /// As in `disks[1].size`; empty for the value itself.
    pub path: String,
    pub message: String,
}

/// Decodes a value. Enum values may differ in case and in `-` for `_`.
pub fn read<T: DeserializeOwned>(value: &Value) -> Result<Decoded<T>, DecodeError> {
    let position = Position::default();
    match T::deserialize(Reader { value, position: &position }) {
        Ok(value) => Ok(Decoded { value, unknown_field: position.unknown_field.into_inner() }),
        Err(error) => Err(DecodeError { path: position.path(), message: error.to_string() }),
    }
}

enum Segment<'de> {
    Field(&'de str),
    Index(usize),
}

/// The path of the value that is being read. After an error, that of the value that failed.
#[derive(Default)]
struct Position<'de> {
    segments: RefCell<Vec<Segment<'de>>>,
    unknown_field: OnceCell<String>,
}

impl<'de> Position<'de> {
    fn enter(&self, segment: Segment<'de>) {
        self.segments.borrow_mut().push(segment);
    }

    fn leave(&self) {
        self.segments.borrow_mut().pop();
    }

    fn path(&self) -> String {
        let mut path = String::new();
        for segment in self.segments.borrow().iter() {
            // Writing to a string cannot fail.
            let _ = match segment {
                Segment::Field(name) if path.is_empty() => write!(path, "{name}"),
                Segment::Field(name) => write!(path, ".{name}"),
                Segment::Index(index) => write!(path, "[{index}]"),
            };
        }
        path
    }
}

#[derive(Clone, Copy)]
struct Reader<'a, 'de> {
    value: &'de Value,
    position: &'a Position<'de>,
}

impl<'a, 'de> Reader<'a, 'de> {
    fn read_and_leave<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        let value = seed.deserialize(self)?;
        self.position.leave();
        Ok(value)
    }

    fn fields(self, fields: &'de Map<String, Value>) -> Fields<'a, 'de> {
        Fields { remaining: fields.iter(), current: self }
    }

    /// The variant of an externally tagged enum.
    fn variant(self, names: &'static [&'static str]) -> Result<Variant<'a, 'de>, Error> {
        match self.value {
            Value::String(given) => {
                let exact = names.iter().find(|name| *name == given);
                let known = exact.or_else(|| names.iter().find(|name| same_keyword(name, given)));
                Ok(Variant { name: known.map_or(given.as_str(), |name| name), content: None })
            }
            Value::Object(fields) => {
                let Some((name, value)) = fields.iter().next().filter(|_| fields.len() == 1) else {
                    return Err(Error::invalid_value(Unexpected::Map, &"map with a single key"));
                };
                Ok(Variant { name, content: Some(Self { value, ..self }) })
            }
            other => Err(Error::invalid_type(unexpected(other), &"string or map")),
        }
    }
}

fn unexpected(value: &Value) -> Unexpected<'_> {
    match value {
        Value::Null => Unexpected::Unit,
        Value::Bool(flag) => Unexpected::Bool(*flag),
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(unsigned), _) => Unexpected::Unsigned(unsigned),
            (None, Some(signed)) => Unexpected::Signed(signed),
            (None, None) => Unexpected::Float(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => Unexpected::Str(text),
        Value::Array(_) => Unexpected::Seq,
        Value::Object(_) => Unexpected::Map,
    }
}

/// Scalars have no path below them, so `serde_json` reads them.
macro_rules! forward_to_value {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.value.$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Reader<'_, 'de> {
    type Error = Error;

    forward_to_value! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_i128 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_u128 deserialize_f32 deserialize_f64 deserialize_char deserialize_str
        deserialize_string deserialize_bytes deserialize_byte_buf deserialize_unit
        deserialize_identifier
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(number) => number.deserialize_any(visitor),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(_) => self.deserialize_seq(visitor),
            Value::Object(_) => self.deserialize_map(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Array(items) = self.value else {
            return Err(Error::invalid_type(unexpected(self.value), &visitor));
        };
        let mut access = Items { all: items, next: 0, position: self.position };
        let value = visitor.visit_seq(&mut access)?;
        if access.next < items.len() {
            return Err(Error::invalid_length(items.len(), &"fewer elements in array"));
        }
        Ok(value)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(fields) => visitor.visit_map(self.fields(fields)),
            other => Err(Error::invalid_type(unexpected(other), &visitor)),
        }
    }

    /// `serde_json` also reads a struct from an array, which the OpenAPI document does not allow.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.value.is_array() {
            return Err(Error::custom("expected an object, found an array"));
        }
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.variant(variants)?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.position.unknown_field.get_or_init(|| self.position.path());
        visitor.visit_unit()
    }
}

struct Items<'a, 'de> {
    all: &'de [Value],
    next: usize,
    position: &'a Position<'de>,
}

impl<'a, 'de> Items<'a, 'de> {
    fn enter_next(&mut self) -> Option<Reader<'a, 'de>> {
        let value = self.all.get(self.next)?;
        self.position.enter(Segment::Index(self.next));
        self.next += 1;
        Some(Reader { value, position: self.position })
    }
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(item) = self.enter_next() else { return Ok(None) };
        Ok(Some(item.read_and_leave(seed)?))
    }
}

struct Fields<'a, 'de> {
    remaining: serde_json::map::Iter<'de>,
    /// The value of the key that was read last.
    current: Reader<'a, 'de>,
}

impl<'de> Fields<'_, 'de> {
    fn enter_next(&mut self) -> Option<&'de str> {
        let (name, value) = self.remaining.next()?;
        self.current.value = value;
        self.current.position.enter(Segment::Field(name));
        Some(name)
    }
}

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(name) = self.enter_next() else { return Ok(None) };
        Ok(Some(seed.deserialize(BorrowedStrDeserializer::<Error>::new(name))?))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.current.read_and_leave(seed)
    }
}

struct Variant<'a, 'de> {
    name: &'de str,
    /// `None` if the enum is a string.
    content: Option<Reader<'a, 'de>>,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn enter(&self, expected: &str) -> Result<Reader<'a, 'de>, Error> {
        let missing = || Error::invalid_type(Unexpected::UnitVariant, &expected);
        let content = self.content.ok_or_else(missing)?;
        content.position.enter(Segment::Field(self.name));
        Ok(content)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(BorrowedStrDeserializer::<Error>::new(self.name))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        match self.content.filter(|content| !content.value.is_null()) {
            Some(content) => Err(Error::invalid_type(unexpected(content.value), &"unit")),
            None => Ok(()),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.enter("newtype variant")?.read_and_leave(seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        let content = self.enter("tuple variant")?;
        let value = content.deserialize_seq(visitor)?;
        content.position.leave();
        Ok(value)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let content = self.enter("struct variant")?;
        let value = content.deserialize_struct("", fields, visitor)?;
        content.position.leave();
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Sample {
        shapes: Vec<Shape>,
        pair: Option<(u8, String)>,
        by_size: BTreeMap<Size, Weight>,
        anything: Value,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Shape {
        SinglePoint,
        Circle(u8),
        Line(u8, u8),
        Square { side: u8 },
    }

    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
    #[serde(rename_all = "snake_case")]
    enum Size {
        Small,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Weight(f64);

    #[test]
    fn valid_input_gives_the_same_value_as_serde_json() {
        let input = json!({
            "shapes": ["single_point", {"single_point": null}, {"circle": 1}, {"line": [2, 3]},
                {"square": {"side": 4}}],
            "pair": [5, "six"], "by_size": {"small": 0.5},
            "anything": {"list": [null, true, -1, 1.5, "text"]},
        });
        let decoded = read::<Sample>(&input).unwrap();
        assert_eq!(decoded.value, Sample::deserialize(&input).unwrap());
        assert_eq!(decoded.unknown_field, None);
    }

    #[test]
    fn an_error_has_its_path_and_the_message_of_serde_json() {
        for (input, path) in [
            (json!(null), ""),
            (json!({"shapes": -1}), "shapes"),
            (json!({"shapes": [{"circle": 1}, "blob"]}), "shapes[1]"),
            (json!({"shapes": [0.5]}), "shapes[0]"),
            (json!({"shapes": ["circle"]}), "shapes[0]"),
            (json!({"shapes": [{"single_point": 1}]}), "shapes[0]"),
            (json!({"shapes": [{"circle": 1, "line": [2, 3]}]}), "shapes[0]"),
            (json!({"shapes": [{"circle": 256}]}), "shapes[0].circle"),
            (json!({"shapes": [{"line": [1, 2]}, {"line": [1, "2"]}]}), "shapes[1].line[1]"),
            (json!({"shapes": [{"square": {"side": 1}}, {"square": {}}]}), "shapes[1].square"),
            (json!({"pair": [1]}), "pair"),
            (json!({"pair": [1, "two", 3]}), "pair"),
            (json!({"by_size": true}), "by_size"),
            (json!({"by_size": {"huge": 1}}), "by_size.huge"),
        ] {
            let error = read::<Sample>(&input).unwrap_err();
            let expected = Sample::deserialize(&input).unwrap_err().to_string();
            assert_eq!((error.path.as_str(), error.message), (path, expected), "{input}");
        }
    }

    #[test]
    fn the_first_unknown_field_is_recorded() {
        let input =
            json!({"shapes": ["Single-Point", {"square": {"side": 1, "sides": 4}}], "z": 1});
        let decoded = read::<Sample>(&input).unwrap();
        assert_eq!(decoded.value.shapes, [Shape::SinglePoint, Shape::Square { side: 1 }]);
        assert_eq!(decoded.unknown_field.as_deref(), Some("shapes[1].square.sides"));
    }
}
