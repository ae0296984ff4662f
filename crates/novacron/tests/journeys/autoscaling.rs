//! Templates and scaling groups with real guests.

mod load;
mod periodic;
mod templates;
