//! The settings section `[metrics]`: sampling, the embedded store and external servers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use novacron_metrics::Settings;
use novacron_model::{Bytes, Seconds};
use reqwest::Url;
use serde::{Deserialize, Serialize};

use super::values;

const DEFAULT_INTERVAL: u64 = 5;
const DEFAULT_SCRAPE_INTERVAL: u64 = 15;

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
#[expect(clippy::struct_field_names, reason = "`metrics_vms` is the name of a released setting")]
pub struct Metrics {
    /// Metrics sampling interval in seconds.
    #[serde(deserialize_with = "values::seconds")]
    pub interval: u64,
    pub metrics_vms: usize,
    /// See [`Metrics::scrape_interval`].
    pub scrape_interval: Option<Seconds>,
    #[serde(deserialize_with = "values::days")]
    pub raw_days: u64,
    #[serde(deserialize_with = "values::days")]
    pub keep_days: u64,
    pub max_disk: Bytes,
    pub max_series: usize,
    /// In seconds.
    #[serde(deserialize_with = "values::seconds")]
    pub query_timeout: u64,
    pub query_max_samples: usize,
    pub remote_write_url: Option<String>,
    pub remote_query_url: Option<String>,
    pub remote_headers: BTreeMap<String, String>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            interval: DEFAULT_INTERVAL,
            metrics_vms: 1000,
            scrape_interval: None,
            raw_days: 7,
            keep_days: 365,
            max_disk: Bytes::gib(2),
            max_series: 200_000,
            query_timeout: 30,
            query_max_samples: 50_000_000,
            remote_write_url: None,
            remote_query_url: None,
            remote_headers: BTreeMap::new(),
        }
    }
}

impl Metrics {
    pub fn sample_interval(&self) -> Duration {
        Duration::from_secs(self.interval)
    }

    /// The interval between stored samples. By default, a shortened `interval` shortens it too.
    pub fn scrape_interval(&self) -> Duration {
        let is_short = self.interval < DEFAULT_INTERVAL;
        let default = if is_short { self.interval } else { DEFAULT_SCRAPE_INTERVAL };
        Duration::from_secs(self.scrape_interval.map_or(default, |seconds| seconds.0))
    }

    /// The values that the metrics store and its services use.
    pub fn settings(&self) -> Settings {
        Settings {
            scrape_interval: self.scrape_interval(),
            raw_days: self.raw_days,
            keep_days: self.keep_days,
            max_disk: self.max_disk,
            max_series: self.max_series,
            query_timeout: Duration::from_secs(self.query_timeout),
            query_max_samples: self.query_max_samples,
            remote_write_url: self.remote_write_url.clone(),
            remote_query_url: self.remote_query_url.clone(),
            remote_headers: self.remote_headers.clone(),
        }
    }

    /// Fails with a message that names the first invalid setting.
    pub(super) fn check(&self) -> Result<()> {
        if !(1..=60).contains(&self.scrape_interval().as_secs()) {
            bail!("[metrics] scrape_interval must be a number of seconds from 1 to 60");
        }

        if !(1..=self.keep_days).contains(&self.raw_days) || self.keep_days > 36_500 {
            bail!("[metrics] raw_days must be from 1 to keep_days, and keep_days at most 36500");
        }
        if self.max_disk < Bytes::mib(1) {
            bail!("[metrics] max_disk must be at least 1MiB; write a size such as \"2GiB\"");
        }

        if !(1..=3600).contains(&self.query_timeout) {
            bail!("[metrics] query_timeout must be a number of seconds from 1 to 3600");
        }
        if self.max_series == 0 || self.query_max_samples == 0 {
            bail!("[metrics] max_series and query_max_samples must be at least 1");
        }

        let is_http =
            |url: &str| Url::parse(url).is_ok_and(|url| ["http", "https"].contains(&url.scheme()));
        let urls = [("write", &self.remote_write_url), ("query", &self.remote_query_url)];
        for (purpose, url) in urls {
            if !url.as_deref().is_none_or(is_http) {
                bail!("[metrics] remote_{purpose}_url must be an http:// or https:// URL");
            }
        }

        self.settings().headers()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn printed_settings_have_no_credentials() {
        let text = "[metrics]\nremote_write_url = 'https://u:secret@host/write?key=secret'\n\
            remote_headers = { Authorization = 'secret' }";
        let metrics = Config::parse(text).unwrap().redacted().metrics;
        let printed = toml::to_string(&metrics).unwrap();
        assert!(printed.contains("https://host/write") && !printed.contains("secret"), "{printed}");
    }

    #[test]
    fn an_invalid_setting_is_named() {
        for line in [
            "scrape_interval = 0",
            "raw_days = 400",
            "max_disk = 100",
            "max_series = 0",
            "query_timeout = '2h'",
            "remote_write_url = 'prometheus:9090'",
            "remote_headers = { 'a b' = 'c' }",
        ] {
            let error = Config::parse(&format!("[metrics]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(line.split(' ').next().unwrap()), "{line}: {error}");
        }
    }
}
