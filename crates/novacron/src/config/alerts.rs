//! The settings of alerting and tracing.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};
use novacron_alerting::guard::IpNet;
use reqwest::Url;
use reqwest::header::{HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Alerts {
    /// Seconds between evaluations of a rule.
    #[serde(deserialize_with = "super::values::seconds")]
    pub interval: u64,
    /// Networks that the routes of projects must not reach.
    pub deny: Vec<String>,
}

impl Default for Alerts {
    fn default() -> Self {
        Self { interval: 15, deny: Vec::new() }
    }
}

impl Alerts {
    pub fn denied_networks(&self) -> Result<Vec<IpNet>> {
        let parse = |text: &String| {
            let address = || text.parse::<std::net::IpAddr>().map(IpNet::from);
            let network = text.parse::<IpNet>().or_else(|_| address());
            network.with_context(|| format!("[alerts] deny: \"{text}\" is not like 10.0.0.0/24"))
        };
        self.deny.iter().map(parse).collect()
    }

    pub(super) fn check(&self) -> Result<()> {
        if !(1..=300).contains(&self.interval) {
            bail!("[alerts] interval must be a number of seconds from 1 to 300");
        }
        self.denied_networks().map(drop)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tracing {
    /// The OTLP/HTTP endpoint of a collector. Default: no export.
    pub endpoint: Option<String>,
    pub headers: BTreeMap<String, String>,
}

impl Tracing {
    pub(super) fn check(&self) -> Result<()> {
        let is_http =
            |text: &str| Url::parse(text).is_ok_and(|url| url.scheme().starts_with("http"));
        if !self.endpoint.as_deref().is_none_or(is_http) {
            bail!("[tracing] endpoint must be a URL such as http://collector:4318");
        }

        for (name, value) in &self.headers {
            if name.parse::<HeaderName>().is_err() || value.parse::<HeaderValue>().is_err() {
                bail!("[tracing] headers: \"{name}\" is not a valid HTTP header");
            }
        }
        Ok(())
    }
}
