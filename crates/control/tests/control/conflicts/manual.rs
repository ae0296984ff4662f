//! Generates the manual's conflict table. `UPDATE_EXPECT=1` rewrites the page.

use std::fmt::Write;

use expect_test::expect_file;
use novacron_control::conflict::{Activity, Decision, Operation};

const INTRODUCTION: &str = "\
# Conflicting operations

Generated from the code. [Concurrent operations](../compute/concurrent-operations.md) explains the table.

| Operation | Is refused during | May wait for |
|---|---|---|
";

#[test]
fn the_manual_has_the_table() {
    let mut page = INTRODUCTION.to_owned();
    for operation in Operation::ALL {
        let [refused, awaited] = [Decision::Refuse, Decision::Wait].map(|decision| {
            operation.activities(decision).map(Activity::description).collect::<Vec<_>>().join(", ")
        });
        writeln!(page, "| {} | {refused} | {awaited} |", operation.description()).unwrap();
    }
    expect_file!["../../../../../docs/reference/conflicts.md"].assert_eq(&page);
}
