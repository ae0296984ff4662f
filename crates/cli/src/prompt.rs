//! Interactive prompts, and their fallbacks when there is no terminal.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::failure::{Failure, Result, USAGE};

/// Asks for confirmation on a terminal and proceeds without one. For actions that may surprise the
/// user but are cheap to redo.
pub fn confirm_on_terminal(question: &str, yes: bool) -> Result<()> {
    let non_interactive = !io::stdin().is_terminal() || !io::stderr().is_terminal();
    confirm(question, yes || non_interactive)
}

/// Requires confirmation. Without a terminal it fails unless `--yes` was given.
pub fn confirm(question: &str, yes: bool) -> Result<()> {
    if yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(Failure::new(USAGE, "cannot ask for confirmation without a terminal")
            .hint("add --yes to skip the confirmation"));
    }
    let input = read_input(&format!("{question} [y/N] "))?;
    if matches!(input.trim().to_ascii_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(Failure::failed("nothing was done"))
}

fn read_input(question: &str) -> Result<String> {
    let mut err = io::stderr();
    err.write_all(question.as_bytes())?;
    err.flush()?;
    let mut input = String::new();
    io::stdin().lock().read_line(&mut input)?;
    Ok(input)
}

/// Reads a password or token from the next line of stdin, which keeps it out of the process list.
pub fn secret_from_stdin(what: &str) -> Result<String> {
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    let secret = line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    if secret.is_empty() {
        return Err(Failure::usage(format!("no {what} was provided on stdin")));
    }
    Ok(secret.to_owned())
}

/// Whether stdin and stderr are terminals, so that the user can be prompted.
pub fn is_terminal() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prompts for the user name, with echo.
pub fn line(question: &str) -> Result<String> {
    let input = if is_terminal() { read_input(question)? } else { String::new() };
    let input = input.trim();
    if input.is_empty() {
        return Err(Failure::usage("no user name was given").hint("add --user NAME"));
    }
    Ok(input.to_owned())
}

/// Prompts for a required secret without echo. Without a terminal, reads the next line of stdin.
pub fn hidden(question: &str, what: &str) -> Result<String> {
    if !is_terminal() {
        return secret_from_stdin(what);
    }
    secret(question)?.ok_or_else(|| Failure::usage(format!("no {what} was typed")))
}

/// Prompts for a secret without echo; `None` if there is no terminal or the input is empty.
pub fn secret(question: &str) -> Result<Option<String>> {
    if !is_terminal() {
        return Ok(None);
    }
    let quiet = crate::compute::vm::terminal::NoEchoGuard::enter()?;
    let input = read_input(question);
    drop(quiet);
    crate::output::note("");
    let input = input?.trim_end_matches(['\r', '\n']).to_owned();
    Ok(Some(input).filter(|input| !input.is_empty()))
}
