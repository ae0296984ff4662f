//! The certificates of one load balancer: decrypts the stored ones, and orders and renews the one
//! from ACME.

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_model::monitoring::event::Level;
use novacron_model::network::balancer::{
    Acme, ISSUED, IssuedCertificate, PLACEMENT, secret_prefix,
};
use novacron_model::{Error, Result, Secret, key};
use novacron_proxy::acme::{Directory, Order};
use novacron_proxy::certificate::Validity;
use novacron_proxy::config::Certificate;
use novacron_store::object;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::commit;
use super::runner::Context;
use crate::report;

/// The pause after a failed order. It doubles with each failure, because servers limit them.
const BACKOFF_MIN: Duration = Duration::from_mins(1);
const BACKOFF_MAX: Duration = Duration::from_hours(6);
const STEP_TIMEOUT: Duration = Duration::from_mins(3);

/// The plain text of [`IssuedCertificate::keys`].
#[derive(Serialize, Deserialize)]
struct IssuedKeys {
    key: String,
    account: String,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    Starting(JoinHandle<Result<Order, String>>),
    /// The proxy must serve the challenges before the order continues.
    Publishing(Box<Order>),
    Finishing(JoinHandle<Result<Certificate, String>>),
    Storing(Certificate),
}

#[derive(Default)]
pub(super) struct Certificates {
    directory: Option<Directory>,
    /// The secrets that are in use, with their plain text.
    decrypted: Vec<(Secret, String)>,
    stage: Stage,
    /// What the current or last order is for.
    ordered: Option<Acme>,
    account: Option<String>,
    pub challenges: BTreeMap<String, String>,
    /// Why the last order failed.
    pub error: Option<String>,
    backoff: Duration,
    retry_at: Option<Instant>,
}

impl Certificates {
    pub fn new(directory: Option<Directory>) -> Self {
        Self { directory, ..Self::default() }
    }

    pub fn is_ordering(&self) -> bool {
        !matches!(self.stage, Stage::Idle)
    }

    /// The uploaded certificates, followed by the issued one. Starts an order if one is due.
    pub async fn load(&mut self, context: &Context<'_>) -> Result<Vec<Certificate>> {
        let spec = &context.balancer.spec;
        let (mut certificates, mut used) = (Vec::new(), Vec::new());
        for uploaded in &spec.certificates {
            let key = self.decrypt(context, &uploaded.key, &mut used).await?;
            certificates.push(Certificate { chain: uploaded.chain.clone(), key });
        }
        let issued =
            object::section::<IssuedCertificate>(context.state, context.key.as_str(), ISSUED)?;
        let issued = issued.filter(|_| spec.acme.is_some());
        if let Some(issued) = &issued {
            let plain = self.decrypt(context, &issued.keys, &mut used).await?;
            let keys = plain.strip_prefix(&secret_prefix(context.balancer.meta.uid));
            let keys = keys.and_then(|keys| serde_json::from_str::<IssuedKeys>(keys).ok());
            let keys = keys.ok_or_else(|| Error::internal("the issued key cannot be read"))?;
            self.account.get_or_insert(keys.account);
            certificates.push(Certificate { chain: issued.chain.clone(), key: keys.key });
        }
        self.decrypted = used;
        if self.ordered != spec.acme {
            self.ordered.clone_from(&spec.acme);
            (self.stage, self.error, self.retry_at) = (Stage::Idle, None, None);
            (self.challenges, self.backoff) = (BTreeMap::new(), Duration::ZERO);
        }
        let is_current = |issued: &IssuedCertificate, acme: &Acme| {
            let renew_at = Validity::of(&issued.chain).map(Validity::renew_at);
            issued.domains == acme.domains && renew_at.is_some_and(|it| context.node.now().0 < it)
        };
        if let Some(acme) = &spec.acme
            && !issued.is_some_and(|issued| is_current(&issued, acme))
            && !self.is_ordering()
            && self.retry_at.is_none_or(|time| time <= Instant::now())
        {
            self.start(acme.clone());
        }
        Ok(certificates)
    }

    async fn decrypt(
        &self,
        context: &Context<'_>,
        secret: &Secret,
        used: &mut Vec<(Secret, String)>,
    ) -> Result<String> {
        let plain = match self.decrypted.iter().find(|(known, _)| known == secret) {
            Some((_, plain)) => plain.clone(),
            None => context.node.config.secrets.open(context.key, secret).await?,
        };
        used.push((secret.clone(), plain.clone()));
        Ok(plain)
    }

    fn start(&mut self, acme: Acme) {
        let Some(directory) = self.directory.clone() else {
            self.error = Some("ACME is off; set acme.directory in the node's settings".to_owned());
            return;
        };
        let account = self.account.clone();
        self.stage = Stage::Starting(spawn_step(async move {
            Order::start(&directory, account, acme.email.as_deref(), &acme.domains).await
        }));
    }

    /// Takes the order's next step. Call it after the proxy has received `challenges`.
    pub async fn advance(&mut self, context: &Context<'_>) {
        let next = match std::mem::take(&mut self.stage) {
            Stage::Starting(task) if task.is_finished() => join(task).await.map(|order| {
                self.account = Some(order.account.clone());
                self.challenges.clone_from(&order.challenges);
                Stage::Publishing(Box::new(order))
            }),
            Stage::Publishing(mut order) => {
                Ok(Stage::Finishing(spawn_step(async move { order.finish().await })))
            }
            Stage::Finishing(task) if task.is_finished() => {
                self.challenges.clear();
                join(task).await.map(Stage::Storing)
            }
            Stage::Storing(certificate) => {
                let stored = self.store(context, &certificate).await;
                self.error = stored.as_ref().err().map(|error| error.message.clone());
                Ok(if stored.is_ok() { Stage::Idle } else { Stage::Storing(certificate) })
            }
            waiting => Ok(waiting),
        };
        match next {
            Ok(stage) => self.stage = stage,
            Err(error) => {
                let error: String = error.chars().take(512).collect();
                self.error = Some(format!("the ACME order failed: {error}"));
                self.backoff = (self.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
                self.retry_at = Some(Instant::now() + self.backoff);
            }
        }
    }

    async fn store(&mut self, context: &Context<'_>, certificate: &Certificate) -> Result<()> {
        let Context { node, state, key, balancer } = *context;
        let account = self.account.clone().unwrap_or_default();
        let keys = serde_json::json!(IssuedKeys { key: certificate.key.clone(), account });
        let plain = format!("{}{keys}", secret_prefix(balancer.meta.uid));
        let keys = node.config.secrets.seal(state, key, plain).await?;
        let keys = keys.ok_or_else(|| Error::unavailable("the private key cannot be encrypted"))?;
        let domains = self.ordered.as_ref().map(|acme| acme.domains.clone()).unwrap_or_default();
        let (name, list) = (balancer.name(), domains.join(", "));
        let text = format!("load balancer \"{name}\" has a new certificate for {list}");
        let issued = IssuedCertificate { domains, chain: certificate.chain.clone(), keys };
        let placement = report::unchanged(state, &key::section(key.as_str(), PLACEMENT));
        let mut txn = report::section(state, key, ISSUED, &issued)?.require(placement);
        let kind = "load-balancer.certificate_issued";
        report::add_event(&mut txn, node, balancer, Level::Info, kind, text)?;
        commit(node, txn).await?;
        // A certificate that is due for renewal on arrival must not cause a loop of orders.
        (self.backoff, self.retry_at) = (Duration::ZERO, Some(Instant::now() + BACKOFF_MIN));
        Ok(())
    }
}

fn spawn_step<T: Send + 'static>(
    step: impl Future<Output = Result<T, novacron_proxy::acme::Error>> + Send + 'static,
) -> JoinHandle<Result<T, String>> {
    let step = Box::pin(step);
    tokio::spawn(async move {
        let result = timeout(STEP_TIMEOUT, step).await.map_err(|_| "it timed out".to_owned())?;
        result.map_err(|error| error.to_string())
    })
}

async fn join<T>(task: JoinHandle<Result<T, String>>) -> Result<T, String> {
    task.await.map_err(|error| error.to_string())?
}
