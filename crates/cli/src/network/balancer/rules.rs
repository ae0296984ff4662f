//! `lb route`, `lb deny` and `lb allow`, which each add or remove one entry of a list.

use std::collections::BTreeMap;

use clap::Args;
use novacron_model::Seconds;
use novacron_model::network::balancer::{DeniedSource, HttpRoute, LoadBalancerSpec, Redirect};

use super::change;
use super::flags::pair;
use crate::args::{LabelArgs, WaitArgs, typed};
use crate::client::now;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::partial::{Field, Partial, field};
use crate::session::Session;

#[derive(Debug, Clone, Args)]
pub struct RouteArgs {
    /// Name of the load balancer
    #[arg(value_name = "LB")]
    name: String,
    /// Match this host, or with *.DOMAIN its direct subdomains
    #[arg(long)]
    host: Option<String>,
    /// Match this path and the paths below it
    #[arg(long)]
    path: Option<String>,
    /// Match a header's exact value; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// Send matching requests to this backend
    #[arg(long, value_name = "NAME", required_unless_present_any = ["redirect", "remove"])]
    backend: Option<String>,
    /// Redirect matching requests; {path} stands for their path and query
    #[arg(long, value_name = "URL", conflicts_with = "backend")]
    redirect: Option<String>,
    /// Status of the redirect [default: 302]
    #[arg(long, requires = "redirect")]
    status: Option<u16>,
    /// Remove the route that has these conditions
    #[arg(long, conflicts_with_all = ["backend", "redirect"])]
    remove: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl RouteArgs {
    pub(super) async fn run(self, session: &Session) -> Result<()> {
        let headers: BTreeMap<_, _> = self.header.into_iter().collect();
        let mut route = Partial::<HttpRoute>::new();
        route.set(field!(headers), headers);
        route.set_some(field!(host), self.host);
        route.set_some(field!(path), self.path);
        route.set_some(field!(backend), self.backend);
        if let Some(location) = self.redirect {
            route.set(field!(redirect), Redirect { location, status: self.status.unwrap_or(302) });
        }

        let is_same = |other: &Partial<HttpRoute>| {
            other.get(field!(host)) == route.get(field!(host))
                && other.get(field!(path)) == route.get(field!(path))
                && other.get(field!(headers)) == route.get(field!(headers))
        };
        let entry = (!self.remove).then(|| route.clone());
        let modify = |spec: &mut Partial<LoadBalancerSpec>| {
            replace_entry(&self.name, spec, field!(LoadBalancerSpec, routes), is_same, entry)
        };
        change(session, &self.name, &LabelArgs::default(), &self.wait, modify).await
    }
}

#[derive(Debug, Clone, Args)]
pub struct DenyArgs {
    /// Name of the load balancer
    #[arg(value_name = "LB")]
    name: String,
    /// Address or prefix (192.0.2.0/24)
    source: String,
    /// How long the entry lasts (1h) [default: until it is removed]
    #[arg(long = "for", value_name = "DURATION", value_parser = typed::<Seconds>)]
    duration: Option<Seconds>,
    /// Remove the entry
    #[arg(long, conflicts_with = "duration")]
    remove: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl DenyArgs {
    pub(super) async fn run(self, session: &Session) -> Result<()> {
        let until = self.duration.map(|duration| now().plus(duration));
        let denied = Partial::from_model(&DeniedSource { source: self.source.clone(), until });

        let is_same = |other: &Partial<DeniedSource>| *other.get(field!(source)) == self.source;
        let entry = (!self.remove).then_some(denied);
        let modify = |spec: &mut Partial<LoadBalancerSpec>| {
            replace_entry(&self.name, spec, field!(LoadBalancerSpec, deny), is_same, entry)
        };
        change(session, &self.name, &LabelArgs::default(), &self.wait, modify).await
    }
}

#[derive(Debug, Clone, Args)]
pub struct AllowArgs {
    /// Name of the load balancer
    #[arg(value_name = "LB")]
    name: String,
    /// Address or prefix (192.0.2.0/24)
    source: String,
    /// Remove the exemption
    #[arg(long)]
    remove: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

impl AllowArgs {
    pub(super) async fn run(self, session: &Session) -> Result<()> {
        let is_same = |other: &Partial<String>| *other.as_json() == self.source;
        let entry = (!self.remove).then(|| Partial::from_model(&self.source));
        let modify = |spec: &mut Partial<LoadBalancerSpec>| {
            replace_entry(&self.name, spec, field!(LoadBalancerSpec, allow), is_same, entry)
        };
        change(session, &self.name, &LabelArgs::default(), &self.wait, modify).await
    }
}

/// Replaces or appends an entry of a list in the spec. Without an entry, removes the existing one.
fn replace_entry<T>(
    balancer: &str,
    spec: &mut Partial<LoadBalancerSpec>,
    list: Field<LoadBalancerSpec, Vec<T>>,
    is_same: impl Fn(&Partial<T>) -> bool,
    entry: Option<Partial<T>>,
) -> Result<()> {
    let mut entries = spec.items(list);
    match (entries.iter().position(is_same), entry) {
        (Some(index), Some(entry)) => entries[index] = entry,
        (None, Some(entry)) => entries.push(entry),
        (Some(index), None) => drop(entries.remove(index)),
        (None, None) => {
            return Err(Failure::new(NOT_FOUND, format!("spec.{} has no such entry", list.name()))
                .hint(format!("`novacron lb show {balancer}` lists the entries")));
        }
    }
    spec.set(list, entries);
    Ok(())
}
