//! Tenant isolation: neither of two tenants can learn that the other exists.

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{ApiResponse, Server, Sse};
use crate::permissions::{operations, path_in};

/// Ana administers the organization acme, Bob zeta. Each has a project with something in it.
struct Fixture {
    server: Server,
    ana: String,
    bob: String,
}

async fn fixture() -> Fixture {
    let server = Server::start().await;
    let mut tokens = Vec::new();
    for (user, organization) in [("ana", "acme"), ("bob", "zeta")] {
        let named = json!({ "meta": { "name": organization }, "spec": {} });
        server.post("/v1/organizations", named).await.expect(StatusCode::CREATED);
        let scope = json!({ "organization": organization });
        let token = server.user(user, &[("admin", scope)]).await;
        let make = async |path: &str, name: &str, spec: Value| {
            let draft = json!({ "meta": { "name": name }, "spec": spec });
            server.send_as(&token, Method::POST, path, &draft).await.expect(StatusCode::CREATED);
        };
        let project = format!("{organization}:shop");
        make("/v1/projects", &project, json!({})).await;
        let within = |kind: &str| format!("/v1/projects/{project}/{kind}");
        make(&within("networks"), "lan", json!({})).await;
        make(&within("vms"), "web", json!({})).await;
        make(&within("volumes"), "data", json!({ "size": 1 << 20 })).await;
        make("/v1/tokens", "ci", json!({})).await;
        make("/v1/users", &format!("{organization}-2"), json!({ "organization": organization }))
            .await;
        tokens.push(token);
    }
    let [ana, bob] = tokens.try_into().unwrap();
    Fixture { server, ana, bob }
}

/// A response's status and body, with the requested names masked.
fn normalized(reply: &ApiResponse, names: &[&str]) -> String {
    let text = format!("{} {}", reply.status, reply.body);
    names.iter().fold(text, |text, name| text.replace(name, "NAME"))
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_project_is_indistinguishable_from_a_missing_one() {
    let Fixture { server, bob, .. } = fixture().await;
    let in_projects = operations().into_iter().filter(|(_, path)| path.contains("{project}"));
    let mut checked = 0;
    for (method, path) in in_projects {
        for name in ["absent", "web", "data", "lan"] {
            let path_for = |project: &str| path_in(&path, project).replace("absent", name);
            let send_as = async |project: &str| {
                let reply =
                    server.send_as(&bob, method.clone(), &path_for(project), &json!({})).await;
                normalized(&reply, &[project])
            };
            let (foreign, none) = (send_as("acme:shop").await, send_as("acme:none").await);
            assert_eq!(foreign, none, "{method} {path}");
            // Cluster-scoped operations are denied to all tenants, in any project.
            assert!(foreign.starts_with("404") || foreign.starts_with("403"), "{path}: {foreign}");
            checked += 1;
        }
    }
    assert!(checked > 200, "{checked}");
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_objects_are_indistinguishable_from_missing_ones() {
    let Fixture { server, ana, bob } = fixture().await;
    let grants = server.send_as(&ana, Method::GET, "/v1/grants", &json!({})).await.body;
    let grant = grants["items"][0]["meta"]["name"].as_str().unwrap().to_owned();
    let no_grant = "0190a0a0-0000-7000-8000-000000000000";
    for (kind, existing, none) in [
        ("organizations", "acme", "none"),
        ("projects", "acme:shop", "acme:none"),
        ("users", "ana", "none"),
        ("users", "acme-2", "none"),
        ("tokens", "ana.ci", "ana.none"),
        ("grants", &grant, no_grant),
    ] {
        for (method, query) in [
            (Method::GET, ""),
            (Method::PATCH, ""),
            (Method::DELETE, ""),
            (Method::DELETE, "?dry_run=true"),
        ] {
            let send_as = async |name: &str| {
                let path = format!("/v1/{kind}/{name}{query}");
                let reply = server.send_as(&bob, method.clone(), &path, &json!({})).await;
                normalized(&reply, &[name])
            };
            let (foreign, nothing) = (send_as(existing).await, send_as(none).await);
            assert_eq!(foreign, nothing, "{method} {kind}");
            assert!(!foreign.starts_with('2'), "{method} {kind}: {foreign}");
        }
    }
    // References in a new object reveal nothing either.
    for (path, draft) in [
        ("/v1/projects", json!({ "meta": { "name": "acme:mine" }, "spec": {} })),
        ("/v1/users", json!({ "meta": { "name": "x" }, "spec": { "organization": "acme" } })),
        ("/v1/tokens", json!({ "meta": { "name": "x" }, "spec": { "user": { "name": "ana" } } })),
        (
            "/v1/grants",
            json!({ "meta": {}, "spec": {
            "role": "viewer", "user": { "name": "ana" }, "project": "zeta:shop" } }),
        ),
        (
            "/v1/grants",
            json!({ "meta": {}, "spec": {
            "role": "admin", "user": { "name": "bob" }, "organization": "acme" } }),
        ),
    ] {
        let send_as = async |draft: &Value| {
            let reply = server.send_as(&bob, Method::POST, path, draft).await;
            normalized(&reply, &["acme", "ana", "none", "nobody"])
        };
        let none = draft.to_string().replace("acme", "none").replace("\"ana\"", "\"nobody\"");
        let none = serde_json::from_str(&none).unwrap();
        let (foreign, nothing) = (send_as(&draft).await, send_as(&none).await);
        assert_eq!(foreign, nothing, "{path} {draft}");
        assert!(!foreign.starts_with('2'), "{path}: {foreign}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_watches_and_events_reveal_no_other_tenant() {
    let Fixture { server, ana, bob } = fixture().await;
    // "ana" is also part of words such as "manages".
    let mentions_acme = |text: &str| {
        text.contains("acme") || text.split(|c: char| !c.is_alphabetic()).any(|word| word == "ana")
    };
    let mut own = 0;
    for (method, path) in operations() {
        if method != Method::GET || path.contains("{name}") {
            continue;
        }
        let path = path.replace("{project}", "zeta:shop");
        if path == "/v1/watch" {
            continue;
        }
        let reply = server.send_as(&bob, method, &path, &json!({})).await;
        let text = reply.body.to_string();
        assert!(!mentions_acme(&text), "{path}: {text}");
        own += usize::from(text.contains("zeta"));
    }
    assert!(own > 5, "Bob sees his own objects: {own}");
    let query = "{ projects { items { meta { name } } } users { items { meta { name } } }
        grants { items { spec { user { name } } } } tokens { items { meta { name } } }
        organizations { items { meta { name } } } }";
    let reply = server.send_as(&bob, Method::POST, "/graphql", &json!({ "query": query })).await;
    assert!(!mentions_acme(&reply.body.to_string()), "{}", reply.body);
    assert_eq!(reply.body["data"]["users"]["items"].as_array().unwrap().len(), 2);

    let open = server.anonymous(Method::GET, "/v1/watch?project=zeta:shop").bearer_auth(&bob);
    let mut watch = Sse::of(open.send().await.unwrap());
    let change = async |token: &str, organization: &str| {
        let draft = |name: &str| json!({ "meta": { "name": name }, "spec": {} });
        let networks = format!("/v1/projects/{organization}:shop/networks");
        let project = format!("{organization}:more");
        for (path, name) in [(networks.as_str(), "more"), ("/v1/projects", &project)] {
            server
                .send_as(token, Method::POST, path, &draft(name))
                .await
                .expect(StatusCode::CREATED);
        }
        let path = format!("/v1/projects/{project}");
        assert_eq!(server.send_as(token, Method::DELETE, &path, &json!({})).await.status, 204);
    };
    let mut synced = false;
    loop {
        let event = watch.next().await.unwrap();
        assert!(!mentions_acme(&event.data.to_string()), "{event:?}");
        if event.name == "synced" && !synced {
            synced = true;
            change(&ana, "acme").await;
            change(&bob, "zeta").await;
        }
        if event.name == "gone" && event.data["name"] == "zeta:more" {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn organization_admin_is_confined_to_the_organization() {
    let Fixture { server, ana, .. } = fixture().await;
    let send_as = async |method: Method, path: &str, body: Value| {
        server.send_as(&ana, method, path, &body).await
    };
    let grant_role = async |role: &str, user: &str, scope: Value| {
        let mut spec = scope;
        spec["role"] = role.into();
        spec["user"] = json!({ "name": user });
        send_as(Method::POST, "/v1/grants", json!({ "meta": {}, "spec": spec })).await
    };
    let team = json!({ "project": "acme:shop" });
    grant_role("member", "acme-2", team.clone()).await.expect(StatusCode::CREATED);
    grant_role("member", "acme-2", team.clone()).await.problem(409, "");
    grant_role("member", "acme-2", json!({})).await.problem(403, "");
    send_as(Method::PATCH, "/v1/users/acme-2", json!({ "spec": { "disabled": true } }))
        .await
        .expect(StatusCode::OK);
    let moved = json!({ "spec": { "organization": null } });
    send_as(Method::PATCH, "/v1/users/acme-2", moved).await.problem(422, "spec.organization");
    // She cannot create a token for a user with more permissions.
    server.grant("operator", "acme-2", &json!({})).await;
    let token = json!({ "meta": { "name": "x" }, "spec": { "user": { "name": "acme-2" } } });
    send_as(Method::POST, "/v1/tokens", token).await.problem(403, "");
    for (path, spec) in [
        ("/v1/organizations", json!({})),
        ("/v1/roles", json!({ "permissions": ["*:*"] })),
        ("/v1/pools", json!({})),
        ("/v1/projects/acme:shop/networks", json!({ "kind": "bridge", "bridge": "br0" })),
        ("/v1/projects/acme:shop/images", json!({ "source": { "url": "http://127.0.0.1/" } })),
    ] {
        send_as(Method::POST, path, json!({ "meta": { "name": "x" }, "spec": spec }))
            .await
            .problem(403, "");
    }
    let pools = send_as(Method::GET, "/v1/pools", json!({})).await.expect(StatusCode::OK);
    assert_eq!(pools["items"][0]["meta"]["name"], "default");
    assert_eq!(pools["items"][0]["status"]["nodes"], json!([]));
    assert_eq!(pools["items"][0]["status"].get("provisioned"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_grant_ends_streams_and_access() {
    let Fixture { server, .. } = fixture().await;
    let team = json!({ "project": "acme:shop" });
    let eva = server.user("eva", &[]).await;
    let grant = server.grant("viewer", "eva", &team).await;
    let path = "/v1/projects/acme:shop/networks";
    let open = server.anonymous(Method::GET, &format!("{path}?watch=true")).bearer_auth(&eva);
    let mut watch = Sse::of(open.send().await.unwrap());
    watch.until("synced").await;
    server.delete(&format!("/v1/grants/{grant}")).await;
    while watch.next().await.is_some() {}
    server.send_as(&eva, Method::GET, path, &json!({})).await.problem(404, "");
    // A grant does not outlive its project.
    let empty = json!({ "meta": { "name": "zeta:empty" }, "spec": {} });
    server.post("/v1/projects", empty.clone()).await.expect(StatusCode::CREATED);
    server.grant("admin", "eva", &json!({ "project": "zeta:empty" })).await;
    assert_eq!(server.delete("/v1/projects/zeta:empty").await.status, StatusCode::NO_CONTENT);
    server.post("/v1/projects", empty).await.expect(StatusCode::CREATED);
    let again = "/v1/projects/zeta:empty/networks";
    server.send_as(&eva, Method::GET, again, &json!({})).await.problem(404, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn token_can_have_fewer_permissions_than_its_user() {
    let Fixture { server, ana, .. } = fixture().await;
    let make = async |name: &str, spec: Value| {
        let draft = json!({ "meta": { "name": name }, "spec": spec });
        let created = server.send_as(&ana, Method::POST, "/v1/tokens", &draft).await;
        created.expect(StatusCode::CREATED)["secret"].as_str().unwrap().to_owned()
    };
    let viewer = make("looks", json!({ "role": "viewer" })).await;
    let shop = make("shop", json!({ "project": "acme:shop" })).await;
    let status = async |token: &str, method: Method, path: &str, body: Value| {
        server.send_as(token, method, path, &body).await.status.as_u16()
    };
    let networks = "/v1/projects/acme:shop/networks";
    let draft = |name: &str| json!({ "meta": { "name": name }, "spec": {} });
    assert_eq!(status(&viewer, Method::GET, networks, json!({})).await, 200);
    assert_eq!(status(&viewer, Method::POST, networks, draft("a")).await, 403);
    assert_eq!(status(&shop, Method::POST, networks, draft("a")).await, 201);
    assert_eq!(status(&shop, Method::POST, "/v1/projects", draft("acme:b")).await, 404);
    for path in ["/v1/tokens", "/v1/sign-in-links"] {
        assert_eq!(status(&shop, Method::POST, path, draft("more")).await, 403, "{path}");
    }
    // A token of a caller with full access can be restricted too.
    let spec = json!({ "meta": { "name": "plain" }, "spec": { "role": "viewer" } });
    let plain = server.post("/v1/tokens", spec).await.expect(StatusCode::CREATED);
    let plain = plain["secret"].as_str().unwrap();
    assert_eq!(status(plain, Method::GET, "/v1/nodes", json!({})).await, 200);
    assert_eq!(status(plain, Method::POST, "/v1/pools", draft("a")).await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn privilege_escalation_is_blocked() {
    let Fixture { server, ana, .. } = fixture().await;
    let send_as = async |token: &str, method: Method, path: &str, body: Value| {
        server.send_as(token, method, path, &body).await
    };
    let draft = |name: &str, spec: Value| json!({ "meta": { "name": name }, "spec": spec });
    let bridge = draft("b", json!({ "kind": { "bridge": null }, "bridge": "br0" }));
    send_as(&ana, Method::POST, "/v1/projects/acme:shop/networks", bridge).await.problem(403, "");
    // The error is the same whether or not the name is taken.
    for name in ["root", "bob", "free"] {
        let user = draft(name, json!({ "organization": "acme" }));
        send_as(&ana, Method::POST, "/v1/users", user).await.problem(422, "meta.name");
    }
    // A project token cannot see its user's other tokens, and creating one reveals no foreign
    // project.
    let only = draft("only", json!({ "project": "acme:shop" }));
    let only = send_as(&ana, Method::POST, "/v1/tokens", only).await.expect(StatusCode::CREATED);
    let only = only["secret"].as_str().unwrap();
    let tokens = send_as(only, Method::GET, "/v1/tokens", json!({})).await.expect(StatusCode::OK);
    assert_eq!(tokens["items"], json!([]));
    send_as(only, Method::DELETE, "/v1/tokens/ana.ci", json!({})).await.problem(404, "");
    for project in ["zeta:shop", "zeta:none"] {
        let token = draft("x", json!({ "project": project }));
        send_as(&ana, Method::POST, "/v1/tokens", token).await.problem(404, "");
    }
    // A token for another user must be restricted to a project.
    let other = |spec: Value| {
        let mut spec = spec;
        spec["user"] = json!({ "name": "acme-2" });
        draft("other", spec)
    };
    send_as(&ana, Method::POST, "/v1/tokens", other(json!({}))).await.problem(403, "");
    let project = other(json!({ "project": "acme:shop" }));
    send_as(&ana, Method::POST, "/v1/tokens", project).await.expect(StatusCode::CREATED);
    // `role:update` allows no privilege escalation, and a minimal system role reveals no tenant.
    let editor = json!({ "permissions": ["role:update", "system:metrics"] });
    server.post("/v1/roles", draft("editor", editor)).await.expect(StatusCode::CREATED);
    let eva = server.user("eva", &[("editor", json!({}))]).await;
    let all = json!({ "spec": { "permissions": ["*:*"] } });
    send_as(&eva, Method::PATCH, "/v1/roles/editor", all).await.problem(403, "");
    let projects = send_as(&eva, Method::GET, "/v1/projects", json!({})).await;
    assert_eq!(projects.expect(StatusCode::OK)["items"], json!([]));
    // An admin cannot delete a user with more permissions.
    server.grant("operator", "acme-2", &json!({})).await;
    send_as(&ana, Method::DELETE, "/v1/users/acme-2", json!({})).await.problem(403, "");
}
