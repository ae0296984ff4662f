//! A Redfish service whose responses a test chooses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use rcgen::CertifiedKey;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub const SYSTEMS: &str = "/redfish/v1/Systems";
pub const SYSTEM: &str = "/redfish/v1/Systems/1";
pub const RESET: &str = "/redfish/v1/Systems/1/Actions/ComputerSystem.Reset";

#[derive(Default)]
pub struct State {
    /// The status line with any headers, and the body, by path.
    pub responses: BTreeMap<String, (String, String)>,
    /// What the system's resource becomes after a POST.
    pub after_reset: Option<Value>,
    /// How many more resets are refused, as an `iDRAC10` refuses `On` after a power-off. Source:
    /// `power_on_conflict_retry_attempts` in Ironic's `ironic/conf/redfish.py`.
    pub conflicts: usize,
    /// The body of each POST.
    pub resets: Vec<String>,
    pub requests: usize,
}

pub struct Server {
    pub port: u16,
    pub fingerprint: String,
    pub state: Arc<Mutex<State>>,
}

pub fn system(power_state: &str) -> Value {
    json!({"PowerState": power_state, "Actions": {"#ComputerSystem.Reset": {"target": RESET}}})
}

pub fn fingerprint(der: &[u8]) -> String {
    let bytes: Vec<String> = Sha256::digest(der).iter().map(|byte| format!("{byte:02x}")).collect();
    bytes.concat()
}

impl Server {
    /// One system that is on, and accepts a reset without acting on it.
    pub async fn start() -> Self {
        let CertifiedKey { cert, signing_key } = rcgen::generate_simple_self_signed([]).unwrap();
        let key = PrivateKeyDer::Pkcs8(signing_key.serialize_der().into());
        let builder = ServerConfig::builder_with_provider(aws_lc_rs::default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = builder.with_single_cert(vec![cert.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Self { port, fingerprint: fingerprint(cert.der()), state: Arc::default() };
        server.respond(SYSTEMS, "200 OK", &json!({"Members": [{"@odata.id": SYSTEM}]}));
        server.respond(SYSTEM, "200 OK", &system("On"));
        server.respond(RESET, "202 Accepted", &json!({}));
        let state = server.state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let (head, body) = read_request(&mut stream).await;
                let response = state.lock().unwrap().answer(&head, body);
                let _ = stream.write_all(response.as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        });
        server
    }

    pub fn respond(&self, path: &str, status: &str, body: &Value) {
        let response = (status.to_owned(), body.to_string());
        self.state.lock().unwrap().responses.insert(path.to_owned(), response);
    }
}

async fn read_request(stream: impl AsyncRead + Unpin) -> (String, String) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |text| text.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    (head, String::from_utf8(body).unwrap())
}

impl State {
    fn answer(&mut self, head: &str, body: String) -> String {
        self.requests += 1;
        // fencer:sesame
        if !head.contains("authorization: Basic ZmVuY2VyOnNlc2FtZQ==") {
            return "HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\n\r\n".to_owned();
        }
        if head.starts_with("POST") {
            self.resets.push(body);
            if self.conflicts > 0 {
                self.conflicts -= 1;
                let info = json!({"MessageId": "Base.1.18.ActionParameterValueConflict"});
                let error = json!({"error": {"@Message.ExtendedInfo": [info]}}).to_string();
                let length = error.len();
                return format!("HTTP/1.1 409 Conflict\r\ncontent-length: {length}\r\n\r\n{error}");
            }
            if let Some(system) = self.after_reset.take() {
                self.responses.insert(SYSTEM.to_owned(), ("200 OK".to_owned(), system.to_string()));
            }
        }
        let missing = ("404 Not Found".to_owned(), String::new());
        let (status, body) =
            self.responses.get(head.split(' ').nth(1).unwrap()).unwrap_or(&missing);
        format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
    }
}
