//! Commands for templates and scaling groups.

mod flags;
pub mod group;
mod rules;
pub mod series;
mod simulate;
pub mod template;
