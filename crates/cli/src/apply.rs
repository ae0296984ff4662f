//! `apply`: creates, updates and prunes objects of any kind from files.
//!
//! Paths and allowed operations come from the kind registry, and the server compares and validates
//! every object, so a new kind needs no code here. Dependencies are not modelled either: a rejected
//! object is tried again after others have been created.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use novacron_model::diff::{Diff, DiffAction};
use novacron_model::kind::KindId;
use novacron_model::request::NewToken;
use novacron_model::{Meta, Scope, missing_object};
use serde_json::{Value, json};

use crate::args::WaitArgs;
use crate::decode::object_meta;
use crate::failure::{CONFLICT, Failure, NOT_FOUND, Result, USAGE};
use crate::globals::Globals;
use crate::partial::field;
use crate::session::Session;
use crate::verbs::batch::BatchResult;
use crate::verbs::set::print_pending_changes;
use crate::{output, task};
use document::Document;
use target::{Outcome, Target};

mod document;
mod older_server;
mod prune;
mod retained_image;
mod target;

#[derive(Debug, Clone, Args)]
pub struct ApplyArgs {
    /// YAML or JSON file, directory of such files, or - for stdin; may be repeated
    #[arg(short, long = "file", alias = "filename", value_name = "FILE|DIR", required = true,
        num_args = 1..)]
    files: Vec<PathBuf>,
    /// Validate the objects and print the diff without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Kind of the objects that have no `kind` field, such as vm
    #[arg(long, value_name = "KIND", value_parser = document::parse_kind)]
    kind: Option<KindId>,
    #[command(flatten)]
    prune: prune::PruneArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Applies the files' objects, and prunes the others if that is asked for and none has failed.
pub async fn run(session: Session, globals: &Globals, args: &ApplyArgs) -> Result<()> {
    let mut documents = document::read_all(&args.files, args.kind)?;
    assign_projects(&mut documents, &session.project, globals.project.is_some())?;

    // Most references lead from VMs to other kinds, and from projects to the cluster.
    documents.sort_by_key(|document| {
        (document.project.is_some(), document.kind == KindId::Vm, document.kind)
    });

    let project = session.project.clone();
    let mut applier = Applier {
        session,
        args,
        applied: BTreeSet::new(),
        results: Vec::new(),
        batch: BatchResult::default(),
    };
    let mut outcome = applier.apply_all(documents.iter().collect()).await;

    if args.prune.prune && outcome.is_ok() {
        // A rejected object may be the successor of one that would be deleted.
        if applier.batch.has_failed() {
            output::note("nothing was pruned, because not every object was applied");
        } else {
            outcome = applier.prune(&documents, &project).await;
        }
    }

    // The results so far are printed after a failure too.
    if !applier.session.is_table() {
        applier.session.report("", &Value::from(applier.results))?;
    }
    outcome.and_then(|()| applier.batch.end())
}

/// Gives every project-scoped document its project, and rejects duplicates.
fn assign_projects(documents: &mut [Document], project: &str, is_explicit: bool) -> Result<()> {
    let mut seen = std::collections::BTreeMap::new();
    for document in documents {
        if document.kind.info().scope == Scope::Project {
            let own = document.project.get_or_insert_with(|| project.to_owned());
            if is_explicit && own != project {
                let message = format!("meta.project is \"{own}\", but --project is \"{project}\"");
                return Err(locate(document, Failure::usage(message).hint("remove one of them")));
            }
        }
        let key = (document.kind, document.project.clone(), document.name.clone());
        if let Some(first) = seen.insert(key, document.origin.clone())
            && !document.name.is_empty()
        {
            return Err(locate(document, Failure::usage(format!("it is also defined at {first}"))));
        }
    }
    Ok(())
}

struct Applier<'a> {
    session: Session,
    args: &'a ApplyArgs,
    /// The UIDs of the objects in the files.
    applied: BTreeSet<String>,
    /// The output for `-o json` and `-o yaml`.
    results: Vec<Value>,
    batch: BatchResult,
}

impl Applier<'_> {
    /// Applies the documents in rounds, until a round creates or changes nothing.
    async fn apply_all(&mut self, mut pending: Vec<&Document>) -> Result<()> {
        // The names of the objects that a dry run would have created.
        let mut planned: Vec<String> = Vec::new();
        loop {
            let mut rejected = Vec::new();
            let mut progressed = false;
            for document in pending {
                let outcome = match self.send(document, &planned).await {
                    Ok(outcome) => outcome,
                    Err(failure) if failure.is_unreachable() => return Err(failure),
                    Err(failure) => {
                        rejected.push((document, failure));
                        continue;
                    }
                };

                // A replaced image counts too: a dry run cannot announce that it would be pruned.
                for object in outcome.diff.current.iter().chain([&outcome.object]) {
                    let uid = field!(Meta, uid).get(object_meta(object));
                    self.applied.extend(uid.as_str().map(str::to_owned));
                }
                progressed |= outcome.diff.action != DiffAction::None;
                if self.args.dry_run && outcome.diff.action == DiffAction::Create {
                    planned.push(document.name.clone());
                }

                let finished = self.finish(document, &outcome).await;
                self.batch.take(finished.map_err(|failure| locate(document, failure)))?;
            }

            // A rejected document may have lacked an object that this round has applied.
            pending = Vec::new();
            for (document, failure) in rejected {
                if progressed && matches!(failure.exit, USAGE | NOT_FOUND | CONFLICT) {
                    pending.push(document);
                } else {
                    self.batch.take(Err::<(), _>(locate(document, failure)))?;
                }
            }
            if pending.is_empty() {
                return Ok(());
            }
        }
    }

    async fn send(&mut self, document: &Document, planned: &[String]) -> Result<Outcome> {
        // The tasks of cluster-scoped objects are stored in the default project.
        let default = novacron_model::tenancy::project::DEFAULT;
        document.project.as_deref().unwrap_or(default).clone_into(&mut self.session.project);
        let target = Target { session: &self.session, document, dry_run: self.args.dry_run };
        let result = target.apply().await;
        match result {
            Err(failure) if is_missing(&failure, planned) => target.unchecked().await,
            result => result,
        }
    }

    /// Waits for the object's task and prints the outcome.
    async fn finish(&mut self, document: &Document, outcome: &Outcome) -> Result<()> {
        // These come first, because one may say why the task will not end.
        for warning in &outcome.diff.warnings {
            output::note(format!("warning: {}: {warning}", document.display_name()));
        }
        if let Some(id) = outcome.task.as_deref().filter(|_| !self.args.wait.no_wait)
            && let Err(failure) = task::done(&self.session, id, self.args.wait.timeout).await
        {
            let target = Target { session: &self.session, document, dry_run: false };
            Box::pin(retained_image::restore_name(&target, &outcome.diff)).await;
            return Err(failure);
        }

        let action = match outcome.diff.action {
            DiffAction::Create => "created",
            DiffAction::Update | DiffAction::Replace => "changed",
            DiffAction::None => "unchanged",
        };
        let diff = unified_diff(&outcome.diff)?;
        if !self.session.is_table() {
            self.results.push(json!({
                "kind": document.kind.name(), "project": document.project, "name": document.name,
                "action": action, "diff": diff, "task": outcome.task, "object": outcome.object,
                "warnings": outcome.diff.warnings,
            }));
            return Ok(());
        }

        let remark = match (self.args.dry_run, outcome.object.is_null()) {
            (true, true) => " (dry run, not validated)",
            (true, false) => " (dry run)",
            (false, _) => "",
        };
        output::line(format!("{} {action}{remark}", document.display_name()))?;
        if self.args.dry_run || outcome.diff.action != DiffAction::Create {
            output::bytes(diff.as_bytes())?;
        }

        // A new token's secret is returned only once.
        if let Some(secret) = field!(NewToken, secret).get(&outcome.object).as_str() {
            output::line(format!("  secret: {secret}"))?;
        }
        if !self.args.dry_run && outcome.diff.action == DiffAction::Update {
            print_pending_changes(&self.session, &outcome.object);
        }
        Ok(())
    }
}

/// Whether a dry run failed only because it did not create one of the `planned` objects.
fn is_missing(failure: &Failure, planned: &[String]) -> bool {
    planned.iter().any(|name| missing_object::is_reported(&failure.message, name))
}

/// A unified diff of the object's labels, annotations and spec.
fn unified_diff(diff: &Diff) -> Result<String> {
    let Some(after) = &diff.after else { return Ok(String::new()) };
    let after = output::yaml(after)?;
    let before = diff.before.as_ref().map(output::yaml).transpose()?.unwrap_or_default();

    // The first two lines would name the files.
    let patch = diffy::create_patch(&before, &after).to_string();
    Ok(patch.split_inclusive('\n').skip(2).collect())
}

/// Adds the file and the object to a failure.
fn locate(document: &Document, mut failure: Failure) -> Failure {
    if !failure.message.is_empty() {
        let origin = &document.origin;
        let object = document.display_name();
        failure.message = format!("{origin}: {object}: {}", failure.message);
    }
    failure
}
