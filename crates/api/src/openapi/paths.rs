//! The operations that every resource has: list, create, get, patch, delete, verbs.

use novacron_model::{JoinToken, Kind, Scope, key};
use serde_json::{Map, Value, json};

use super::operation::{Operation, schema_ref};
use super::schemas::{created_name, object_name, patch_name};
use crate::route_table::{Row, Verb, VerbResponse};

pub(super) fn add(paths: &mut Map<String, Value>, row: &Row) {
    let all = collection(row);
    let one = format!("{all}/{{name}}");
    list(row).at(paths, "get", &all);
    get(row).at(paths, "get", &one);
    if row.allows.create {
        create(row).at(paths, "post", &all);
    }
    if row.allows.update {
        patch(row).at(paths, "patch", &one);
    }
    if row.allows.delete {
        delete(row).at(paths, "delete", &one);
    }
    for kind_verb in row.verbs {
        verb(row, kind_verb).at(paths, "post", &format!("{one}/{}", kind_verb.name));
    }
}

/// The path of a kind's list.
pub(super) fn collection(row: &Row) -> String {
    match row.scope {
        Scope::Cluster => format!("/v1/{}", row.plural),
        Scope::Project => format!("/v1/projects/{{project}}/{}", row.plural),
    }
}

/// `join-token` → `join_token`, as identifiers are written.
fn snake_case(name: &str) -> String {
    name.replace('-', "_")
}

/// `join-token` → `join token`, as sentences are written.
fn spaced(name: &str) -> String {
    name.replace('-', " ")
}

fn list(row: &Row) -> Operation {
    let page = format!("{}Page", object_name(row.kind));
    let id = format!("list_{}", snake_case(row.plural));
    let content = [
        ("application/json", schema_ref(&page)),
        ("text/event-stream", json!({ "type": "string" })),
    ];
    paging(Operation::new(row.plural, &id, &format!("Lists {}.", spaced(row.plural))))
        .query(
            "label",
            &json!({ "type": "array", "items": { "type": "string", "pattern": LABEL } }),
            "Only objects with the label `KEY=VALUE`. If repeated, all labels must match.",
        )
        .query(
            "sort",
            &json!({ "type": "string", "enum": ["name", "-name", "created", "-created"] }),
            "Sort order. Default: `name`.",
        )
        .query("watch", &json!({ "type": "boolean" }), WATCH)
        .query(
            "from",
            &json!({ "type": "integer", "minimum": 0, "maximum": i64::MAX }),
            "With `watch`: resume after this revision instead of listing first.",
        )
        .consistent()
        .response(200, "One page, or with `watch` a stream of changes.", &content)
        .problems(&[404, 406, 422])
}

const LABEL: &str = "^([A-Za-z0-9._-]{0,63}/)?[A-Za-z0-9._-]{1,63}=[A-Za-z0-9._-]{0,63}$";

const WATCH: &str = "Stream server-sent events: `object` for each existing object, `synced` after \
    the initial listing, `object` and `gone` for changes, and `reset` when the revision is too \
    old and the listing restarts.";

/// The parameters of paged lists.
pub(super) fn paging(operation: Operation) -> Operation {
    operation
        .query(
            "limit",
            &json!({ "type": "integer", "minimum": 1, "maximum": 1000, "default": 100 }),
            "Maximum number of items.",
        )
        .query("page_token", &json!({ "type": "string" }), "The previous `next_page_token`.")
}

fn get(row: &Row) -> Operation {
    let name = object_name(row.kind);
    let id = format!("get_{}", snake_case(row.kind));
    Operation::new(row.plural, &id, &format!("Shows one {}.", key::display_kind(row.kind)))
        .consistent()
        .response_with(200, "The object.", &[("application/json", schema_ref(&name))], &[ETAG])
        .problems(&[404, 406])
}

/// `an image`, `a VM`
fn with_article(row: &Row) -> String {
    let kind = key::display_kind(row.kind);
    let article = if kind.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
    format!("{article} {kind}")
}

const TASK: (&str, &str) = ("Novacron-Task", "Name of the task.");
const ETAG: (&str, &str) = ("ETag", "The revision of the spec's last write, in quotes.");

fn create(row: &Row) -> Operation {
    let name = object_name(row.kind);
    let created_schema = created_name(row.kind);
    // Fails on a server that other nodes cannot join.
    let extra: &[u16] = if row.kind == JoinToken::KIND { &[501] } else { &[] };
    let id = format!("create_{}", snake_case(row.kind));
    let mut operation = Operation::new(row.plural, &id, &format!("Creates {}.", with_article(row)));
    if row.can_preview_create() {
        operation = dry_run(operation).json_response(200, "With `dry_run`: the object.", &name);
    }
    operation
        .header(
            "Idempotency-Key",
            &json!({ "type": "string", "pattern": "^[!-~]{1,128}$" }),
            "Repeating a request with the same key within 24 hours returns the first response.",
        )
        .json_body(true, &format!("{name}Draft"))
        .response_with(
            201,
            "Created. `Novacron-Task` names the creation task, if there is one.",
            &[("application/json", schema_ref(&created_schema))],
            &[ETAG, ("Location", "Path of the new object."), TASK],
        )
        .problems(&[404, 409, 422, 507])
        .problems(extra)
}

fn patch(row: &Row) -> Operation {
    let name = object_name(row.kind);
    let body = schema_ref(&patch_name(&name));
    let id = format!("patch_{}", snake_case(row.kind));
    dry_run(if_match(Operation::new(row.plural, &id, &format!("Updates {}.", with_article(row)))))
        .describe("The body is a JSON merge patch (RFC 7396): omitted fields are unchanged.")
        .body(true, &[("application/merge-patch+json", body.clone()), ("application/json", body)])
        .response_with(
            200,
            "The updated object. `Novacron-Task` names the task that applies it, if there is one.",
            &[("application/json", schema_ref(&name))],
            &[ETAG, TASK],
        )
        .problems(&[404, 409, 412, 422, 507])
}

fn dry_run(operation: Operation) -> Operation {
    operation.query(
        "dry_run",
        &json!({ "type": "boolean" }),
        "Change nothing; validate the request and return the object as it would be stored.",
    )
}

fn if_match(operation: Operation) -> Operation {
    operation.header(
        "If-Match",
        &json!({ "type": "string" }),
        "Fail with 412 unless this is the object's `ETag`.",
    )
}

fn delete(row: &Row) -> Operation {
    let id = format!("delete_{}", snake_case(row.kind));
    let operation =
        if_match(Operation::new(row.plural, &id, &format!("Deletes {}.", with_article(row))))
            .query("force", &json!({ "type": "boolean" }), "Force off and delete a running VM.")
            .query("unprotect", &json!({ "type": "boolean" }), "Also delete a protected object.")
            .query(
                "dry_run",
                &json!({ "type": "boolean" }),
                "Change nothing; list the objects that would be deleted and kept, and why \
                 the deletion would be refused.",
            )
            .json_response(200, "With `dry_run`: the preview.", "DeletePreview")
            .response(204, "Deleted.", &[]);
    operation
        .json_response(202, "Deletion has started; the task tracks it.", "Task")
        .problems(&[404, 409, 412, 507])
}

fn verb(row: &Row, verb: &Verb) -> Operation {
    let id = format!("{}_{}", snake_case(verb.name), snake_case(row.kind));
    let mut operation = Operation::new(row.plural, &id, verb.summary);
    if let Some(body) = verb.body {
        operation = operation.json_body(body.required, &(body.name)());
    }
    let operation = match verb.response {
        VerbResponse::Task => {
            operation.json_response(202, "The task that runs the operation.", "Task")
        }
        VerbResponse::Object => {
            operation.json_response(200, "The updated object.", &object_name(row.kind))
        }
        VerbResponse::Link => operation.json_response(201, "The single-use link.", "SignInLink"),
        VerbResponse::BackupKey => operation.json_response(200, "The key.", "ExportedBackupKey"),
        VerbResponse::PrunePreview => operation.json_response(200, "The backups.", "PrunePreview"),
    };
    operation.problems(&[404, 409, 422, 501, 507])
}
