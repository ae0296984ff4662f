//! One load balancer's process, sockets and firewall table, behind an asynchronous interface.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use novacron_base::task::spawn_blocking;
use novacron_proxy::host::firewall::{self, Firewall};
use novacron_proxy::host::process::SelfLauncher;
use novacron_proxy::status::LogQuery;
use novacron_proxy::{Config, Error, Instance, Status};
use parking_lot::Mutex;
use uuid::Uuid;

/// The user ids of proxies. They follow those of the guests.
const FIRST_USER: u32 = 0x7800_0000;
const USER_COUNT: u32 = 1 << 26;

pub(super) struct Proxy {
    host: Mutex<(Instance, Firewall)>,
    /// The last status; `None` while the process does not respond.
    latest: Mutex<Option<Status>>,
    is_firewall_suspect: AtomicBool,
}

/// The result of applying a configuration.
pub(super) struct Applied {
    pub status: Status,
    pub firewall_error: Option<String>,
}

impl Proxy {
    pub fn open(directory: &Path, uid: Uuid) -> io::Result<Arc<Self>> {
        let [.., a, b, c, d] = uid.into_bytes();
        let user = FIRST_USER + u32::from_be_bytes([a, b, c, d]) % USER_COUNT;
        let arguments = vec!["proxy".to_owned(), "--user".to_owned(), user.to_string()];

        let path = directory.join(uid.to_string());
        let instance = Instance::open(&path, Arc::new(SelfLauncher { arguments }))?;
        let firewall = Firewall::new(&uid.simple().to_string(), &path);
        Ok(Arc::new(Self {
            host: Mutex::new((instance, firewall)),
            latest: Mutex::default(),
            is_firewall_suspect: AtomicBool::new(false),
        }))
    }

    pub fn recheck_firewall(&self) {
        self.is_firewall_suspect.store(true, Ordering::Relaxed);
    }

    pub fn latest(&self) -> Option<Status> {
        self.latest.lock().clone()
    }

    async fn with_host<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Instance, &mut Firewall) -> T + Send + 'static,
    ) -> io::Result<T> {
        let proxy = self.clone();
        let task = spawn_blocking(move || {
            let mut host = proxy.host.lock();
            let (instance, firewall) = &mut *host;
            work(instance, firewall)
        });
        task.await.map_err(io::Error::other)
    }

    pub async fn apply(self: &Arc<Self>, config: Config) -> Result<Applied, Error> {
        let is_suspect = self.is_firewall_suspect.swap(false, Ordering::Relaxed);
        let work = move |instance: &mut Instance, table: &mut Firewall| {
            if is_suspect {
                table.check_present();
            }
            apply(instance, table, &config)
        };
        let result = self.with_host(work).await?;

        let status = result.as_ref().ok().map(|applied| applied.status.clone());
        *self.latest.lock() = status;
        result
    }

    pub async fn status(self: &Arc<Self>, log: LogQuery) -> io::Result<Status> {
        self.with_host(move |instance, _| instance.status(log)).await?
    }

    /// Stops the proxy. Its open connections get `timeout` seconds.
    pub async fn remove(self: &Arc<Self>, timeout: u64) -> io::Result<()> {
        let work = move |instance: &mut Instance, table: &mut Firewall| {
            table.remove()?;
            instance.remove(timeout)
        };
        self.with_host(work).await?
    }
}

fn apply(instance: &mut Instance, table: &mut Firewall, config: &Config) -> Result<Applied, Error> {
    instance.apply(config)?;
    let status = instance.status(LogQuery::default())?;

    // The proxy serves without these protections, so their failure is only reported.
    let cookies =
        firewall::enable_syn_cookies().map_err(|error| format!("SYN cookies are off: {error}"));
    let blocked = table.apply(config, &status.bans).map_err(|error| error.to_string());
    Ok(Applied { status, firewall_error: blocked.and(cookies).err() })
}
