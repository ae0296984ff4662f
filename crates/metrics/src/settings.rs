//! The settings of the store, of queries and of external servers.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use novacron_model::{Bytes, Code, Error, Result};
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

/// The effective values of the settings section `[metrics]`, whose keys have the same names.
#[derive(Clone)]
pub struct Settings {
    pub scrape_interval: Duration,
    pub raw_days: u64,
    pub keep_days: u64,
    pub max_disk: Bytes,
    pub max_series: usize,
    pub query_timeout: Duration,
    pub query_max_samples: usize,
    pub remote_write_url: Option<String>,
    pub remote_query_url: Option<String>,
    pub remote_headers: BTreeMap<String, String>,
}

impl Settings {
    /// The headers of every request to an external server.
    pub fn headers(&self) -> Result<HeaderMap> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.remote_headers {
            let mut value = HeaderValue::from_str(value).map_err(|error| invalid(name, &error))?;
            value.set_sensitive(true);
            let header = name.parse::<HeaderName>().map_err(|error| invalid(name, &error))?;
            headers.insert(header, value);
        }
        Ok(headers)
    }
}

fn invalid(header: &str, cause: &dyn Display) -> Error {
    let message = format!("[metrics] remote_headers: {header:?} is not a valid header: {cause}");
    Error::new(Code::Invalid, message)
}
