//! The limits and error messages for definitions in XML.

pub use novacron_xml::{Element, root_name};
use novacron_xml::{Limits, Problem};

use crate::{BYTES_MAX, Error, Result, printable};

const LIMITS: Limits = Limits { bytes: BYTES_MAX, depth: 64, elements: 50_000 };

pub fn parse(text: &str) -> Result<Element> {
    novacron_xml::parse(text.as_bytes(), LIMITS).map_err(|error| {
        let problem = match error.problem {
            Problem::Truncated => "the file ends too early".to_owned(),
            Problem::TooDeep(_) | Problem::TooManyElements(_) => {
                format!("it has more than {} levels or {} elements", LIMITS.depth, LIMITS.elements)
            }
            other => other.to_string(),
        };
        Error::new(format!("the XML is invalid at line {}: {}", error.line, printable(&problem)))
    })
}
