//! Trust on first use: fetches a cluster's CA certificate and has the user (or a script, with
//! `--fingerprint`) verify it before any secret is sent.

use std::io::IsTerminal;

use crate::client::address::Address;
use crate::client::contexts::Context;
use crate::client::{ApiRequest, Client, body};
use crate::failure::{DENIED, Failure, NOT_FOUND, Result};
use crate::output;
use crate::prompt;
use crate::transport::tls;

/// Size limit of the CA file in bytes; larger than any real certificate chain.
const PEM_MAX: usize = 64 << 10;

/// Returns the CA certificate to pin (PEM), or `None` if the address uses no TLS or the server
/// relies on the system's trust store.
pub async fn authority(address: &Address, expected: Option<&str>) -> Result<Option<String>> {
    if !address.secure {
        return Ok(None);
    }

    let pem = match fetch(address).await {
        // A server with an externally issued certificate has no CA of its own.
        Err(failure) if failure.exit == NOT_FOUND && expected.is_none() => return Ok(None),
        fetched => fetched?,
    };

    let certificates = tls::authorities(&pem)?;
    let found = tls::fingerprint(&certificates[0]);
    match expected {
        Some(expected) if tls::same_fingerprint(expected, &found) => {}
        Some(_) => {
            return Err(Failure::new(
                DENIED,
                format!("fingerprint mismatch for {}", address.authority()),
            )
            .hint(format!("its certificate authority has the SHA-256 fingerprint {found}")));
        }
        None => confirm_fingerprint(address, &found)?,
    }

    // Only the first certificate was verified, so the rest of the file is not trusted.
    Ok(Some(tls::pem(&certificates[0])))
}

fn confirm_fingerprint(address: &Address, found: &str) -> Result<()> {
    output::note(format!(
        "{} presents a certificate authority with the SHA-256 fingerprint\n  {found}\n\
         Compare it with the fingerprint that the daemon printed at startup.",
        address.authority()
    ));
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage("cannot ask for confirmation without a terminal")
            .hint("add --fingerprint with the fingerprint that the daemon printed at startup"));
    }
    prompt::confirm("Do the fingerprints match?", false)
}

async fn fetch(address: &Address) -> Result<String> {
    let client = Client::new(address.endpoint(tls::unverified)?, None);
    let mut content = client.stream(ApiRequest::get("/ca.pem")).await?;

    let mut pem = Vec::new();
    while let Some(bytes) = body::next(&mut content).await? {
        pem.extend_from_slice(&bytes);
        if pem.len() > PEM_MAX {
            return Err(Failure::failed(
                "the server's certificate authority file exceeds the size limit",
            ));
        }
    }

    String::from_utf8(pem)
        .map_err(|_| Failure::failed("the server's certificate authority is not PEM"))
}

/// Tests the context with one request. A missing token yields a remark to print; a wrong token is
/// an error.
pub async fn check(context: &Context) -> Result<&'static str> {
    let client = Client::new(context.endpoint()?, context.token.clone());
    match client.get("/v1/system").await {
        Ok(_) => Ok(""),
        Err(failure) if failure.exit == DENIED && context.token.is_none() => {
            Ok(" without a token; add it again with one to use it")
        }
        Err(failure) => Err(failure),
    }
}
