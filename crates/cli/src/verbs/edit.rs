//! `edit`: an object's labels and spec in the user's editor.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use http::header::IF_MATCH;
use novacron_model::diff::{difference, editable};
use serde_json::{Value, json};

use crate::client::ApiRequest;
use crate::client::environment::variable;
use crate::failure::{Failure, Result};
use crate::output;
use crate::resource_kind::KindNames;
use crate::session::Session;
use crate::verbs::set::print_pending_changes;

/// Opens the editor; sends the changes as a merge patch that fails if the object has changed.
pub async fn edit(session: &Session, noun: &KindNames, name: &str) -> Result<()> {
    let path = noun.path(&session.project, name);
    let response = session.client.call(ApiRequest::get(&path)).await?;
    let before = editable(&response.value);

    let draft = Draft::new(noun, name, &before)?;
    run_editor(&draft.path).await?;
    let after = draft.read()?;

    let change = difference(&before, &after);
    // An emptied file cancels, as in `git commit`.
    if change == json!({}) || after.is_null() {
        draft.remove();
        output::note("nothing changed");
        return Ok(());
    }

    let mut call = ApiRequest::patch(&path, &change);
    if let Some(etag) = response.etag {
        call = call.header(IF_MATCH, etag);
    }

    let kept = draft.path.display().to_string();
    match session.client.call(call).await {
        Ok(response) => {
            draft.remove();
            session.report(&format!("{} changed", noun.display_name(name)), &response.value)?;
            print_pending_changes(session, &response.value);
            Ok(())
        }
        Err(failure) => {
            output::note(format!("your text is kept in {kept}"));
            Err(failure)
        }
    }
}

struct Draft {
    path: PathBuf,
}

impl Draft {
    fn new(noun: &KindNames, name: &str, content: &Value) -> Result<Self> {
        let file = format!("novacron-{}-{}.yaml", noun.kind, uuid::Uuid::new_v4());
        let path = std::env::temp_dir().join(file);
        let mut file =
            std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
        let head = format!(
            "# {}. Save and exit to apply; exit without changes to cancel.\n",
            noun.display_name(name)
        );
        file.write_all(head.as_bytes())?;
        file.write_all(output::yaml(content)?.as_bytes())?;
        Ok(Self { path })
    }

    fn read(&self) -> Result<Value> {
        let kept = || format!("your text is kept in {}", self.path.display());
        let text = crate::input::read_text(&self.path).map_err(|failure| failure.hint(kept()))?;
        novacron_model::yaml::parse(&text)
            .map_err(|error| Failure::usage(format!("the edited text {error}")).hint(kept()))
    }

    fn remove(self) {
        // A leftover in the temporary directory is harmless.
        let _ = std::fs::remove_file(self.path);
    }
}

async fn run_editor(path: &Path) -> Result<()> {
    let editor = variable("VISUAL").or_else(|| variable("EDITOR")).unwrap_or_else(|| "vi".into());
    // Through a shell, as `EDITOR` may carry arguments.
    let status = tokio::process::Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(path)
        .status()
        .await?;
    if status.success() {
        return Ok(());
    }
    Err(Failure::failed(format!("the editor {editor} failed; nothing was changed")))
}
