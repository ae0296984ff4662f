//! The operations that every resource kind has: list, get, create, patch, delete and its verbs.
//! [`super::objects`] has their handlers.

use axum::http::Method;
use novacron_model::request::DeletePreview;
use novacron_model::{Kind, Scope, Task, key};

use super::objects::{self, verb_response};
use crate::authz::requirements::{Access, of_kind};
use crate::graphql::camel;
use crate::openapi::schemas::{created_name, object_name, patch_name};
use crate::operation::{JSON, Operation, Param, Schema};
use crate::route_table::{self, Row, Verb, VerbResponse};

const LABEL: &str = "^([A-Za-z0-9._-]{0,63}/)?[A-Za-z0-9._-]{1,63}=[A-Za-z0-9._-]{0,63}$";
const WATCH: &str = "Respond with `text/event-stream` instead of a page: `object` for each \
    existing object, `synced` after the initial listing, `object` and `gone` for changes, and \
    `reset` when the revision is too old and the listing restarts.";
const TASK: (&str, &str) = ("Novacron-Task", "Name of the task.");
const ETAG: (&str, &str) = ("ETag", "The revision of the spec's last write, in quotes.");

pub(super) fn operations() -> Vec<Operation> {
    let mut all = Vec::new();
    for row in route_table::rows() {
        all.extend([list(row), get(row)]);
        all.extend(row.allows.create.then(|| create(row)));
        all.extend(row.allows.update.then(|| patch(row)));
        all.extend(row.allows.delete.then(|| delete(row)));
        all.extend(row.verbs.iter().map(|kind_verb| verb(row, kind_verb)));
    }
    all
}

/// An operation at `suffix` below the kind's list, which needs the permission for `verb`.
fn operation(row: &Row, method: Method, suffix: &str, verb: &str) -> Operation {
    let path = match row.scope {
        Scope::Cluster => format!("/v1/{}{suffix}", row.plural),
        Scope::Project => format!("/v1/projects/{{project}}/{}{suffix}", row.plural),
    };
    Operation::new(method, path, Access::OfKind(of_kind(row, verb)))
}

/// `get_join_token`
fn id(action: &str, noun: &str) -> String {
    format!("{action}_{noun}").replace('-', "_")
}

/// `an image`, `a VM`
fn with_article(row: &Row) -> String {
    let kind = key::display_kind(row.kind);
    let article = if kind.starts_with(['a', 'e', 'i', 'o']) { "an" } else { "a" };
    format!("{article} {kind}")
}

fn list(row: Row) -> Operation {
    let page = Schema::derived(format!("{}Page", object_name(row.kind)));
    let label = "Only objects with the label `KEY=VALUE`. If repeated, all labels must match.";
    let orders = &["name", "-name", "created", "-created"];
    let summary = format!("Lists {}.", row.plural.replace('-', " "));

    let list = operation(&row, Method::GET, "", "read")
        .doc(row.plural, id("list", row.plural), &summary)
        .params(Param::paging())
        .param(Param::repeated("label", label).pattern(LABEL))
        .param(Param::choice("sort", orders, "Sort order. Default: `name`."))
        .param(Param::flag("watch", WATCH))
        .param(objects::from("With `watch`: resume after this revision instead of listing first."))
        .param(Param::consistent())
        .problems(&[404, 406, 422])
        .json_response(200, "One page.", page)
        .served_by(move |call| objects::list(row, call))
        .authorizes_field(camel(row.plural));

    if row.kind == Task::KIND { list.authorizes_field("progress") } else { list }
}

fn get(row: Row) -> Operation {
    let summary = format!("Shows one {}.", key::display_kind(row.kind));
    operation(&row, Method::GET, "/{name}", "read")
        .doc(row.plural, id("get", row.kind), &summary)
        .param(Param::consistent())
        .problems(&[404, 406])
        .json_response(200, "The object.", Schema::derived(object_name(row.kind)))
        .with_header(ETAG)
        .served_by(async move |call| objects::get(row, &call))
        .authorizes_field(camel(row.kind))
}

fn create(row: Row) -> Operation {
    let name = object_name(row.kind);
    let mut create = operation(&row, Method::POST, "", "create")
        .doc(row.plural, id("create", row.kind), &format!("Creates {}.", with_article(&row)))
        .problems(&[404, 409, 422, 501, 507]);
    if row.can_preview_create() {
        let object = Schema::derived(&name);
        create = create.param(dry_run()).json_response(200, "With `dry_run`: the object.", object);
    }

    let key = "Repeating a request with the same key within 24 hours returns the first response.";
    let created = "Created. `Novacron-Task` names the creation task, if there is one.";
    create
        .param(Param::text("Idempotency-Key", key).pattern("^[!-~]{1,128}$").in_header())
        .body(true, vec![(JSON, Schema::derived(format!("{name}Draft")))])
        .json_response(201, created, Schema::derived(created_name(row.kind)))
        .with_header(ETAG)
        .with_header(("Location", "Path of the new object."))
        .with_header(TASK)
        .served_by(move |call, body| objects::create(row, call, body))
        .authorizes_field(format!("create{name}"))
}

fn patch(row: Row) -> Operation {
    let name = object_name(row.kind);
    let body = Schema::derived(patch_name(&name));
    let updated =
        "The updated object. `Novacron-Task` names the task that applies it, if there is one.";

    operation(&row, Method::PATCH, "/{name}", "update")
        .doc(row.plural, id("patch", row.kind), &format!("Updates {}.", with_article(&row)))
        .describe("The body is a JSON merge patch (RFC 7396): omitted fields are unchanged.")
        .params([if_match(), dry_run()])
        .body(true, vec![("application/merge-patch+json", body.clone()), (JSON, body)])
        .problems(&[404, 409, 412, 422, 501, 507])
        .json_response(200, updated, Schema::derived(&name))
        .with_header(ETAG)
        .with_header(TASK)
        .served_by(move |call, body| objects::patch(row, call, body))
        .authorizes_field(format!("patch{name}"))
}

fn dry_run() -> Param {
    let description =
        "Change nothing; validate the request and return the object as it would be stored.";
    Param::flag("dry_run", description)
}

fn if_match() -> Param {
    Param::text("If-Match", "Fail with 412 unless this is the object's `ETag`.").in_header()
}

fn delete(row: Row) -> Operation {
    let name = object_name(row.kind);
    let preview = "Change nothing; list the objects that would be deleted and kept, and why the \
        deletion would be refused.";

    operation(&row, Method::DELETE, "/{name}", "delete")
        .doc(row.plural, id("delete", row.kind), &format!("Deletes {}.", with_article(&row)))
        .param(if_match())
        .param(Param::flag("force", "Force off and delete a running VM."))
        .param(Param::flag("unprotect", "Also delete a protected object."))
        .param(Param::flag("dry_run", preview))
        .problems(&[404, 409, 412, 501, 507])
        .json_response(200, "With `dry_run`: the preview.", Schema::of::<DeletePreview>())
        .json_response(202, "Deletion has started; the task tracks it.", Schema::object::<Task>())
        .response(204, "Deleted.")
        .served_by(move |call| objects::delete(row, call))
        .authorizes_field(format!("delete{name}"))
        .authorizes_field(format!("previewDelete{name}"))
}

fn verb(row: Row, verb: &'static Verb) -> Operation {
    let name = object_name(row.kind);
    let (status, description, result) = verb_response(&row, verb);
    let mut action = operation(&row, Method::POST, &format!("/{{name}}/{}", verb.name), verb.name)
        .doc(row.plural, id(verb.name, row.kind), verb.summary)
        .problems(&[404, 409, 422, 501, 507])
        .json_response(status.as_u16(), description, result)
        .served_by(move |call, body| objects::verb(row, verb, call, body))
        .authorizes_field(camel(&format!("{}{name}", verb.name)));

    if let Some(body) = verb.body {
        let schema = Schema::Component((body.name)(), body.schemas);
        action = action.body(body.required, vec![(JSON, schema)]);
    }
    if verb.response == VerbResponse::BackupKey {
        action = action.graphql_url_on(&Schema::derived(name));
    }
    action
}
