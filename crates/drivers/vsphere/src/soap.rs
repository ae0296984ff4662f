//! The SOAP client: sessions, faults, property retrieval and tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_driver::remote::Endpoint;
use novacron_http::{Addresses, BodyError, Policy, Proxy, Redirects, Timeouts, Trust, root_cause};
use novacron_model::{Code, Error, Reason, Result};
use reqwest::header::{CONTENT_TYPE, COOKIE, SET_COOKIE};
use reqwest::{Response, Url};
use rustls::ClientConfig;
use tokio::sync::Mutex;

use crate::xml::{self, Element, RESPONSE_BYTES_MAX, reference, tag};

/// The oldest API version that has every property in use. A server describes devices that are newer
/// than the version of a request, such as a TPM, only as devices.
const OLDEST_VERSION: &str = "6.5";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest silence within a response. It exceeds the wait of the change feed.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Objects per page of a result.
pub(crate) const PAGE: usize = 250;
const PAGES_MAX: usize = 10_000;
const TASK_POLL_MIN: Duration = Duration::from_millis(20);
const TASK_POLL_MAX: Duration = Duration::from_secs(2);

/// A login, and the server's well-known objects.
pub(crate) struct Session {
    pub cookie: String,
    /// Names the session in queries of its privileges.
    pub key: String,
    pub content: Element,
}

impl Session {
    /// The server's own API version, once that is known.
    fn version(&self) -> &str {
        let version = self.content.text_at("about.apiVersion");
        let is_number = version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if is_number && !version.is_empty() { version } else { OLDEST_VERSION }
    }

    pub fn is_vcenter(&self) -> bool {
        self.content.text_at("about.apiType") == "VirtualCenter"
    }

    /// The `_this` argument for one of the well-known objects, such as `propertyCollector`.
    pub fn this(&self, service: &str) -> String {
        let class = self.content.at(service).map_or("", |object| object.target.as_str());
        reference("_this", class, self.content.text_at(service))
    }
}

/// A managed object with some of its properties.
#[derive(Debug, Default)]
pub(crate) struct Properties {
    pub class: String,
    pub id: String,
    pub values: BTreeMap<String, Element>,
}

impl Properties {
    pub fn text(&self, name: &str) -> &str {
        self.values.get(name).map_or("", |value| value.text.as_str())
    }

    /// The items of an array property.
    pub fn items(&self, name: &str) -> &[Element] {
        self.values.get(name).map_or(&[][..], |value| value.children.as_slice())
    }
}

pub(crate) struct Client {
    pub http: reqwest::Client,
    pub url: Url,
    /// A read from an ESXi host has failed, so the server relays the further ones.
    pub relays_reads: AtomicBool,
    endpoint: Endpoint,
    /// The current session, or the rejection of the credentials.
    session: Mutex<Option<Result<Arc<Session>>>>,
}

impl Client {
    pub fn new(endpoint: Endpoint, tls: ClientConfig) -> Result<Self> {
        let url = Url::parse(&endpoint.url);
        let mut url =
            url.map_err(|error| Error::invalid("spec.url", format!("bad URL: {error}")))?;
        // People paste the address of the web client.
        if !url.path().trim_end_matches('/').ends_with("/sdk") {
            url.set_path("/sdk");
        }

        let http = http_client(tls)?;
        Ok(Self {
            http,
            url,
            relays_reads: AtomicBool::new(false),
            endpoint,
            session: Mutex::default(),
        })
    }

    /// The current session. Rejected credentials are not tried again until [`Self::allow_login`],
    /// because a few failures lock the account.
    pub async fn session(&self) -> Result<Arc<Session>> {
        let mut current = self.session.lock().await;
        if let Some(known) = &*current {
            return known.clone();
        }

        let session = self.login().await;
        if session.as_ref().err().is_none_or(|error| error.code == Code::Unauthenticated) {
            *current = Some(session.clone());
        }
        session
    }

    pub async fn allow_login(&self) {
        self.session.lock().await.take_if(|session| session.is_err());
    }

    /// Opens a session. A login that the server rejects fails with `Unauthenticated`.
    async fn login(&self) -> Result<Arc<Session>> {
        let instance = reference("_this", "ServiceInstance", "ServiceInstance");
        let mut session =
            Session { cookie: String::new(), key: String::new(), content: Element::default() };
        let (mut response, _) = self.post(&session, "RetrieveServiceContent", &instance).await?;
        session.content = response.take("returnval").unwrap_or_default();

        let arguments = [
            session.this("sessionManager"),
            tag("userName", &self.endpoint.user),
            tag("password", &self.endpoint.password),
            tag("locale", "en_US"),
        ];
        let (login, cookie) =
            self.post(&session, "Login", &arguments.concat()).await.map_err(|error| {
                if error.code != Code::Denied && error.reason != Some(Reason::InvalidLogin) {
                    return Error { code: Code::Unavailable, ..error };
                }
                let message = format!("the login as \"{}\" failed: {error}", self.endpoint.user);
                Error::new(Code::Unauthenticated, message)
                    .hint("check the user name and the password")
            })?;

        session.cookie = cookie.ok_or_else(|| Error::unavailable("the login gave no session"))?;
        login.text_at("returnval.key").clone_into(&mut session.key);
        Ok(Arc::new(session))
    }

    pub async fn logout(&self) {
        let session = self.session.lock().await.take();
        if let Some(Ok(session)) = session {
            // The server expires the session if this fails.
            let _ = self.post(&session, "Logout", &session.this("sessionManager")).await;
        }
    }

    /// Calls a method and returns its response element. If the session has expired, the call had no
    /// effect, so it is repeated once in a new session.
    pub async fn call(&self, method: &str, arguments: &str) -> Result<Element> {
        let session = self.session().await?;
        match self.call_in(&session, method, arguments).await {
            Err(error) if error.code == Code::PreconditionFailed => {
                let session = self.session().await?;
                self.call_in(&session, method, arguments).await
            }
            result => result,
        }
    }

    /// Calls a method on an object that belongs to a session. Fails with `PreconditionFailed` if
    /// the session has expired.
    pub async fn call_in(
        &self,
        session: &Arc<Session>,
        method: &str,
        arguments: &str,
    ) -> Result<Element> {
        let result = self.post(session, method, arguments).await;
        if result.as_ref().is_err_and(|error| error.code == Code::PreconditionFailed) {
            self.forget(session).await;
        }
        result.map(|(response, _)| response)
    }

    /// Drops a session that has expired, unless a new one has replaced it.
    pub async fn forget(&self, expired: &Arc<Session>) {
        let is_same = |session: &Arc<Session>| Arc::ptr_eq(session, expired);
        self.session.lock().await.take_if(|current| current.as_ref().is_ok_and(is_same));
    }

    /// Sends one SOAP request. Returns the response element, and any session cookie that it sets.
    async fn post(
        &self,
        session: &Session,
        method: &str,
        arguments: &str,
    ) -> Result<(Element, Option<String>)> {
        let body = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\
             <soapenv:Envelope xmlns:soapenv=\"http://schemas.xmlsoap.org/soap/envelope/\" \
             xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\"><soapenv:Body>\
             <{method} xmlns=\"urn:vim25\">{arguments}</{method}></soapenv:Body></soapenv:Envelope>"
        );
        let mut request = self.http.post(self.url.clone()).body(body);
        request = request.header(CONTENT_TYPE, "text/xml; charset=utf-8");
        request = request.header("SOAPAction", format!("urn:vim25/{}", session.version()));
        if !session.cookie.is_empty() {
            request = request.header(COOKIE, &session.cookie);
        }

        let response = request.send().await.map_err(transport_error)?;
        let status = response.status();
        let cookie = session_cookie(&response);
        let unexpected = || {
            Error::unavailable(format!("{} returned {status} without a SOAP response", self.url))
                .hint("check that the URL is that of a running vCenter server or ESXi host")
        };
        // Faults have the status 500.
        if !matches!(status.as_u16(), 200 | 500) {
            return Err(unexpected());
        }

        let body = xml::parse(&read_body(response).await?)?.take("Body");
        let element =
            body.and_then(|body| body.children.into_iter().next()).ok_or_else(unexpected)?;
        match soap_fault(&element) {
            Some(error) => Err(error),
            None => Ok((element, cookie)),
        }
    }

    /// Reads properties of objects of one class. Fails with `NotFound` if one does not exist.
    pub async fn retrieve(
        &self,
        class: &str,
        ids: &[&str],
        paths: &[&str],
    ) -> Result<Vec<Properties>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }

        let object = |id: &&str| format!("<objectSet>{}</objectSet>", reference("obj", class, id));
        let spec = property_set(class, paths) + &ids.iter().map(object).collect::<String>();
        self.retrieve_spec(&spec).await
    }

    /// Reads the properties that the content of a `PropertyFilterSpec` selects.
    pub async fn retrieve_spec(&self, spec: &str) -> Result<Vec<Properties>> {
        let this = self.session().await?.this("propertyCollector");
        let options = tag("maxObjects", PAGE);
        let arguments = format!("{this}<specSet>{spec}</specSet><options>{options}</options>");
        let mut response = self.call("RetrievePropertiesEx", &arguments).await?;

        let mut found = Vec::new();
        for _ in 0..PAGES_MAX {
            let mut page = response.take("returnval").unwrap_or_default();
            let token = page.take("token").filter(|token| !token.text.is_empty());
            found.extend(page.children.into_iter().map(properties));

            let Some(token) = token else { return Ok(found) };
            let arguments = format!("{this}{}", tag("token", token.text));
            response = self.call("ContinueRetrievePropertiesEx", &arguments).await?;
        }
        Err(Error::unavailable("a result of the hypervisor does not end"))
    }

    pub async fn get(&self, class: &str, id: &str, paths: &[&str]) -> Result<Properties> {
        let found = self.retrieve(class, &[id], paths).await?.pop();
        found.ok_or_else(|| Error::unavailable(format!("the hypervisor did not return {id}")))
    }

    /// Calls a method that returns a task, waits for the task, and returns its result.
    pub async fn run_task(&self, method: &str, arguments: &str) -> Result<String> {
        let response = self.call(method, arguments).await?;
        let mut backoff = Backoff::new(TASK_POLL_MIN, TASK_POLL_MAX);
        loop {
            let task = self.get("Task", response.text_at("returnval"), &["info"]).await;
            // Whatever the reason, the outcome of the task is unknown.
            let mut task = task.map_err(|error| Error { code: Code::Unavailable, ..error })?;
            let info = task.values.remove("info").unwrap_or_default();

            match info.text_at("state") {
                "success" => return Ok(info.text_at("result").to_owned()),
                "error" => {
                    let class = info.at("error.fault").map_or("", |fault| fault.class.as_str());
                    return Err(fault(class, info.text_at("error.localizedMessage")));
                }
                "queued" | "running" => tokio::time::sleep(backoff.next_delay()).await,
                _ => return Err(Error::unavailable("the hypervisor reports no state of a task")),
            }
        }
    }
}

pub(crate) fn http_client(tls: ClientConfig) -> Result<reqwest::Client> {
    let policy = Policy {
        trust: Trust::Custom(Box::new(tls)),
        proxy: Proxy::None,
        addresses: Addresses::Any,
        redirects: Redirects::None,
        timeouts: Timeouts {
            connect: Some(CONNECT_TIMEOUT),
            read: Some(READ_TIMEOUT),
            ..Timeouts::default()
        },
    };
    policy.client().map_err(|error| Error::internal(error.to_string()))
}

/// The `propSet` element of a filter.
pub(crate) fn property_set(class: &str, paths: &[&str]) -> String {
    let paths: String = paths.iter().map(|path| tag("pathSet", path)).collect();
    format!("<propSet>{}{paths}</propSet>", tag("type", class))
}

/// Reads an `ObjectContent` or an `ObjectUpdate`. A removed property has an empty value.
pub(crate) fn properties(mut content: Element) -> Properties {
    let object = content.take("obj").unwrap_or_default();
    let is_value = |child: &Element| matches!(child.name.as_str(), "propSet" | "changeSet");
    let values = content.children.into_iter().filter(is_value).map(|mut property| {
        (property.text_at("name").to_owned(), property.take("val").unwrap_or_default())
    });
    Properties { class: object.target, id: object.text, values: values.collect() }
}

/// The fault of a response. The property collector reports an expired session per property.
fn soap_fault(response: &Element) -> Option<Error> {
    if response.name == "Fault" {
        let detail = response.at("detail").and_then(|detail| detail.children.first());
        let class =
            detail.map_or(
                "",
                |detail| if detail.class.is_empty() { &detail.name } else { &detail.class },
            );
        return Some(fault(class, response.text_at("faultstring")));
    }

    let missing = response.at("returnval.objects.missingSet.fault.fault")?;
    (missing.class == "NotAuthenticated").then(|| fault(&missing.class, ""))
}

fn fault(class: &str, message: &str) -> Error {
    let class = class.strip_suffix("Fault").filter(|rest| !rest.is_empty()).unwrap_or(class);
    let code = match class {
        "NotAuthenticated" => Code::PreconditionFailed,
        "ManagedObjectNotFound" => Code::NotFound,
        "NoPermission" => Code::Denied,
        "NotSupported" | "RestrictedVersion" | "MethodNotFound" => Code::Unsupported,
        // Another task has the VM, such as one that an earlier gateway started.
        "TaskInProgress" => Code::Unavailable,
        _ => Code::Conflict,
    };

    let message: String = message.chars().filter(|c| !c.is_control()).take(500).collect();
    let class = novacron_model::text::excerpt(class);
    let message = message.trim_end_matches('.');
    let separator = if message.is_empty() { "" } else { ": " };
    let error = Error::new(code, format!("vSphere reports {class}{separator}{message}"));

    let is_invalid_login = class.contains("InvalidLogin") || message.contains("InvalidLogin");
    if is_invalid_login { error.with_reason(Reason::InvalidLogin) } else { error }
}

fn session_cookie(response: &Response) -> Option<String> {
    let values = response.headers().get_all(SET_COOKIE).iter();
    let mut cookies = values.filter_map(|value| value.to_str().ok()?.split(';').next());
    cookies.find(|cookie| cookie.starts_with("vmware_soap_session=")).map(str::to_owned)
}

async fn read_body(response: Response) -> Result<Vec<u8>> {
    let body = novacron_http::read_body(response, RESPONSE_BYTES_MAX as u64).await;
    body.map_err(|error| match error {
        BodyError::TooLarge => {
            let limit = RESPONSE_BYTES_MAX >> 20;
            Error::unavailable(format!("a response is larger than {limit} MiB"))
        }
        BodyError::Transport(error) => transport_error(error),
    })
}

pub(crate) fn transport_error(error: reqwest::Error) -> Error {
    Error::unavailable(format!("the connection failed: {}", root_cause(error)))
}
