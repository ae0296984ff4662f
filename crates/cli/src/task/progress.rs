//! Progress output on stderr: a bar on a terminal, otherwise one line per step.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::output;

pub struct Progress {
    bar: Option<ProgressBar>,
    title: String,
    last_line: String,
}

impl Progress {
    pub fn new(title: impl Into<String>) -> Self {
        Self::on(title.into(), io::stderr().is_terminal())
    }

    fn on(title: String, terminal: bool) -> Self {
        let bar = terminal.then(|| {
            let bar = ProgressBar::new_spinner().with_message(title.clone());
            bar.enable_steady_tick(Duration::from_millis(120));
            bar
        });
        Self { bar, title, last_line: String::new() }
    }

    pub fn rename(&mut self, title: impl Into<String>) {
        self.title = title.into();
        if let Some(bar) = &self.bar {
            bar.set_message(self.title.clone());
        }
    }

    /// Updates the progress. `total` is zero if it is unknown.
    pub fn at(&mut self, step: &str, done: u64, total: u64) {
        match &self.bar {
            Some(bar) => draw(bar, &format!("{}: {step}", self.title), done, total),
            None => {
                if let Some(line) = self.next_line(step, done, total) {
                    output::note(line);
                }
            }
        }
    }

    /// Without a terminal, prints one line per step and one per 10 % of progress.
    fn next_line(&mut self, step: &str, done: u64, total: u64) -> Option<String> {
        let tenths = (u128::from(done) * 10).checked_div(u128::from(total));
        let line = match tenths {
            Some(tenths) => format!("{}: {step} {} %", self.title, tenths.min(10) * 10),
            None => format!("{}: {step}", self.title),
        };
        if line == self.last_line {
            return None;
        }
        self.last_line.clone_from(&line);
        Some(line)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

fn draw(bar: &ProgressBar, message: &str, done: u64, total: u64) {
    bar.set_message(message.to_owned());
    if total == 0 {
        return;
    }
    if bar.length() != Some(total) {
        let template =
            "{msg}  {bar:24}  {binary_bytes}/{binary_total_bytes}  {binary_bytes_per_sec}  {eta}";
        if let Ok(style) = ProgressStyle::with_template(template) {
            bar.set_style(style);
        }
        bar.set_length(total);
    }
    bar.set_position(done);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn piped_progress_prints_every_ten_percent_once() {
        let mut progress = Progress::on("import image \"debian\"".into(), false);
        assert!(progress.next_line("waiting", 0, 0).is_some());
        assert!(progress.next_line("waiting", 0, 0).is_none());
        let last_line: Vec<String> =
            (0..=1000).filter_map(|done| progress.next_line("downloading", done, 1000)).collect();
        assert_eq!(last_line.len(), 11);
        assert_eq!(last_line[5], "import image \"debian\": downloading 50 %");
    }
}
