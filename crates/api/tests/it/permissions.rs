//! The permission table, and its enforcement for every operation and role.

use std::collections::BTreeMap;
use std::fmt::Write;

use novacron_access::{Permission, Permissions, Reach};
use novacron_api::authz::requirements::{self, Requirement};
use novacron_model::identity::permission::ROLES;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use crate::harness::Server;

/// Every operation of the OpenAPI document that needs a credential.
pub fn operations() -> Vec<(Method, String)> {
    let document: Value = serde_json::from_str(&novacron_api::openapi()).unwrap();
    let mut all = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let open = operation.get("security").is_some_and(|list| *list == json!([]));
            let method = method.to_uppercase().parse::<Method>();
            if let (Ok(method), true, false) = (method, operation.is_object(), open) {
                all.push((method, path.clone()));
            }
        }
    }
    assert!(all.len() > 100, "{}", all.len());
    all
}

/// Fills in a path with the project and the name of a nonexistent object.
pub fn path_in(path: &str, project: &str) -> String {
    let name = match path {
        _ if path.contains("/tasks/") || path.contains("/grants/") => {
            "0190a0a0-0000-7000-8000-000000000000"
        }
        _ if path.contains("/snapshots/") || path.contains("/discovered-vms/") => "absent.absent",
        _ => "absent",
    };
    path.replace("{project}", project).replace("{name}", name)
}

fn roles_with(permission: Permission, reach: Reach) -> String {
    let has = |role: &&str| Permissions::of_role(role, reach).is_some_and(|it| it.has(permission));
    let roles_with: Vec<&str> = ROLES.iter().copied().filter(has).collect();
    match roles_with.len() {
        0 => "–".to_owned(),
        4 => "all".to_owned(),
        _ => roles_with.join(", "),
    }
}

#[test]
fn every_operation_has_a_decision_for_every_role() {
    let mut text = String::from(
        "# Permissions by operation\n\n\
         This table is generated from the routes. The last three columns list the built-in roles \
         that have the permission when granted on the system, an organization or a project. A \
         grant also applies to every scope inside its own. GraphQL requires the same permissions. \
         *Per object* means that any authenticated user may call the operation, and access is \
         checked for each object. See [tenants and roles](../security/tenants.md).\n\n\
         | operation | permission | system | organization | project |\n|---|---|---|---|---|\n",
    );
    for (method, path) in operations() {
        let need = requirements::of_route(&method, &path);
        let need = need.unwrap_or_else(|| panic!("{method} {path} has no requirement"));
        let (permission, smaller) = match need {
            Requirement::Authenticated => {
                writeln!(text, "| {method} `{path}` | *per object* | | | |").unwrap();
                continue;
            }
            Requirement::InProject(permission) => (permission, true),
            Requirement::System(permission) => (permission, false),
        };
        let within = |reach| if smaller { roles_with(permission, reach) } else { "–".to_owned() };
        let (organization, project) = (within(Reach::Organization), within(Reach::Project));
        let system = roles_with(permission, Reach::System);
        writeln!(
            text,
            "| {method} `{path}` | `{permission}` | {system} | {organization} | {project} |"
        )
        .unwrap();
    }
    expect_test::expect_file!["../../../../docs/reference/permissions.md"].assert_eq(&text);
}

#[tokio::test(flavor = "multi_thread")]
async fn project_role_allows_exactly_its_permissions() {
    let server = Server::start().await;
    for role in ROLES {
        let token = server.user(role, &[(role, json!({ "project": "default" }))]).await;
        for (method, path) in operations() {
            let allowed = match requirements::of_route(&method, &path).unwrap() {
                Requirement::Authenticated => continue,
                Requirement::System(_) => false,
                Requirement::InProject(permission) => {
                    Permissions::of_role(role, Reach::Project).unwrap().has(permission)
                }
            };
            let concrete = path_in(&path, "default");
            let reply = server.send_as(&token, method.clone(), &concrete, &json!({})).await;
            let denied = reply.status == StatusCode::FORBIDDEN;
            assert_eq!(denied, !allowed, "{role}: {method} {path}: {}", reply.body);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_role_gains_nothing_through_another_kind() {
    let server = Server::start().await;
    let mut tokens = Vec::new();
    for (name, more) in [("narrow", "task:read"), ("wide", "vm:*")] {
        let spec = json!({ "permissions": ["*:restore", "template:*", "scaling-group:*", more] });
        let role = json!({ "meta": { "name": name }, "spec": spec });
        server.post("/v1/roles", role).await.expect(StatusCode::CREATED);
        tokens.push(server.user(name, &[(name, json!({ "project": "default" }))]).await);
    }
    for (path, lacking) in [
        ("templates", "vm:update"),
        ("scaling-groups", "vm:create"),
        ("backups/absent/restore", "vm:create"),
    ] {
        let path = format!("/v1/projects/default/{path}");
        let narrow = server.send_as(&tokens[0], Method::POST, &path, &json!({})).await;
        assert!(narrow.expect(StatusCode::FORBIDDEN).to_string().contains(lacking), "{path}");
        let wide = server.send_as(&tokens[1], Method::POST, &path, &json!({})).await;
        assert_ne!(wide.status, StatusCode::FORBIDDEN, "{path}");
    }
    let path = "/v1/projects/default/vms/absent/restore";
    for (token, part, status) in [
        (&tokens[0], "stop", StatusCode::NOT_FOUND),
        (&tokens[0], "hardware", StatusCode::FORBIDDEN),
        (&tokens[0], "memory", StatusCode::FORBIDDEN),
        (&tokens[1], "memory", StatusCode::NOT_FOUND),
    ] {
        let body = json!({ "snapshot": "before", part: true });
        server.send_as(token, Method::POST, path, &body).await.expect(status);
    }
}

/// The types of the GraphQL schema by name.
async fn types(server: &Server) -> BTreeMap<String, Value> {
    let of = "kind name ofType { kind name ofType { kind name ofType { kind name } } }";
    let query = format!(
        "{{ __schema {{ types {{ name kind enumValues {{ name }} \
         inputFields {{ name type {{ {of} }} }} \
         fields(includeDeprecated: true) {{ name \
         args {{ name defaultValue type {{ {of} }} }} type {{ {of} }} }} }} }} }}"
    );
    let reply = server.post("/graphql", json!({ "query": query })).await.expect(StatusCode::OK);
    let types = reply["data"]["__schema"]["types"].as_array().unwrap_or_else(|| panic!("{reply}"));
    types.iter().map(|it| (it["name"].as_str().unwrap().to_owned(), it.clone())).collect()
}

/// The minimal valid value of a type.
fn minimal_value(types: &BTreeMap<String, Value>, kind: &Value) -> Value {
    let inner = &kind["ofType"];
    match kind["kind"].as_str().unwrap() {
        "NON_NULL" => minimal_value(types, inner),
        "LIST" => json!([]),
        "ENUM" => types[kind["name"].as_str().unwrap()]["enumValues"][0]["name"].clone(),
        "INPUT_OBJECT" => {
            let fields = types[kind["name"].as_str().unwrap()]["inputFields"].as_array().unwrap();
            let needed = fields.iter().filter(|field| field["type"]["kind"] == "NON_NULL");
            let pairs = needed.map(|field| {
                (field["name"].as_str().unwrap().to_owned(), minimal_value(types, &field["type"]))
            });
            Value::Object(pairs.collect())
        }
        _ => match kind["name"].as_str().unwrap() {
            "Boolean" => json!(true),
            "Int" | "Long" | "Float" => json!(1),
            "JSON" => json!({}),
            _ => json!("absent"),
        },
    }
}

fn type_text(kind: &Value) -> String {
    match kind["kind"].as_str().unwrap() {
        "NON_NULL" => format!("{}!", type_text(&kind["ofType"])),
        "LIST" => format!("[{}]", type_text(&kind["ofType"])),
        _ => kind["name"].as_str().unwrap().to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_graphql_field_is_authorized() {
    let server = Server::start().await;
    assert!(count_denied_fields(&server, &server.user("stranger", &[]).await, |_| true).await > 60);
}

/// An omitted project means `default` for some fields and all projects for others.
#[tokio::test(flavor = "multi_thread")]
async fn role_in_the_default_project_allows_no_cluster_wide_field() {
    let server = Server::start().await;
    let ana = server.user("ana", &[("admin", json!({ "project": "default" }))]).await;
    let beyond = |field: &Value| {
        let mut args = field["args"].as_array().unwrap().iter();
        !args.any(|arg| arg["name"] == "project" && arg["defaultValue"].is_string())
    };
    assert!(count_denied_fields(&server, &ana, beyond).await > 30);
    let own =
        json!({ "query": "{ vms { revision } auditHistory(project: \"default\") { revision } }" });
    assert_eq!(server.send_as(&ana, Method::POST, "/graphql", &own).await.body.get("errors"), None);
}

/// Queries each selected field with minimal arguments, asserts that it is denied, and returns the
/// count.
async fn count_denied_fields(
    server: &Server,
    token: &str,
    selected: impl Fn(&Value) -> bool,
) -> usize {
    let types = types(server).await;
    let mut checked = 0;
    for (root, operation) in [("Query", "query"), ("Mutation", "mutation")] {
        for field in types[root]["fields"].as_array().unwrap() {
            let name = field["name"].as_str().unwrap();
            let need = requirements::of_field(name)
                .unwrap_or_else(|| panic!("{root}.{name} has no requirement"));
            if need == Requirement::Authenticated || !selected(field) {
                continue;
            }
            let args = field["args"].as_array().unwrap().iter();
            let args: Vec<&Value> = args.filter(|arg| arg["type"]["kind"] == "NON_NULL").collect();
            let (mut declared, mut passed, mut given) = (String::new(), String::new(), json!({}));
            for arg in args {
                let arg_name = arg["name"].as_str().unwrap();
                write!(declared, "${arg_name}: {} ", type_text(&arg["type"])).unwrap();
                write!(passed, "{arg_name}: ${arg_name} ").unwrap();
                given[arg_name] = minimal_value(&types, &arg["type"]);
            }
            let around =
                |text: &str| if text.is_empty() { text.into() } else { format!("({text})") };
            let query = format!(
                "{operation} {} {{ {name} {} {{ __typename }} }}",
                around(&declared),
                around(&passed)
            );
            let body = json!({ "query": query, "variables": given });
            let reply = server.send_as(token, Method::POST, "/graphql", &body).await;
            let code = reply.body["errors"][0]["extensions"]["code"].as_str().unwrap_or_default();
            assert!(["denied", "not_found"].contains(&code), "{name}: {}", reply.body);
            checked += 1;
        }
    }
    for field in types["Subscription"]["fields"].as_array().unwrap() {
        let name = field["name"].as_str().unwrap();
        assert!(requirements::of_field(name).is_some(), "{name}");
    }
    checked
}
