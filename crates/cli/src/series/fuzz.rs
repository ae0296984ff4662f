//! No series file makes the parser panic, hang or exceed its memory limit.

use novacron_fuzz::Fuzzer;

use super::{ReadOptions, Result, Usage, parse};

const FUZZER: Fuzzer = Fuzzer { cases: 3000, input_max: 256 << 10, memory_max: 256 << 20 };
const USAGE: Usage = Usage { steps_max: 150_000, holds_values: true };

const SAMPLES: [&str; 12] = [
    "time,cpu\n2026-03-13T18:40:00Z,1.5\n2026-03-13T19:45:00.250+01:00,NA\n2026-03-13 18:50,7\n",
    "sep=;\nTitle\nDate;Time;CPU\n13.03.2026;18:40;1.500,25\n13.03.2026;18:45;7,5\nTotal;;9\n",
    "host\ttime\tsize\na\t3/13/26 6:40 PM\t1.5 KiB\na\t3/13/26 6:45 PM\t512 B\n",
    "\"time\" \"cpu\"\n\"1\" 2026-03-13 18:40:00 +0100 3%\n\"2\" 2026-03-13 18:45:00 +0100 4%\n",
    "up{job=\"a\"} =>\n1 @[1773427200]\n2 @[1773427500]\n",
    "```csv\n# note\nday,load\n46094.77777778,1\n46094.78125000,2\n```\n",
    "when,load\n20260313T184000Z,1\n20260313T184500Z,2\n",
    "minutes,load\n0,1\n5,2\n10,3\n",
    r#"{"data":{"result":[{"metric":{},"values":[[1773427200,"1"],[1773427500,"2"]]}]}}"#,
    r#"[{"schema":{"fields":[{"name":"t"},{"name":"v"}]},"data":{"values":[[0,60],[1,2]]}}]"#,
    r#"{"cpu":{"1773427200000":1.5,"1773427500000":2.5}}"#,
    "{\"time\":202603131840,\"cpu\":1}\n{\"time\":202603131845,\"cpu\":2}\n",
];

fn parse_file(input: &[u8]) -> Result<()> {
    let (series, _) = parse(&String::from_utf8_lossy(input), &ReadOptions::default(), USAGE)?;
    assert!(series.step.0 > 0 && (1..=USAGE.steps_max).contains(&series.values.len()));
    Ok(())
}

#[test]
fn damaged_files_are_read_or_refused() {
    FUZZER.run(&SAMPLES, |input| parse_file(input).is_ok());
}

#[test]
fn a_wide_row_above_many_short_ones_is_refused() {
    let text = format!("{}\n{}", ["1"; 1000].join(","), "1,1\n".repeat(60_000));
    let names: Vec<String> = (0..1000).map(|number| format!("\"{number}\":1")).collect();
    let json = format!("[{{{}}}{}]", names.join(","), ",1".repeat(9999));
    let header =
        format!(r#"{{"columns":[{}"id"],"index":[0],"data":[1]}}"#, r#""id","#.repeat(2000));
    let cases = [(text, "too many cells"), (json, "too many fields"), (header, "1000 columns")];
    for (text, expected) in cases {
        let problem = FUZZER.check(text.as_bytes(), parse_file).unwrap_err();
        assert!(problem.contains(expected), "{problem}");
    }
}
