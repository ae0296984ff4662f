//! The leader's exchange with one site: it fetches that site's report, and applies it.

use std::sync::Arc;
use std::time::Duration;

use novacron_cluster::clock;
use novacron_control::site::{self, mirror, readiness};
use novacron_model::site::report::SiteReport;
use novacron_model::{Error, Object, Result, Site};
use novacron_store::{Snapshot, Store};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_rustls::client::TlsStream;
use uuid::Uuid;

use super::protocol::{self, ReportResponse, Request};
use super::{POLL_INTERVAL, Sites, find_site};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Limits how often the other site can make this one write to its store.
const ROUND_TIME_MIN: Duration = Duration::from_millis(250);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A site is reported as silent after this many failed requests. Each begins with another gateway.
const FAILURES_MAX: u32 = 3;
/// A report that needs longer to apply is fetched again first, so that a takeover is not missed.
const APPLY_TIME_MAX: Duration = Duration::from_secs(5);
/// The least time between two checks of the standbys.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);

struct Link {
    sites: Arc<Sites>,
    site_uid: Uuid,
    connection: Option<TlsStream<TcpStream>>,
    /// The last report, with its digest.
    report: Option<(String, SiteReport)>,
    /// Nothing is left to do until the report changes.
    is_applied: bool,
}

pub(super) async fn run(sites: Arc<Sites>, site_uid: Uuid) {
    let mut link = Link { sites, site_uid, connection: None, report: None, is_applied: false };
    let mut failures = 0;
    let mut next_check_at = Instant::now();
    loop {
        let before = link.sites.store.snapshot();
        let Ok(site) = find_site(&before, site_uid) else { return };
        if site.status.peer_fingerprint().is_none() {
            drop(before);
            sleep(POLL_INTERVAL).await;
            continue;
        }

        let next_round_at = Instant::now() + ROUND_TIME_MIN;
        let mut result = link.fetch(&before, &site).await;
        if result.is_ok() {
            result = link.apply(&before).await;
        }
        drop(before);

        // The standbys matter most while the other site does not answer.
        if Instant::now() >= next_check_at {
            link.check_standbys().await;
            next_check_at = Instant::now() + CHECK_INTERVAL;
        }

        failures = if result.is_ok() { 0 } else { failures + 1 };
        if failures == 0 || failures >= FAILURES_MAX {
            link.record(result.as_ref().err()).await;
        }
        if let Err(error) = result {
            tracing::debug!(site = site.name(), %error, "cannot exchange reports; retrying");
            link.is_applied = false;
            sleep(RETRY_DELAY).await;
        }
        sleep_until(next_round_at).await;
    }
}

impl Link {
    async fn fetch(&mut self, state: &Snapshot, site: &Object<Site>) -> Result<()> {
        let connector = &self.sites.connector;
        let mut stream = match self.connection.take() {
            Some(stream) => stream,
            None => connector.dial(site).await?,
        };

        // Without a known report, the gateway answers at once.
        let can_wait = self.is_applied && site::admit_boots(state, site)?.is_empty();
        let known = self.report.as_ref().filter(|_| can_wait).map(|(digest, _)| digest.clone());
        let addresses = site::own_addresses(state, site);
        let request = Request::Report { secret: connector.secret(site)?, addresses, known };
        let response = timeout(RESPONSE_TIMEOUT, protocol::exchange(&mut stream, &request)).await;
        let response: ReportResponse =
            response.map_err(|_| Error::unavailable("it has sent no report"))??;

        if let Some(report) = response.report {
            self.report = Some((response.digest, report));
        }
        self.connection = Some(stream);
        Ok(())
    }

    /// `before` is the state from before the report was requested.
    async fn apply(&mut self, before: &Snapshot) -> Result<()> {
        let Some((_, report)) = &self.report else { return Ok(()) };
        let sites = &self.sites;
        self.is_applied = false;

        let deadline = Instant::now() + APPLY_TIME_MAX;
        while Instant::now() < deadline {
            let state = sites.store.snapshot();
            let site = find_site(&state, self.site_uid)?;
            let step = mirror::plan(&state, &site, report, clock::now())?;
            if step.is_some() {
                if !sites.commit(step).await? {
                    sleep(POLL_INTERVAL).await;
                }
                continue;
            }

            let admission = mirror::admit_after_report(before, &state, &site)?;
            let is_awaited = !site::admit_boots(&state, &site)?.is_empty();
            sites.commit(admission).await?;
            if is_awaited {
                sleep(POLL_INTERVAL).await;
            }
            self.is_applied = true;
            break;
        }
        Ok(())
    }

    async fn check_standbys(&self) {
        let checked = async {
            let state = self.sites.store.snapshot();
            let site = find_site(&state, self.site_uid)?;
            let check = spawn_blocking(move || readiness::refresh(&state, &site, clock::now()));
            let txn = check.await.map_err(|error| Error::internal(error.to_string()))??;
            self.sites.commit(Some(txn)).await
        };
        if let Err(error) = checked.await {
            tracing::warn!(%error, "cannot check whether the standbys would start");
        }
    }

    async fn record(&self, error: Option<&Error>) {
        let recorded = async {
            let state = self.sites.store.snapshot();
            let site = find_site(&state, self.site_uid)?;
            let message = error.map(|error| error.message.as_str());
            self.sites.commit(site::record_link(&state, &site, message, clock::now())?).await
        };
        if let Err(error) = recorded.await {
            tracing::debug!(%error, "cannot record the state of a site's link");
        }
    }
}
