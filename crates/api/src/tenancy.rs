//! Operations on projects and organizations: usage reports.

pub(crate) mod usage;
