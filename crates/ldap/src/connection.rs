//! The TLS connection to one server, with its binds and paged searches.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use ldap3::adapters::{Adapter, EntriesOnly, PagedResults};
use ldap3::asn1::parse_tag;
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, StdStream,
};
use novacron_http::tls::{ServerTrust, client_config};
use novacron_model::identity::ldap::{LdapSpec, LdapUrl};
use novacron_model::{Code, Error, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::entry::Entry;

/// The time for one bind, or for all pages of one search.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Below the default size limits of OpenLDAP (500) and Active Directory (1,000).
const PAGE_SIZE: i32 = 200;

/// Result codes (RFC 4511, appendix A).
pub(crate) const SUCCESS: u32 = 0;
const NO_SUCH_OBJECT: u32 = 32;
pub(crate) const INVALID_CREDENTIALS: u32 = 49;

/// The StartTLS request with the message ID 1 (RFC 4511, section 4.14.1).
const START_TLS: &[u8] = b"\x30\x1d\x02\x01\x01\x77\x18\x80\x161.3.6.1.4.1.1466.20037";
const START_TLS_RESPONSE_MAX: usize = 512;

/// A TCP connection on which nothing has been sent.
pub(crate) struct Socket {
    stream: TcpStream,
    url: LdapUrl,
}

pub(crate) async fn dial(url: &str) -> Result<Socket> {
    let url = LdapUrl::parse(url)?;
    let stream = TcpStream::connect((url.host.as_str(), url.port)).await;
    let stream = stream.map_err(|error| Error::unavailable(format!("cannot connect: {error}")))?;
    Ok(Socket { stream, url })
}

pub(crate) struct Search<'a> {
    pub base: &'a str,
    pub scope: Scope,
    pub filter: &'a str,
    pub attributes: &'a [&'a str],
    /// The search is abandoned after this many entries.
    pub limit: usize,
}

pub(crate) struct Connection {
    ldap: Ldap,
    driver: JoinHandle<()>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Starts TLS and verifies the server's certificate.
    pub async fn secure(mut socket: Socket, spec: &LdapSpec) -> Result<Self> {
        if socket.url.start_tls {
            start_tls(&mut socket.stream).await?;
        }

        let trust = ServerTrust {
            fingerprint: spec.fingerprint.as_deref(),
            ca: spec.ca.as_deref(),
            flag_prefix: "--",
        };
        let stream = socket.stream.into_std().map_err(|error| failure(&error.into()))?;
        let settings = LdapConnSettings::new()
            .set_config(Arc::new(client_config(&trust).map_err(Error::unavailable)?))
            .set_std_stream(StdStream::Tcp(stream));

        let url = format!("ldaps://{}", socket.url.host);
        let opened = LdapConnAsync::with_settings(settings, &url).await;
        let (connection, ldap) = opened.map_err(|error| {
            let reason = failure(&error).message.replace("unexpected error: ", "");
            Error::unavailable(format!("TLS failed: {reason}"))
        })?;

        // An error also fails the operation that is waiting, which reports it.
        let driver = tokio::spawn(async move { drop(connection.drive().await) });
        Ok(Self { ldap, driver })
    }

    pub async fn bind(&mut self, dn: &str, password: &str) -> Result<LdapResult> {
        let result = self.ldap.with_timeout(OPERATION_TIMEOUT).simple_bind(dn, password).await;
        result.map_err(|error| failure(&error))
    }

    /// Fails with `Code::Unauthenticated` if the server rejects the password.
    pub async fn bind_search_account(&mut self, spec: &LdapSpec, password: &str) -> Result<()> {
        let user = spec.bind_user.as_deref().unwrap_or_default();
        let result = self.bind(user, password).await?;
        match result.rc {
            SUCCESS => Ok(()),
            INVALID_CREDENTIALS => {
                let message = format!("the server rejects {user:?} or its password");
                let hint = "write the user as a DN, or as user@realm in Active Directory";
                Err(Error::new(Code::Unauthenticated, message).hint(hint))
            }
            _ => Err(Error::unavailable(format!("cannot sign in as {user:?}: {result}"))),
        }
    }

    /// Returns the entries of all pages. A result that the server has cut short is an error.
    pub async fn search(&mut self, search: Search<'_>) -> Result<Vec<Entry>> {
        let base = search.base;
        let seconds = OPERATION_TIMEOUT.as_secs();
        match timeout(OPERATION_TIMEOUT, self.read_pages(search)).await {
            Ok(Ok(entries)) => Ok(entries),
            Ok(Err(LdapError::LdapResult { result })) if result.rc == NO_SUCH_OBJECT => {
                Err(Error::unavailable(format!("{base:?} does not exist, or may not be read")))
            }
            Ok(Err(error)) => {
                let reason = failure(&error).message;
                Err(Error::unavailable(format!("the search in {base:?} failed: {reason}")))
            }
            Err(_) => Err(Error::unavailable(format!("the search in {base:?} took {seconds} s"))),
        }
    }

    async fn read_pages(&mut self, search: Search<'_>) -> ldap3::result::Result<Vec<Entry>> {
        let Search { base, scope, filter, attributes, limit } = search;
        let attributes: Vec<String> = attributes.iter().map(|&name| name.to_owned()).collect();
        let mut adapters: Vec<Box<dyn Adapter<String, Vec<String>>>> =
            vec![Box::new(EntriesOnly::new())];
        if scope != Scope::Base {
            adapters.push(Box::new(PagedResults::new(PAGE_SIZE)));
        }
        let mut stream =
            self.ldap.streaming_search_with(adapters, base, scope, filter, attributes).await?;

        let mut entries = Vec::new();
        while let Some(entry) = stream.next().await? {
            entries.push(Entry::from(SearchEntry::construct(entry)));
            if entries.len() >= limit {
                stream.finish().await;
                return Ok(entries);
            }
        }

        stream.finish().await.success()?;
        Ok(entries)
    }

    /// Reads one entry, if it matches the filter.
    pub async fn read(
        &mut self,
        dn: &str,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Option<Entry>> {
        let search = Search { base: dn, scope: Scope::Base, filter, attributes, limit: 2 };
        Ok(self.search(search).await?.pop())
    }
}

/// Asks the server to start TLS. The response is not authenticated, so it is read here with a size
/// limit, which the library lacks.
async fn start_tls(stream: &mut TcpStream) -> Result<()> {
    let refused = |reason: &str| {
        Error::unavailable(format!("StartTLS failed: {reason}"))
            .hint("give the server a certificate; for its LDAPS port, write ldaps://")
    };

    stream.write_all(START_TLS).await.map_err(|error| refused(&error.to_string()))?;

    let mut response = Vec::new();
    while response.len() < START_TLS_RESPONSE_MAX {
        response.push(stream.read_u8().await.map_err(|error| refused(&error.to_string()))?);
        match parse_tag(&response) {
            Err(error) if error.is_incomplete() => {}
            Err(_) => break,
            Ok((_, message)) => {
                let operation = message.expect_constructed().and_then(|parts| {
                    parts.into_iter().nth(1)?.expect_constructed()?.into_iter().next()
                });
                return match operation.and_then(|code| code.expect_primitive()?.pop()) {
                    Some(0) => Ok(()),
                    Some(code) => Err(refused(&format!("the server refused it with code {code}"))),
                    None => Err(refused("the response is not LDAP")),
                };
            }
        }
    }
    Err(refused("the response is not LDAP"))
}

fn failure(error: &LdapError) -> Error {
    Error::unavailable(match error {
        LdapError::OpSend { .. } | LdapError::ResultRecv { .. } | LdapError::EndOfStream => {
            "the server closed the connection".to_owned()
        }
        LdapError::FilterParsing => "the filter is not valid".to_owned(),
        _ => error.source().map_or_else(|| error.to_string(), ToString::to_string),
    })
}
