//! Reads untrusted XML into a tree, within the caller's [`Limits`].
//!
//! Names have no namespace prefixes, because those differ between producers. A DTD is ignored and
//! entities other than the predefined ones are rejected, so nothing is expanded or fetched. The
//! input is UTF-8, whatever it declares; invalid bytes become U+FFFD.

mod element;
mod reader;

pub use element::Element;
pub use quick_xml::escape::{escape, unescape};
pub use reader::{Attribute, Error, Limits, Node, Problem, parse, root_name};
