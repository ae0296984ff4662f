//! Finds reads of the store that turn a decode error into an absent object.

use super::sources::Source;

/// The code that makes decisions about objects.
const DIRECTORIES: [&str; 2] = ["crates/agent/src", "crates/control/src"];

/// The starts of the calls that decode one object or record.
const READS: [&str; 7] = [
    "object::assemble",
    "object::by_key",
    "object::by_uid",
    "object::get",
    "object::section",
    "object::uid",
    "state.read",
];

pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources {
        if source.test || !DIRECTORIES.iter().any(|dir| source.path.starts_with(dir)) {
            continue;
        }

        let lines = source.product_lines();
        for (position, (number, line)) in lines.iter().enumerate() {
            for start in READS.iter().filter_map(|read| line.find(read)) {
                let later_lines = lines[position + 1..].iter().map(|(_, line)| *line);
                if drops_error(std::iter::once(&line[start..]).chain(later_lines)) {
                    found.push(format!(
                        "{}:{number}: `.ok()` hides a decode error; return it, or use `ReadExt`",
                        source.path.display()
                    ));
                }
            }
        }
    }
    found
}

/// Whether `.ok().flatten()` or `.ok()??` follows the call with which these lines begin.
fn drops_error<'a>(lines: impl Iterator<Item = &'a str>) -> bool {
    let mut code = lines.flat_map(str::chars).filter(|character| !character.is_whitespace());
    let mut depth = 0;
    for character in code.by_ref() {
        match character {
            '(' => depth += 1,
            ')' if depth > 1 => depth -= 1,
            ')' => break,
            _ => {}
        }
    }
    let rest: String = code.take(".ok().flatten()".len()).collect();
    rest == ".ok().flatten()" || rest.starts_with(".ok()??")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_dropped_error_of_the_read_itself_is_reported() {
        let text = "object::get::<Vm>(state, None, name.as_str())\n    .ok()\n    .flatten();\n\
                    object::get::<Vm>(state, project_of(key).ok(), name)?;\n\
                    state.read(KEY).ok()??;";
        let path = "crates/control/src/a.rs".into();
        let found = violations(&[Source { path, text: text.into(), test: false }]);

        let lines: Vec<_> = found.iter().filter_map(|found| found.split(':').nth(1)).collect();
        assert_eq!(lines, ["1", "5"]);
    }
}
