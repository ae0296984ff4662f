//! Adds variables to the guest agent's environment. `guest-exec` can only replace it as a whole.

use std::time::Duration;

use novacron_driver::Exec;
use novacron_model::{Code, Result};

use super::guest::Guest;

impl Guest {
    /// The agent's variables, overridden by `added`. A guest that cannot list them gets only
    /// `added`.
    pub(super) async fn environment_with(&self, added: &[String]) -> Result<Vec<String>> {
        if let Some(bytes) = self.output_of(&["cat", "/proc/self/environ"]).await? {
            return Ok(merge(String::from_utf8_lossy(&bytes).split('\0'), added, str::eq));
        }

        // On Windows, names are not case-sensitive. `/u` selects UTF-16 output.
        let bytes = self.output_of(&["cmd.exe", "/u", "/c", "set"]).await?.unwrap_or_default();
        let units: Vec<_> =
            bytes.as_chunks::<2>().0.iter().copied().map(u16::from_le_bytes).collect();
        Ok(merge(String::from_utf16_lossy(&units).lines(), added, str::eq_ignore_ascii_case))
    }

    /// The output of a program; `None` if the guest cannot run it or it fails.
    async fn output_of(&self, argv: &[&str]) -> Result<Option<Vec<u8>>> {
        let argv = argv.iter().copied().map(str::to_owned).collect();
        let timeout = Duration::from_secs(30);
        let exec = Exec { argv, env: Vec::new(), user: None, stdin: Vec::new(), timeout };

        match self.run_program(&exec).await {
            Ok(output) => Ok((output.exit_code == 0).then_some(output.stdout)),
            Err(error) if error.code == Code::Invalid => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn merge<'a>(
    inherited: impl Iterator<Item = &'a str>,
    added: &[String],
    is_same_name: fn(&str, &str) -> bool,
) -> Vec<String> {
    let is_added = |name: &str| {
        added
            .iter()
            .filter_map(|variable| variable.split_once('='))
            .any(|(new, _)| is_same_name(new, name))
    };
    let kept = inherited
        .filter(|variable| variable.split_once('=').is_some_and(|(name, _)| !is_added(name)));
    kept.map(str::to_owned).chain(added.iter().cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn added_variables_replace_only_their_own_names() {
        let inherited = "PATH=/bin\0A=old\0a=kept\0".split('\0');
        assert_eq!(merge(inherited, &["A=new".into()], str::eq), ["PATH=/bin", "a=kept", "A=new"]);
    }
}
