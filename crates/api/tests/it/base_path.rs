//! The console and the API below the path of the public URL.

use reqwest::{Client, StatusCode, header};
use serde_json::json;

use crate::harness::Server;

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_may_remove_the_path_or_pass_it_on() {
    let server = Server::start_with(|config| {
        config.public_url = Some("https://example.org/ops/nova/".to_owned());
        config.console = &[("index.html", br#"<script src="./assets/a.js"></script>"#)];
    })
    .await;
    let client = Client::new();
    for prefix in ["", "/ops/nova"] {
        let url = |path: &str| format!("http://{}{prefix}{path}", server.address);
        let page = client.get(url("/p/default/vms")).header(header::ACCEPT, "text/html").send();
        let page = page.await.unwrap().text().await.unwrap();
        assert_eq!(page, r#"<script src="/ops/nova/assets/a.js"></script>"#);

        let anonymous = client.get(url("/v1/projects")).send().await.unwrap();
        assert_eq!(anonymous.status(), StatusCode::UNAUTHORIZED);
        let name = format!("project-{}", prefix.len());
        let create = client.post(url("/v1/projects")).bearer_auth(&server.token);
        let created = create.json(&json!({"meta": {"name": name}, "spec": {}})).send().await;
        let location = format!("/ops/nova/v1/projects/{name}");
        assert_eq!(created.unwrap().headers()[header::LOCATION], location);

        let out =
            client.delete(url("/v1/session")).bearer_auth(&server.token).send().await.unwrap();
        let cookies: Vec<_> = out.headers().get_all(header::SET_COOKIE).iter().collect();
        assert_eq!(cookies.len(), 2);
        assert!(cookies.iter().all(|line| line.to_str().unwrap().contains("Path=/ops/nova/")));
    }
}
