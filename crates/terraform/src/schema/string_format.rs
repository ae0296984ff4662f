//! The kinds of text that have several spellings for one value.

use novacron_model::storage::catalogue::{image_name, is_entry};
use novacron_model::{Bytes, Seconds, Time, strict};
use serde_json::Value;

/// Stands for a secret that is set, in the provider's record of an object.
const SECRET_IS_SET: &str = "(set)";

const SIZE_UNITS: [(&str, u64); 4] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
const TIME_UNITS: [(&str, u64); 4] = [("d", 86_400), ("h", 3600), ("m", 60), ("s", 1)];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StringFormat {
    Exact,
    OneOf(Vec<String>),
    Size,
    Duration,
    /// A count or a size.
    Amount,
    Time,
    /// The name of an image, or the catalogue entry that it is imported from.
    Image,
    Secret,
}

impl StringFormat {
    /// The value that the API stores for `text`, or why it would refuse it.
    pub fn stored(&self, text: &str) -> Result<Value, String> {
        let sent = self.sent(text);
        let read = match self {
            Self::Size | Self::Amount => strict::decode::<Bytes>(&sent).map(|size| size.0.into()),
            Self::Duration => strict::decode::<Seconds>(&sent).map(|time| time.0.into()),
            Self::Time => strict::decode::<Time>(&sent).map(|time| time.0.into()),
            Self::Image if is_entry(text) => Ok(image_name(text).into()),
            Self::OneOf(words) => {
                let found =
                    words.iter().find(|word| novacron_model::text::same_keyword(word, text));
                let refusal = || format!("the value must be one of: {}", words.join(", "));
                return found.map(|word| word.as_str().into()).ok_or_else(refusal);
            }
            Self::Exact | Self::Image | Self::Secret => Ok(sent),
        };
        read.map_err(|error| error.message)
    }

    /// The form for a request. Terraform turns a number into text.
    pub fn sent(&self, text: &str) -> Value {
        match (self, text.parse::<u64>()) {
            (Self::Size | Self::Duration | Self::Amount, Ok(number)) => number.into(),
            _ => text.into(),
        }
    }

    /// The text for a value in a response.
    pub fn shown(&self, value: &Value) -> Value {
        let with_unit = |number: u64, units: &[(&str, u64)]| {
            let unit = units.iter().find(|(_, size)| number > 0 && number.is_multiple_of(*size));
            unit.map_or(number.to_string(), |(unit, size)| format!("{}{unit}", number / size))
        };

        match (self, value.as_u64()) {
            (Self::Secret, _) => SECRET_IS_SET.into(),
            (Self::Size, Some(bytes)) => with_unit(bytes, &SIZE_UNITS).into(),
            (Self::Amount, Some(amount)) => with_unit(amount, &SIZE_UNITS[..3]).into(),
            (Self::Duration, Some(seconds)) => with_unit(seconds, &TIME_UNITS).into(),
            _ => value.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shown_quantity_is_exact() {
        for spelling in [StringFormat::Size, StringFormat::Duration, StringFormat::Amount] {
            for number in [0_u64, 1, 90, 1536 << 20, (1 << 30) + 512, 7 * 86_400] {
                let shown = spelling.shown(&number.into());
                assert_eq!(spelling.stored(shown.as_str().unwrap()), Ok(number.into()), "{shown}");
            }
        }
    }
}
