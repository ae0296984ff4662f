//! Detects PostgreSQL URLs whose server certificate is not verified.

use std::net::IpAddr;

use sqlx::postgres::{PgConnectOptions, PgSslMode};

use crate::Database;

/// A warning if `url` names a remote server without `sslmode=verify-full`. The driver parses the
/// URL, so `PGSSLMODE`, `PGHOST` and the `host` parameter count as they do for a connection.
pub fn tls_warning(url: &str) -> Option<String> {
    let options: PgConnectOptions = url.parse().ok()?;
    let host = options.get_host().trim_start_matches('[').trim_end_matches(']');
    let is_local = options.get_socket().is_some()
        || host.starts_with('/')
        || host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());

    let weakness = match options.get_ssl_mode() {
        _ if is_local => return None,
        PgSslMode::VerifyFull => return None,
        PgSslMode::VerifyCa => "does not verify the server's host name",
        PgSslMode::Require => "does not verify the server's certificate",
        _ => "may be unencrypted and does not verify the server's certificate",
    };

    Some(format!(
        "the connection to {} {weakness}; add sslmode=verify-full to the URL, and \
         sslrootcert=FILE for a private CA",
        Database::redact_url(url)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_server_without_full_verification_is_reported() {
        for rest in [
            "db.example.org/n",
            "db.example.org/n?sslmode=require",
            "db.example.org/n?sslmode=verify-ca",
            "[2001:db8::1]:5432/n?sslmode=disable",
            "localhost/n?host=db.example.org",
        ] {
            let warning = tls_warning(&format!("postgres://u:SECRET@{rest}")).expect(rest);
            assert!(warning.contains("verify-full") && !warning.contains("SECRET"), "{warning}");
        }
    }

    #[test]
    fn local_and_verified_servers_are_not_reported() {
        for rest in [
            "db.example.org/n?sslmode=verify-full",
            "localhost/n",
            "127.0.0.1:5433/n",
            "[::1]/n",
            "db/n?host=/run/postgresql",
        ] {
            assert_eq!(tls_warning(&format!("postgresql://u@{rest}")), None, "{rest}");
        }
    }
}
