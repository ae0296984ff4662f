//! Operations on images, volumes and pools: uploads, exports, SAN discovery and tiering.

pub(crate) mod exports;
pub(crate) mod san;
pub(crate) mod tiering;
pub(crate) mod uploads;
