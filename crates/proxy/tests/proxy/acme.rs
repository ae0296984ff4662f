//! Orders that an ACME server refuses.

use std::time::Duration;

use novacron_proxy::acme::{AccountSecret, Directory, Order, generate_key};

use crate::target_tls::serve;

#[tokio::test]
async fn a_refusal_carries_the_delay_that_the_server_asks_for() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let server = serve(&issued.cert, &issued.signing_key).await;
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, issued.cert.pem()).unwrap();
    for (path, expected) in [("limited", Some(Duration::from_hours(2))), ("other", None)] {
        let url = format!("https://{}/{path}", server.address);
        let directory = Directory { url, ca_file: Some(ca.path().to_owned()) };
        let account = AccountSecret::Key(generate_key().unwrap());
        let error = Order::start(&directory, account, None, &[]).await.err().unwrap();
        assert_eq!(error.retry_after, expected, "{}", error.message);
    }
}
