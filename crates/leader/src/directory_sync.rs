//! Checks the known users of each LDAP provider against the directory, so that a disabled account or
//! a changed group takes effect without a sign-in.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_control::identity::provider;
use novacron_control::identity::provider::sync::{DirectoryAccount, plan_result, plan_user};
use novacron_ldap::{Directory, DirectoryGroup};
use novacron_model::identity::ldap::LdapSpec;
use novacron_model::{Code, Error, Keyring, Object, Provider, Result, User};
use novacron_raft::RaftStore;
use novacron_store::{Store, object};
use tokio::time::{Instant, MissedTickBehavior, interval};
use uuid::Uuid;

use crate::Clocks;
use crate::leadership::{commit_unless_stale, while_leading};

/// How often the store is examined for providers that are due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub struct DirectorySync {
    pub store: Arc<RaftStore>,
    pub clocks: Arc<dyn Clocks>,
    pub keys: Keyring,
}

impl DirectorySync {
    /// Runs on every replica until it is dropped or the store is closed.
    pub async fn run(&self) {
        while_leading(&self.store, || self.schedule()).await;
    }

    /// Starts a round, which checks all known users against the directory, for each LDAP provider
    /// that is due. Rounds run concurrently, so that a provider that is down does not delay the
    /// others. Never returns; dropping it cancels the running rounds.
    async fn schedule(&self) {
        // The end of each provider's last round; `None` while one is running.
        let mut finished: BTreeMap<Uuid, Option<Instant>> = BTreeMap::new();
        let mut running = FuturesUnordered::new();
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                Some(uid) = running.next() => {
                    finished.insert(uid, Some(Instant::now()));
                    continue;
                }
                _ = ticks.tick() => {}
            }

            let providers = object::list::<Provider>(&self.store.snapshot(), None);
            finished.retain(|uid, _| providers.iter().any(|provider| provider.meta.uid == *uid));

            for provider in providers {
                let Some(spec) = provider.spec.ldap.clone() else { continue };
                let pause = Duration::from_secs(spec.sync_interval.0);
                let is_due = match finished.get(&provider.meta.uid) {
                    // This leader has not checked the provider yet.
                    None => true,
                    Some(None) => false,
                    Some(Some(ended_at)) => ended_at.elapsed() >= pause,
                };
                if is_due {
                    finished.insert(provider.meta.uid, None);
                    running.push(Box::pin(self.sync_provider(provider, spec)));
                }
            }
        }
    }

    /// Checks a provider's users and records the result. Returns the provider's UID.
    async fn sync_provider(&self, provider: Object<Provider>, spec: LdapSpec) -> Uuid {
        let error = self.check_users(&provider, &spec).await.err().map(|error| error.with_hint());

        let planned =
            plan_result(&self.store.snapshot(), &provider, error.as_deref(), self.clocks.now());
        let recorded = async { commit_unless_stale(self.store.as_ref(), planned?).await };
        if let Err(error) = recorded.await {
            tracing::warn!(provider = provider.name(), %error, "cannot record a directory check");
        }
        provider.meta.uid
    }

    /// Returns the first error. The user for whom it occurred stays as they are.
    async fn check_users(&self, provider: &Object<Provider>, spec: &LdapSpec) -> Result<()> {
        let mut directory = Directory::connect(spec, &self.keys).await?;

        let mut first_error = None;
        for user in provider::users(&self.store.snapshot(), provider) {
            let Err(error) = self.check_user(&mut directory, provider, user.name()).await else {
                continue;
            };

            // Only a directory that is down ends the round. Later users are checked otherwise.
            if error.code == Code::Unavailable {
                directory = Directory::connect(spec, &self.keys).await?;
            }

            let message = format!("user \"{}\": {}", user.name(), error.message);
            first_error.get_or_insert(Error { message, ..error });
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Looks one user up in the directory, and stores the account's state and groups. Skips a user
    /// who has been deleted, or no longer has an external identity.
    ///
    /// The store is read before the lookup, so that the commit conflicts with a concurrent sign-in
    /// that has seen a newer directory entry.
    async fn check_user(
        &self,
        directory: &mut Directory,
        provider: &Object<Provider>,
        name: &str,
    ) -> Result<()> {
        let state = self.store.snapshot();
        let Some(user) = object::get::<User>(&state, None, name)? else { return Ok(()) };
        let Some(identity) = &user.status.identity else { return Ok(()) };

        // `directory` was connected with the provider as it was when this round of checks began. If
        // the provider has changed since, the user is left to the next round.
        let current = provider::directory_of(&state, &user)?;
        if current.is_none_or(|(current, _)| current.meta != provider.meta) {
            return Ok(());
        }

        let account = match directory.find_subject(&identity.subject, self.clocks.now()).await? {
            None => DirectoryAccount::NotFound,
            Some(found) if found.user.is_excluded => DirectoryAccount::Excluded,
            Some(found) => match found.user.disabled_reason.clone() {
                Some(reason) => DirectoryAccount::Disabled { reason },
                None => DirectoryAccount::Active {
                    groups: DirectoryGroup::identifiers(directory.groups(&found).await?),
                },
            },
        };

        let now = self.clocks.now();
        let txn = plan_user(&state, provider, &user, &account, now, &mut Uuid::now_v7)?;
        // After a concurrent change the result is dropped, and the next round checks the user
        // again.
        commit_unless_stale(self.store.as_ref(), txn).await
    }
}
