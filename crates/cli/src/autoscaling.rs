//! Commands for templates and scaling groups.

mod flags;
pub mod group;
mod rules;
mod simulate;
pub mod template;
