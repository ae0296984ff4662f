//! Two tenants on one cluster, of whom neither can learn that the other is there.

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::{Answer, Server, Sse};
use crate::permissions::{operations, path_in};

/// Ana administers the organization acme, Bob zeta. Each has a project with something in it.
struct World {
    server: Server,
    ana: String,
    bob: String,
}

async fn world() -> World {
    let server = Server::start().await;
    let mut tokens = Vec::new();
    for (user, organization) in [("ana", "acme"), ("bob", "zeta")] {
        let named = json!({ "meta": { "name": organization }, "spec": {} });
        server.post("/v1/organizations", named).await.expect(StatusCode::CREATED);
        let place = json!({ "organization": organization });
        let token = server.user(user, &[("admin", place)]).await;
        let make = async |path: &str, name: &str, spec: Value| {
            let draft = json!({ "meta": { "name": name }, "spec": spec });
            server.ask(&token, Method::POST, path, &draft).await.expect(StatusCode::CREATED);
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
    World { server, ana, bob }
}

/// What an answer says, but for the names that were asked for.
fn words(answer: &Answer, names: &[&str]) -> String {
    let text = format!("{} {}", answer.status, answer.body);
    names.iter().fold(text, |text, name| text.replace(name, "NAME"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_project_answers_as_one_that_is_not_there() {
    let World { server, bob, .. } = world().await;
    let in_projects = operations().into_iter().filter(|(_, path)| path.contains("{project}"));
    let mut checked = 0;
    for (method, path) in in_projects {
        for name in ["absent", "web", "data", "lan"] {
            let asked = |project: &str| path_in(&path, project).replace("absent", name);
            let ask = async |project: &str| {
                let answer = server.ask(&bob, method.clone(), &asked(project), &json!({})).await;
                words(&answer, &[project])
            };
            let (foreign, none) = (ask("acme:shop").await, ask("acme:none").await);
            assert_eq!(foreign, none, "{method} {path}");
            // Nodes and the like are refused to all tenants, wherever they ask.
            assert!(foreign.starts_with("404") || foreign.starts_with("403"), "{path}: {foreign}");
            checked += 1;
        }
    }
    assert!(checked > 200, "{checked}");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_belongs_to_others_answers_as_what_is_not_there() {
    let World { server, ana, bob } = world().await;
    let grants = server.ask(&ana, Method::GET, "/v1/grants", &json!({})).await.body;
    let grant = grants["items"][0]["meta"]["name"].as_str().unwrap().to_owned();
    let no_grant = "0190a0a0-0000-7000-8000-000000000000";
    for (kind, theirs, none) in [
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
            let ask = async |name: &str| {
                let path = format!("/v1/{kind}/{name}{query}");
                let answer = server.ask(&bob, method.clone(), &path, &json!({})).await;
                words(&answer, &[name])
            };
            let (foreign, nothing) = (ask(theirs).await, ask(none).await);
            assert_eq!(foreign, nothing, "{method} {kind}");
            assert!(!foreign.starts_with('2'), "{method} {kind}: {foreign}");
        }
    }
    // Neither as part of what one makes oneself.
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
        let ask = async |draft: &Value| {
            let answer = server.ask(&bob, Method::POST, path, draft).await;
            words(&answer, &["acme", "ana", "none", "nobody"])
        };
        let none = draft.to_string().replace("acme", "none").replace("\"ana\"", "\"nobody\"");
        let none = serde_json::from_str(&none).unwrap();
        let (foreign, nothing) = (ask(&draft).await, ask(&none).await);
        assert_eq!(foreign, nothing, "{path} {draft}");
        assert!(!foreign.starts_with('2'), "{path}: {foreign}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_watches_and_events_tell_of_nobody_else() {
    let World { server, ana, bob } = world().await;
    let spoken = |text: &str| ["acme", "ana"].iter().any(|word| text.contains(word));
    let mut own = 0;
    for (method, path) in operations() {
        if method != Method::GET || path.contains("{name}") {
            continue;
        }
        let path = path.replace("{project}", "zeta:shop");
        if path == "/v1/watch" {
            continue;
        }
        let answer = server.ask(&bob, method, &path, &json!({})).await;
        let text = answer.body.to_string();
        assert!(!spoken(&text), "{path}: {text}");
        own += usize::from(text.contains("zeta"));
    }
    assert!(own > 5, "Bob sees what is his: {own}");
    let query = "{ projects { items { meta { name } } } users { items { meta { name } } }
        grants { items { spec { user { name } } } } tokens { items { meta { name } } }
        organizations { items { meta { name } } } }";
    let answer = server.ask(&bob, Method::POST, "/graphql", &json!({ "query": query })).await;
    assert!(!spoken(&answer.body.to_string()), "{}", answer.body);
    assert_eq!(answer.body["data"]["users"]["items"].as_array().unwrap().len(), 2);

    let open = server.anonymous(Method::GET, "/v1/watch?project=zeta:shop").bearer_auth(&bob);
    let mut watch = Sse::of(open.send().await.unwrap());
    let change = async |token: &str, organization: &str| {
        let draft = |name: &str| json!({ "meta": { "name": name }, "spec": {} });
        let networks = format!("/v1/projects/{organization}:shop/networks");
        let project = format!("{organization}:more");
        for (path, name) in [(networks.as_str(), "more"), ("/v1/projects", &project)] {
            server.ask(token, Method::POST, path, &draft(name)).await.expect(StatusCode::CREATED);
        }
        let path = format!("/v1/projects/{project}");
        assert_eq!(server.ask(token, Method::DELETE, &path, &json!({})).await.status, 204);
    };
    let mut synced = false;
    loop {
        let event = watch.next().await.unwrap();
        assert!(!spoken(&event.data.to_string()), "{event:?}");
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
async fn an_organizations_admin_manages_what_is_its_own_and_gives_no_more() {
    let World { server, ana, .. } = world().await;
    let ask =
        async |method: Method, path: &str, body: Value| server.ask(&ana, method, path, &body).await;
    let give = async |role: &str, user: &str, place: Value| {
        let mut spec = place;
        spec["role"] = role.into();
        spec["user"] = json!({ "name": user });
        ask(Method::POST, "/v1/grants", json!({ "meta": {}, "spec": spec })).await
    };
    let team = json!({ "project": "acme:shop" });
    give("member", "acme-2", team.clone()).await.expect(StatusCode::CREATED);
    give("member", "acme-2", team.clone()).await.problem(409, "");
    give("member", "acme-2", json!({})).await.problem(403, "");
    ask(Method::PATCH, "/v1/users/acme-2", json!({ "spec": { "disabled": true } }))
        .await
        .expect(StatusCode::OK);
    let moved = json!({ "spec": { "organization": null } });
    ask(Method::PATCH, "/v1/users/acme-2", moved).await.problem(422, "spec.organization");
    // Who may do more than she does is not hers to speak for.
    server.grant("operator", "acme-2", &json!({})).await;
    let token = json!({ "meta": { "name": "x" }, "spec": { "user": { "name": "acme-2" } } });
    ask(Method::POST, "/v1/tokens", token).await.problem(403, "");
    for (path, spec) in [
        ("/v1/organizations", json!({})),
        ("/v1/roles", json!({ "permissions": ["*:*"] })),
        ("/v1/pools", json!({})),
        ("/v1/projects/acme:shop/networks", json!({ "kind": "bridge", "bridge": "br0" })),
        ("/v1/projects/acme:shop/images", json!({ "source": { "url": "http://127.0.0.1/" } })),
    ] {
        ask(Method::POST, path, json!({ "meta": { "name": "x" }, "spec": spec }))
            .await
            .problem(403, "");
    }
    let pools = ask(Method::GET, "/v1/pools", json!({})).await.expect(StatusCode::OK);
    assert_eq!(pools["items"][0]["meta"]["name"], "default");
    assert_eq!(pools["items"][0]["status"]["nodes"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_that_is_taken_back_ends_streams_and_opens_nothing() {
    let World { server, .. } = world().await;
    let team = json!({ "project": "acme:shop" });
    let eva = server.user("eva", &[]).await;
    let grant = server.grant("viewer", "eva", &team).await;
    let path = "/v1/projects/acme:shop/networks";
    let open = server.anonymous(Method::GET, &format!("{path}?watch=true")).bearer_auth(&eva);
    let mut watch = Sse::of(open.send().await.unwrap());
    watch.until("synced").await;
    server.delete(&format!("/v1/grants/{grant}")).await;
    while watch.next().await.is_some() {}
    server.ask(&eva, Method::GET, path, &json!({})).await.problem(404, "");
    // Neither does one outlive its project.
    let empty = json!({ "meta": { "name": "zeta:empty" }, "spec": {} });
    server.post("/v1/projects", empty.clone()).await.expect(StatusCode::CREATED);
    server.grant("admin", "eva", &json!({ "project": "zeta:empty" })).await;
    assert_eq!(server.delete("/v1/projects/zeta:empty").await.status, StatusCode::NO_CONTENT);
    server.post("/v1/projects", empty).await.expect(StatusCode::CREATED);
    let again = "/v1/projects/zeta:empty/networks";
    server.ask(&eva, Method::GET, again, &json!({})).await.problem(404, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_can_have_fewer_rights_than_its_user() {
    let World { server, ana, .. } = world().await;
    let make = async |name: &str, spec: Value| {
        let draft = json!({ "meta": { "name": name }, "spec": spec });
        let made = server.ask(&ana, Method::POST, "/v1/tokens", &draft).await;
        made.expect(StatusCode::CREATED)["secret"].as_str().unwrap().to_owned()
    };
    let looks = make("looks", json!({ "role": "viewer" })).await;
    let shop = make("shop", json!({ "project": "acme:shop" })).await;
    let status = async |token: &str, method: Method, path: &str, body: Value| {
        server.ask(token, method, path, &body).await.status.as_u16()
    };
    let networks = "/v1/projects/acme:shop/networks";
    let draft = |name: &str| json!({ "meta": { "name": name }, "spec": {} });
    assert_eq!(status(&looks, Method::GET, networks, json!({})).await, 200);
    assert_eq!(status(&looks, Method::POST, networks, draft("a")).await, 403);
    assert_eq!(status(&shop, Method::POST, networks, draft("a")).await, 201);
    assert_eq!(status(&shop, Method::POST, "/v1/projects", draft("acme:b")).await, 404);
    for path in ["/v1/tokens", "/v1/sign-in-links"] {
        assert_eq!(status(&shop, Method::POST, path, draft("more")).await, 403, "{path}");
    }
    // Also one of somebody whom nothing limits.
    let spec = json!({ "meta": { "name": "plain" }, "spec": { "role": "viewer" } });
    let plain = server.post("/v1/tokens", spec).await.expect(StatusCode::CREATED);
    let plain = plain["secret"].as_str().unwrap();
    assert_eq!(status(plain, Method::GET, "/v1/nodes", json!({})).await, 200);
    assert_eq!(status(plain, Method::POST, "/v1/pools", draft("a")).await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn there_is_no_way_around() {
    let World { server, ana, .. } = world().await;
    let ask = async |token: &str, method: Method, path: &str, body: Value| {
        server.ask(token, method, path, &body).await
    };
    let draft = |name: &str, spec: Value| json!({ "meta": { "name": name }, "spec": spec });
    let bridge = draft("b", json!({ "kind": { "bridge": null }, "bridge": "br0" }));
    ask(&ana, Method::POST, "/v1/projects/acme:shop/networks", bridge).await.problem(403, "");
    // Taken or not.
    for name in ["root", "bob", "free"] {
        let user = draft(name, json!({ "organization": "acme" }));
        ask(&ana, Method::POST, "/v1/users", user).await.problem(422, "meta.name");
    }
    // A token for one project knows nothing of what else its user has, nor he of other projects by it.
    let only = draft("only", json!({ "project": "acme:shop" }));
    let only = ask(&ana, Method::POST, "/v1/tokens", only).await.expect(StatusCode::CREATED);
    let only = only["secret"].as_str().unwrap();
    let tokens = ask(only, Method::GET, "/v1/tokens", json!({})).await.expect(StatusCode::OK);
    assert_eq!(tokens["items"], json!([]));
    ask(only, Method::DELETE, "/v1/tokens/ana.ci", json!({})).await.problem(404, "");
    for project in ["zeta:shop", "zeta:none"] {
        let token = draft("x", json!({ "project": project }));
        ask(&ana, Method::POST, "/v1/tokens", token).await.problem(404, "");
    }
    // What others do with a token that opens more than one project is not hers to begin.
    let other = |spec: Value| {
        let mut spec = spec;
        spec["user"] = json!({ "name": "acme-2" });
        draft("other", spec)
    };
    ask(&ana, Method::POST, "/v1/tokens", other(json!({}))).await.problem(403, "");
    let project = other(json!({ "project": "acme:shop" }));
    ask(&ana, Method::POST, "/v1/tokens", project).await.expect(StatusCode::CREATED);
    // Who may change roles does not come to everything by it, and a crumb of a role tells of no tenant.
    let editor = json!({ "permissions": ["role:update", "system:metrics"] });
    server.post("/v1/roles", draft("editor", editor)).await.expect(StatusCode::CREATED);
    let eva = server.user("eva", &[("editor", json!({}))]).await;
    let all = json!({ "spec": { "permissions": ["*:*"] } });
    ask(&eva, Method::PATCH, "/v1/roles/editor", all).await.problem(403, "");
    let projects = ask(&eva, Method::GET, "/v1/projects", json!({})).await;
    assert_eq!(projects.expect(StatusCode::OK)["items"], json!([]));
    // Nobody shuts out who may do more.
    server.grant("operator", "acme-2", &json!({})).await;
    ask(&ana, Method::DELETE, "/v1/users/acme-2", json!({})).await.problem(403, "");
}
