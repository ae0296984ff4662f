//! State shared by all handlers.

use std::sync::Arc;

use novacron_store::Store;
use tokio_util::sync::CancellationToken;

use crate::agents::Agents;
use crate::audit::Denials;
use crate::auth::tickets::Tickets;
use crate::config::ApiConfig;
use crate::identity::lockout::Attempts;
use crate::identity::passwords::Passwords;
use crate::monitoring::history::History;
use crate::rate_limit::Limiter;
use crate::server::tls::Authority;

/// The API behind every listener.
pub struct Api {
    pub store: Arc<dyn Store>,
    pub agents: Arc<dyn Agents>,
    pub config: ApiConfig,
    pub tickets: Tickets,
    pub passwords: Passwords,
    pub attempts: Attempts,
    pub limiter: Limiter,
    pub denials: Denials,
    pub io_history: novacron_analytics::tiering::HistoryCache,
    pub history: Arc<dyn History>,
    /// The server's own CA, if TLS is served with it.
    pub authority: Option<Authority>,
    /// Where browsers find this server: `http://127.0.0.1:7600`.
    pub base_url: String,
    /// Host names allowed in a `Host` header in addition to addresses.
    pub names: Vec<String>,
    /// Cancelled when the server shuts down; closes every stream.
    pub closing: CancellationToken,
}
