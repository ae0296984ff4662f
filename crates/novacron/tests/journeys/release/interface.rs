//! Lists everything that a program can rely on in a binary, one line per item: routes, schema
//! fields, GraphQL fields, commands, flags, settings and metric names.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::support::cluster::curl;
use crate::support::daemon::{Daemon, eventually};

pub type Interface = BTreeSet<String>;

const INTROSPECTION: &str = "{ __schema { types { name enumValues(includeDeprecated: true) { name }
    inputFields { name type { ...T } }
    fields(includeDeprecated: true) { name type { ...T } args { name type { ...T } } } } } }
    fragment T on __Type { kind name ofType { kind name ofType { kind name ofType { kind name } } } }";

/// Starts the binary with a simulated host and collects its interface.
pub fn of(binary: &Path) -> Interface {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &["--sim", "1"]);
    daemon = daemon.with_command(Command::new(binary));
    daemon.up();
    daemon.run(&["volume", "create", "disk", "--size", "1GiB"]);
    daemon.run(&["vm", "create", "web", "--volume", "disk"]);
    daemon.run(&["start", "web"]);

    let mut items = Interface::new();
    let openapi: Value = serde_json::from_str(&fetch(&daemon, "/v1/openapi.json", &[])).unwrap();
    routes(&daemon, &openapi, &mut items);
    let schemas = &openapi["components"]["schemas"];
    for (name, schema) in entries(schemas).filter(|(_, schema)| schema["x-part-of"].is_null()) {
        schema_items(without_input(name), &with_parts(schema, schemas), &mut items);
    }
    graphql(&daemon, &mut items);
    commands(binary, &[], &mut items);
    let settings = run(binary, &["-o", "json", "config", "show"]).stdout;
    setting_items("", &serde_json::from_slice(&settings).unwrap(), &mut items);
    metrics(&daemon, &mut items);
    items
}

/// The optional form of a required GraphQL input field, which accepts the same requests.
pub fn as_optional_input(item: &str) -> Option<&str> {
    let (owner, _) = item.strip_prefix("graphql ")?.split_once('.')?;
    item.strip_suffix('!').filter(|_| owner.ends_with("Input"))
}

/// Whether a command or flag works although the help does not list it, as with a hidden alias.
pub fn is_accepted(binary: &Path, item: &str) -> bool {
    let Some(line) = item.strip_prefix("cli ") else { return false };
    let mut args: Vec<&str> = line.split(' ').collect();
    let takes_value = args.pop_if(|last| *last == "VALUE").is_some();
    args.extend(takes_value.then_some("1"));
    args.push("--help");
    let output = run(binary, &args);
    output.status.success()
        || (takes_value && String::from_utf8_lossy(&output.stderr).contains("invalid value '1'"))
}

fn run(binary: &Path, args: &[&str]) -> Output {
    Command::new(binary).args(args).env("COLUMNS", "1000").output().unwrap()
}

fn fetch(daemon: &Daemon, path: &str, args: &[&str]) -> String {
    String::from_utf8(curl(daemon, path).arg("-s").args(args).output().unwrap().stdout).unwrap()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A route counts if it is documented and the router has it: a method that no route has is refused
/// with the list of those that it allows.
fn routes(daemon: &Daemon, openapi: &Value, items: &mut Interface) {
    for (path, operations) in entries(&openapi["paths"]) {
        let example = path.replace("{project}", "default").replace("{name}", "web");
        let head = fetch(daemon, &example.replace(['{', '}'], ""), &["-i", "-X", "TRACE"]);
        let allowed = head.lines().find(|line| line.starts_with("allow:")).unwrap_or_default();
        for (method, operation) in entries(operations) {
            let method = method.to_uppercase();
            if !allowed.contains(&method) {
                continue;
            }
            items.insert(format!("route {method} {path}"));
            for parameter in elements(&operation["parameters"]) {
                items.insert(format!("route {method} {path} {}", text(&parameter["name"])));
            }
        }
    }
}

/// A union, with the objects of its variants in place of their references.
fn with_parts(schema: &Value, schemas: &Value) -> Value {
    let mut schema = schema.clone();
    let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
    let fields = variants.filter_map(|variant| variant.get_mut("properties")?.as_object_mut());
    for (_, field) in fields.flatten() {
        let target = &schemas[text(&field["$ref"]).rsplit('/').next().unwrap()];
        if target["x-part-of"].is_string() {
            *field = target.clone();
        }
    }
    schema
}

/// A schema and its copy for requests describe the same fields. `ScalingInput` is no such copy.
fn without_input(schema: &str) -> &str {
    schema.strip_suffix("Input").filter(|_| schema != "ScalingInput").unwrap_or(schema)
}

/// Types, enum values and optional fields. A field that becomes required loses its `optional` line.
fn schema_items(path: &str, schema: &Value, items: &mut Interface) {
    let types = elements(&schema["type"]).chain([&schema["type"], &schema["$ref"]]);
    for name in types.filter_map(Value::as_str).filter(|name| *name != "null") {
        items.insert(format!("schema {path}: {}", without_input(name.rsplit('/').next().unwrap())));
    }
    items.extend(elements(&schema["enum"]).map(|value| format!("schema {path} = {value}")));
    for (name, field) in entries(&schema["properties"]) {
        if !elements(&schema["required"]).any(|required| required == name) {
            items.insert(format!("schema {path}.{name} optional"));
        }
        schema_items(&format!("{path}.{name}"), field, items);
    }
    for variant in ["oneOf", "anyOf", "allOf"].iter().flat_map(|key| elements(&schema[key])) {
        schema_items(path, variant, items);
    }
    for inner in [&schema["items"], &schema["additionalProperties"]] {
        if inner.is_object() {
            schema_items(&format!("{path}[]"), inner, items);
        }
    }
}

fn graphql(daemon: &Daemon, items: &mut Interface) {
    let body = json!({"query": INTROSPECTION}).to_string();
    let response = fetch(daemon, "/graphql", &["--json", &body]);
    let response: Value = serde_json::from_str(&response).unwrap();
    assert!(response["errors"].is_null(), "{response}");
    let types = elements(&response["data"]["__schema"]["types"]);
    for of in types.filter(|of| !text(&of["name"]).starts_with("__")) {
        let owner = text(&of["name"]);
        for value in elements(&of["enumValues"]) {
            items.insert(format!("graphql {owner} = {}", text(&value["name"])));
        }
        for field in elements(&of["fields"]).chain(elements(&of["inputFields"])) {
            let name = format!("{owner}.{}", text(&field["name"]));
            items.insert(format!("graphql {name}: {}", type_name(&field["type"])));
            for argument in elements(&field["args"]) {
                let (argument, of) = (text(&argument["name"]), type_name(&argument["type"]));
                items.insert(format!("graphql {name}({argument}: {of})"));
            }
        }
    }
}

fn type_name(of: &Value) -> String {
    match text(&of["kind"]) {
        "NON_NULL" => format!("{}!", type_name(&of["ofType"])),
        "LIST" => format!("[{}]", type_name(&of["ofType"])),
        _ => text(&of["name"]).to_owned(),
    }
}

/// Walks the tree of commands by their help. Global options are listed for the root only.
fn commands(binary: &Path, command: &[&str], items: &mut Interface) {
    let help = String::from_utf8(run(binary, &[command, &["-h"]].concat()).stdout).unwrap();
    let prefix = [&["cli"], command].concat().join(" ");
    let (mut section, mut subcommands) = ("", Vec::new());
    for line in help.lines() {
        if !line.starts_with(' ') {
            section = line;
        } else if line.trim_start().starts_with('-') && section != "Arguments:" {
            let is_global = |item: &String| items.contains(&format!("cli {item}"));
            let own: Vec<String> = flags(line).into_iter().filter(|it| !is_global(it)).collect();
            items.extend(own.iter().map(|item| format!("{prefix} {item}")));
        } else if section.to_lowercase().ends_with("commands:") && !line.starts_with("   ") {
            let name = line.split_whitespace().next().unwrap();
            let aliases = bracketed(line, "[aliases: ").chain(bracketed(line, "[alias: "));
            items.extend(aliases.chain([name]).map(|name| format!("{prefix} {name}")));
            subcommands.push(name);
        }
    }
    for name in subcommands.into_iter().filter(|name| *name != "help") {
        commands(binary, &[command, &[name]].concat(), items);
    }
}

/// Turns `-o, --output <FORMAT>  … [possible values: json]` into `-o VALUE`, `--output VALUE` and
/// `--output json`.
fn flags(line: &str) -> Vec<String> {
    let usage = line.trim_start().split("  ").next().unwrap();
    let value = if usage.contains(" <") { " VALUE" } else { "" };
    let args = usage.split([' ', ',', '[', '.']);
    let names: Vec<&str> = args.filter(|word| word.starts_with('-')).collect();
    let long = names.last().unwrap();
    let values = bracketed(line, "[possible values: ").map(|value| format!("{long} {value}"));
    names.iter().map(|name| format!("{name}{value}")).chain(values).collect()
}

fn bracketed<'a>(line: &'a str, start: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let list = line.split_once(start).and_then(|(_, rest)| rest.split_once(']'));
    list.into_iter().flat_map(|(list, _)| list.split(", "))
}

fn setting_items(path: &str, value: &Value, items: &mut Interface) {
    for (key, inner) in entries(value) {
        items.insert(format!("setting {path}{key}"));
        setting_items(&format!("{path}{key}."), inner, items);
    }
}

/// Metric names with their labels.
fn metrics(daemon: &Daemon, items: &mut Interface) {
    let scrape = || fetch(daemon, "/metrics", &[]);
    eventually("metrics of the VM", || scrape().contains("\"web\""));
    // These come from the guest agent, which is polled on another schedule.
    if items.contains("cli vm filesystems") {
        eventually("metrics of its file systems", || scrape().contains("mountpoint="));
    }

    for line in scrape().lines().filter(|line| line.starts_with("novacron_")) {
        let (name, rest) = line.split_once(['{', ' ']).unwrap();
        items.insert(format!("metric {name}"));
        let labels = rest.split("\",").filter_map(|pair| pair.split_once("=\""));
        items.extend(labels.map(|(label, _)| format!("metric {name} {label}")));
    }
}
