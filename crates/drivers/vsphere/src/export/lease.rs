//! Exports a disk of a stopped VM or of a snapshot under an `HttpNfcLease`, as an OVF export does.
//! The data comes from the VM's host, whose certificate the lease names.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest;
use futures::{StreamExt, TryStreamExt};
use novacron_driver::remote::Extents;
use novacron_model::{Error, Result};
use reqwest::Url;
use reqwest::header::COOKIE;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use tokio::time::Instant;
use tokio_util::io::StreamReader;

use super::source::devices;
use super::stream_optimized::Decoder;
use crate::objects::{VM, disk_size};
use crate::snapshots::SNAPSHOT;
use crate::soap::{Client, http_client, transport_error};
use crate::xml::{Element, reference, tag};

const LEASE: &str = "HttpNfcLease";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A lease expires after five minutes without a report of progress.
const RENEWAL_INTERVAL: Duration = Duration::from_mins(1);

/// Exports the disk as it was at the snapshot with this ID, or else as it is.
pub(super) async fn export<'a>(
    client: &'a Client,
    vm: &str,
    snapshot: Option<&str>,
    key: &str,
) -> Result<Extents<'a>> {
    let (method, class, id) = match snapshot {
        Some(snapshot) => ("ExportSnapshot", SNAPSHOT, snapshot),
        None => ("ExportVm", VM, vm),
    };

    let config =
        client.get(class, id, &["config"]).await?.values.remove("config").unwrap_or_default();
    let devices = devices(&config);
    let disk = devices.iter().find(|device| device.text_at("key") == key);
    let disk = disk.ok_or_else(|| Error::conflict("a disk of the source has been removed"))?;

    let lease = client.call(method, &reference("_this", class, id)).await?;
    let lease = lease.text_at("returnval");
    let this = reference("_this", LEASE, lease);

    let opened = async {
        let info = wait_until_ready(client, lease).await?;
        let body = download(client, device_url(&info, disk, devices)?).await?.bytes_stream();
        let input = StreamReader::new(Box::pin(body.map_err(std::io::Error::other)));
        Decoder::new(input, disk_size(disk).0).await
    };
    let decoder = end_on_error(client, &this, opened.await).await?;

    let extents = futures::stream::try_unfold(
        (decoder, Instant::now()),
        move |(mut decoder, mut renewed)| {
            let this = this.clone();
            async move {
                if renewed.elapsed() > RENEWAL_INTERVAL {
                    let progress = this.clone() + &*tag("percent", 50);
                    let response = client.call("HttpNfcLeaseProgress", &progress).await;
                    end_on_error(client, &this, response).await?;
                    renewed = Instant::now();
                }

                let Some(extent) = end_on_error(client, &this, decoder.next().await).await? else {
                    return client.call("HttpNfcLeaseComplete", &this).await.map(|_| None);
                };
                Ok(Some((extent, (decoder, renewed))))
            }
        },
    );
    Ok(extents.boxed())
}

/// The VM cannot be started while it has a lease.
async fn end_on_error<T>(client: &Client, this: &str, result: Result<T>) -> Result<T> {
    if result.is_err() {
        // Otherwise the lease ends with the session, or expires.
        let _ = client.call("HttpNfcLeaseAbort", this).await;
    }
    result
}

async fn wait_until_ready(client: &Client, id: &str) -> Result<Element> {
    loop {
        let mut lease = client.get(LEASE, id, &["state", "info", "error"]).await?;
        match lease.text("state") {
            "initializing" => tokio::time::sleep(POLL_INTERVAL).await,
            "ready" => return Ok(lease.values.remove("info").unwrap_or_default()),
            _ => {
                let error = lease.values.remove("error").unwrap_or_default();
                let reason = novacron_model::text::excerpt(error.text_at("localizedMessage"));
                return Err(Error::conflict(format!("vSphere cannot export the VM: {reason}")));
            }
        }
    }
}

/// The key of a disk's URL is `/VM/CONTROLLER-CLASS BUS:UNIT`, without the space.
fn device_url<'a>(info: &'a Element, disk: &Element, devices: &[Element]) -> Result<&'a Element> {
    let controller =
        devices.iter().find(|other| other.text_at("key") == disk.text_at("controllerKey"));
    let place = controller.map(|controller| {
        let bus = controller.text_at("busNumber");
        let unit = disk.text_at("unitNumber");
        format!("/{}{bus}:{unit}", controller.class)
    });

    let mut urls = info.named("deviceUrl");
    let url = place.and_then(|place| urls.find(|url| url.text_at("key").ends_with(&place)));
    url.ok_or_else(|| Error::conflict("vSphere's export lacks a disk of the VM"))
}

async fn download(client: &Client, device: &Element) -> Result<reqwest::Response> {
    let invalid = || Error::conflict("vSphere's export has an invalid URL");
    // A host that does not know its own address writes `*`.
    let own = format!("://{}/", client.url.authority());
    let url =
        Url::parse(&device.text_at("url").replacen("://*/", &own, 1)).map_err(|_| invalid())?;
    if url.scheme() != "https" {
        return Err(invalid());
    }

    // The session's cookie goes only to the server that has issued it.
    let request = if url.authority() == client.url.authority() {
        client.http.get(url).header(COOKIE, client.session().await?.cookie.as_str())
    } else {
        http_client(pinned(device.text_at("sslThumbprint"))?)?.get(url)
    };
    let response = request.send().await.map_err(transport_error)?;
    response.error_for_status().map_err(transport_error)
}

pub(super) fn pinned(thumbprint: &str) -> Result<ClientConfig> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| Error::internal(error.to_string()))?;

    let verifier = Arc::new(Thumbprint { hex: thumbprint.replace(':', ""), provider });
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

/// Accepts the one certificate with this SHA-1 or SHA-256 digest.
#[derive(Debug)]
struct Thumbprint {
    hex: String,
    provider: Arc<CryptoProvider>,
}

type Verified<T> = std::result::Result<T, rustls::Error>;

impl ServerCertVerifier for Thumbprint {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Verified<ServerCertVerified> {
        let matches =
            [&digest::SHA256, &digest::SHA1_FOR_LEGACY_USE_ONLY].iter().any(|algorithm| {
                let hash = digest::digest(algorithm, certificate);
                let bytes: Vec<_> =
                    hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
                self.hex.eq_ignore_ascii_case(&bytes.concat())
            });

        let other = || rustls::Error::General("the host's certificate is not the lease's".into());
        matches.then(ServerCertVerified::assertion).ok_or_else(other)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Verified<HandshakeSignatureValid> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
