//! A file server for tests, with or without TLS, and a private certificate authority for it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::new(vec![]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn issue(&self, host: &str) -> (Certificate, KeyPair) {
        let key = KeyPair::generate().unwrap();
        let own = CertificateParams::new(vec![host.to_owned()]).unwrap();
        (own.signed_by(&key, &self.0).unwrap(), key)
    }

    /// A TLS configuration with a certificate from this CA.
    pub fn server_config(&self, host: &str) -> ServerConfig {
        let (certificate, key) = self.issue(host);
        let certificate = certificate.der().clone();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .unwrap()
    }
}

/// Serves until the test's process exits. `content` gets a request's target, and returns `None` for
/// a 404.
pub fn serve(
    listener: TcpListener,
    tls: Option<ServerConfig>,
    content: impl Fn(&str) -> Option<Vec<u8>> + Send + Sync + 'static,
) {
    let (tls, content) = (tls.map(Arc::new), Arc::new(content));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (tls, content) = (tls.clone(), content.clone());
            std::thread::spawn(move || {
                let Some(tls) = tls else { return respond(&mut stream, &*content) };
                let mut stream = StreamOwned::new(ServerConnection::new(tls).unwrap(), stream);
                respond(&mut stream, &*content);
                stream.conn.send_close_notify();
                let _sent = stream.flush();
            });
        }
    });
}

/// Serves the requests of one connection. Ignores errors: a client may reject the certificate.
fn respond(stream: &mut (impl Read + Write), content: &impl Fn(&str) -> Option<Vec<u8>>) {
    let mut stream = BufReader::new(stream);
    loop {
        let head = (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let head: Vec<String> = head.collect();
        let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else { return };
        let file = content(target);
        let status = if file.is_some() { "200 OK" } else { "404 Not Found" };
        let body = file.unwrap_or_default();
        let stream = stream.get_mut();
        let _sent = write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n", body.len());
        let _sent = stream.write_all(&body).and_then(|()| stream.flush());
    }
}

/// A file of the package mirror of `cargo xtask guest cloudimage`.
pub fn mirror_file(mirror: &std::path::Path, target: &str) -> Option<Vec<u8>> {
    // apt encodes these characters of a version.
    let name =
        target.rsplit('/').next()?.replace("%2b", "+").replace("%7e", "~").replace("%25", "%");
    std::fs::read(mirror.join(name)).ok()
}
