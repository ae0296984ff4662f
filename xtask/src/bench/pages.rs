//! Generates the tables of benchmark results in the manual and the README.
//!
//! A table stands between the lines `<!-- results: NAME -->` and `<!-- end -->`, where `NAME` is a
//! benchmark, a section of the users' page, or `headlines`. The text around it is written by hand.
//! A benchmark's table links to the results that the users' page shows, and does not repeat them.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::BENCHMARKS;
use super::comparisons::{self, SECTIONS, Section};
use super::results::{Entry, Profile, Provenance, Results};

const PAGES: [&str; 4] =
    ["README.md", "docs/benchmarks.md", "docs/development/benchmarks.md", "docs/model-results.md"];
const START: &str = "<!-- results: ";
const END: &str = "<!-- end -->";

/// A row of the README's table.
struct Headline {
    label: &'static str,
    benchmark: &'static str,
    /// The title of each result in the row, and the words that follow its figure.
    figures: &'static [(&'static str, &'static str)],
}

const HEADLINES: [Headline; 5] = [
    Headline {
        label: "Create a VM until it is running",
        benchmark: "create",
        figures: &[("create → running vs. plain QEMU", " with plain QEMU")],
    },
    Headline {
        label: "Commits on 3 voters, 64 writers",
        benchmark: "raft",
        figures: &[("commits of 3 members, 64 writers vs. etcd", " with etcd 3.4")],
    },
    Headline {
        label: "HA restart of a VM with a disk, with the default timeout of 15 s",
        benchmark: "failover",
        figures: &[
            ("HA restart after the loss of a follower", ""),
            ("HA restart after the loss of the leader", " if the node was the leader"),
        ],
    },
    Headline {
        label: "One voter serving 1,000 simulated workers with 20,000 VMs",
        benchmark: "scale",
        figures: &[
            ("voter with many workers, cores in use", " cores"),
            ("voter with many workers, memory", ""),
        ],
    },
    Headline {
        label: "Full backup of a 2 GiB disk",
        benchmark: "backup-restic",
        figures: &[("full backup vs. restic", " with restic")],
    },
];

/// The path of each page that has tables, and its text with the stored results. Fails unless every
/// benchmark and section has exactly one table.
pub fn generate(root: &Path) -> Result<Vec<(&'static str, String)>> {
    let results = Results::load(root)?;
    let mut pages = Vec::new();
    for path in PAGES {
        let text = fs::read_to_string(root.join(path)).context(path)?;
        pages.push((path, fill_tables(&text, &results).context(path)?));
    }
    let stored = results.entries.iter().map(|entry| entry.benchmark.as_str());
    let benchmarks = BENCHMARKS.iter().map(|(name, _)| *name);
    let sections = SECTIONS.iter().map(|section| section.anchor);
    for name in stored.chain(benchmarks).chain(sections).chain(["headlines"]) {
        let marker = format!("{START}{name} -->");
        let count: usize = pages.iter().map(|(_, text)| text.matches(&marker).count()).sum();
        ensure!(count == 1, "`{marker}` must stand once in {}", PAGES.join(" or "));
    }
    Ok(pages)
}

fn fill_tables(page: &str, results: &Results) -> Result<String> {
    let mut parts = page.split(START);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (name, rest) = part.split_once(" -->").context("a marker lacks its ` -->`")?;
        let (_, prose) =
            rest.split_once(END).with_context(|| format!("table \"{name}\" lacks `{END}`"))?;
        let table = match SECTIONS.iter().find(|section| section.anchor == name) {
            Some(section) => section_table(section, results)?,
            None if name == "headlines" => headline_table(results)?,
            None => table(name, results)?,
        };
        write!(text, "{START}{name} -->\n\n{table}\n{END}{prose}")?;
    }
    Ok(text)
}

fn headline_table(results: &Results) -> Result<String> {
    let mut text = String::from("| Benchmark | Result | Build |\n|---|---|---|\n");
    for headline in HEADLINES {
        let mut figures = Vec::new();
        let mut profiles = Vec::new();
        for (title, suffix) in headline.figures {
            let entry = results.find(headline.benchmark, title)?;
            figures.push(headline_figure(entry) + suffix);
            profiles.push(profile_label(entry.measured.profile));
        }
        profiles.dedup();
        let cells = [headline.label, &figures.join("; "), &profiles.join("; ")];
        writeln!(text, "| {} |", cells.join(" | "))?;
    }
    Ok(text)
}

/// The value, or the two figures of a ratio.
fn headline_figure(entry: &Entry) -> String {
    if entry.unit != "×" {
        return entry.quantity();
    }
    entry.details.split(';').next().unwrap_or_default().to_owned()
}

fn section_table(section: &Section, results: &Results) -> Result<String> {
    let mut text = String::from("| Measurement | Result |\n|---|---|\n");
    for row in section.rows {
        let entry = results.find(row.benchmark, row.title)?;
        writeln!(text, "| {} | {} |", row.label, result_label(entry))?;
    }
    Ok(text)
}

/// The value, and the figures behind it.
fn result_label(entry: &Entry) -> String {
    if entry.details.is_empty() {
        return entry.quantity();
    }
    format!("{} ({})", entry.quantity(), entry.details)
}

/// The results of one benchmark, followed by its command, its machine and the notes.
fn table(name: &str, results: &Results) -> Result<String> {
    let entries: Vec<&Entry> =
        results.entries.iter().filter(|entry| entry.benchmark == name).collect();
    let is_benchmark = BENCHMARKS.iter().any(|(benchmark, _)| *benchmark == name);
    let Some(first) = entries.first() else {
        ensure!(is_benchmark, "there is no benchmark \"{name}\"");
        return Ok(format!("`cargo xtask bench {name}` has no stored result.\n"));
    };
    let machine = &first.measured.machine;
    let mut notes = Vec::new();
    let mut text =
        String::from("| Benchmark | Result | Goal | Runs | Build |\n|---|---|---|---|---|\n");
    for entry in &entries {
        let mut result = match comparisons::section_with(entry) {
            Some(section) => format!("see [Benchmarks](../benchmarks.md#{})", section.anchor),
            None => result_label(entry),
        };
        if let Some(note) = &entry.note {
            write!(result, " <sup>{}</sup>", note_number(&mut notes, note))?;
        }
        let runs = entry.runs.map_or("unknown".to_owned(), |runs| runs.to_string());
        let mut build = build_label(&entry.measured);
        if entry.measured.machine != *machine {
            write!(build, ", on {}", entry.measured.machine)?;
        }
        writeln!(text, "| {} | {result} | {} | {runs} | {build} |", entry.title, entry.verdict())?;
    }
    text.push('\n');
    if is_benchmark {
        write!(text, "Command: `cargo xtask bench {name}`. ")?;
    }
    writeln!(text, "Machine: {machine}.")?;
    for (index, note) in notes.iter().enumerate() {
        writeln!(text, "<sup>{}</sup> {note}", index + 1)?;
    }
    Ok(text)
}

/// Adds a note unless the table has it, and returns its number.
fn note_number<'a>(notes: &mut Vec<&'a str>, note: &'a str) -> usize {
    if let Some(index) = notes.iter().position(|known| *known == note) {
        return index + 1;
    }
    notes.push(note);
    notes.len()
}

fn build_label(measured: &Provenance) -> String {
    let commit = match &measured.commit {
        Some(commit) => format!("`{commit}`"),
        None if measured.profile == Profile::Unused => {
            return profile_label(Profile::Unused).to_owned();
        }
        None => "unknown commit".to_owned(),
    };
    format!("{}, {commit}", profile_label(measured.profile))
}

fn profile_label(profile: Profile) -> &'static str {
    match profile {
        Profile::Release => "release",
        Profile::Debug => "**debug**",
        Profile::Unused => "none",
        Profile::Unknown => "unknown profile",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::comparisons::Row;
    use crate::bench::results::tests::entry;

    #[test]
    fn a_table_is_replaced_and_labels_each_build() {
        let mut old = Entry { runs: None, note: Some("Under load.".to_owned()), ..entry("b", 2.0) };
        old.measured =
            Provenance { commit: None, profile: Profile::Debug, machine: "4 cores".to_owned() };
        let results = Results { entries: vec![entry("a", 0.934), old] };
        let page = "Before\n<!-- results: create -->\nstale\n<!-- end -->\nAfter\n";
        let filled = fill_tables(page, &results).unwrap();
        let expected = "Before\n<!-- results: create -->\n\n\
            | Benchmark | Result | Goal | Runs | Build |\n|---|---|---|---|---|\n\
            | a | 0.93 × (details) | ≤ 1.1 × | 9 | release, `0123abcd` |\n\
            | b | 2 × (details) <sup>1</sup> | ≤ 1.1 ×, **missed** | unknown \
            | **debug**, unknown commit, on 4 cores |\n\n\
            Command: `cargo xtask bench create`. Machine: 2 cores.\n<sup>1</sup> Under load.\n\n\
            <!-- end -->\nAfter\n";
        assert_eq!(filled, expected);
        assert_eq!(fill_tables(&filled, &results).unwrap(), filled);
    }

    #[test]
    fn a_result_on_the_users_page_is_linked_and_not_repeated() {
        const TITLE: &str = "create → running vs. plain QEMU";
        const ROWS: &[Row] = &[Row { benchmark: "create", title: TITLE, label: "Start" }];
        let results = Results { entries: vec![entry(TITLE, 1.5)] };
        let section = Section { anchor: "compute", rows: ROWS };
        assert_eq!(
            section_table(&section, &results).unwrap(),
            "| Measurement | Result |\n|---|---|\n| Start | 1.5 × (details) |\n"
        );
        let linked = "| see [Benchmarks](../benchmarks.md#compute) | ≤ 1.1 ×, **missed** | 9 |";
        assert!(table("create", &results).unwrap().contains(linked));
    }

    #[test]
    fn a_faulty_marker_is_refused() {
        let results = Results { entries: Vec::new() };
        for page in [
            "<!-- results: create -->\nProse\n<!-- results: clone -->\n<!-- end -->",
            "<!-- results: typo -->\n<!-- end -->",
            "<!-- results: headlines -->\n<!-- end -->",
            "<!-- results: compute -->\n<!-- end -->",
        ] {
            assert!(fill_tables(page, &results).is_err(), "{page}");
        }
    }
}
