//! Recognizes the error texts of `lvm`, whose exit codes do not tell its failures apart.

use super::tool::ToolOutput;

/// Whether the command failed because the logical volume does not exist.
pub(crate) fn is_missing_volume(output: &ToolOutput) -> bool {
    output.code != Some(0) && output.stderr.contains("Failed to find logical volume")
}

/// Whether the command failed because the volume group or the thin pool is full.
pub(crate) fn is_out_of_space(output: &ToolOutput) -> bool {
    output.code != Some(0) && output.stderr.contains("free space")
}

/// Whether the command failed because this version of LVM lacks one of its options.
pub(crate) fn is_unknown_option(output: &ToolOutput) -> bool {
    output.code != Some(0) && output.reason().contains("unrecognized option")
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSING: &str = "  Failed to find logical volume \"vg/data\"\n";
    const FULL: &str = "  Insufficient free space: 256 extents needed, but only 3 available\n";
    const OPTION: &str =
        "lvreduce: unrecognized option '--fs'\n  Error during parsing of command line.\n";

    fn classify(code: i32, stderr: &str) -> [bool; 3] {
        let output = ToolOutput {
            operation: "lvm".to_owned(),
            code: Some(code),
            stdout: String::new(),
            stderr: stderr.to_owned(),
        };
        [is_missing_volume(&output), is_out_of_space(&output), is_unknown_option(&output)]
    }

    #[test]
    fn failures_are_told_apart() {
        assert_eq!(classify(5, MISSING), [true, false, false]);
        assert_eq!(classify(5, FULL), [false, true, false]);
        assert_eq!(classify(3, OPTION), [false, false, true]);
        assert_eq!(classify(5, "  Volume group \"vg\" not found\n"), [false; 3]);
    }

    #[test]
    fn the_output_of_a_successful_command_is_no_failure() {
        for stderr in [MISSING, FULL, OPTION] {
            assert_eq!(classify(0, stderr), [false; 3]);
        }
    }
}
