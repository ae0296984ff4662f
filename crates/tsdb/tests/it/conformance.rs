//! Checks the results of queries against test scripts.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::script::{self, Verdict};

const CASES: &str = r#"
load 1m
  cpu_total{vm="a"} 0+60x4 30+60x5
  cpu_total{vm="b"} 0+30x10
  info{vm="a",node="n1"} 1x4 stale
  info{vm="a",node="n2"} _x5 1x5
  latency_bucket{le="1"} 0+6x10
  latency_bucket{le="2"} 0+10x10
  latency_bucket{le="+Inf"} 0+10x10

eval instant at 4m topk(1, rate(cpu_total[3m]))
  {vm="a"} 1
eval instant at 6m increase(cpu_total{vm="a"}[4m])
  {vm="a"} 200
eval range from 3m to 6m step 1m cpu_total * on (vm) group_left (node) info
  {vm="a",node="n1"} 180 240 _ _
  {vm="a",node="n2"} _ _ 30 90
eval instant at 10m histogram_quantile(0.8, sum by (le) (rate(latency_bucket[5m])))
  {} 1.5
eval instant at 10m max_over_time(sum(cpu_total)[5m:2m] offset 5m)
  {} 360
eval instant at 10m absent(cpu_total{vm="c"}) or vector(2) unless info
  {vm="c"} 1
  {} 2
eval instant at 1m info + on () cpu_total
  expect fail
"#;

fn failures(verdicts: Vec<(usize, Verdict)>) -> Vec<(usize, Verdict)> {
    verdicts.into_iter().filter(|(_, verdict)| *verdict != Verdict::Passed).collect()
}

#[test]
fn typical_queries_give_the_expected_results() {
    let verdicts = script::run(CASES);
    assert_eq!(verdicts.len(), 7);
    assert_eq!(failures(verdicts), []);
}

#[test]
fn a_wrong_value_label_or_step_fails_its_case() {
    for (right, wrong) in [("} 200", "} 200.01"), (r#"{vm="c"} 1"#, "{} 1"), ("_ _ 30", "_ 30 _")] {
        assert_eq!(failures(script::run(&CASES.replace(right, wrong))).len(), 1, "{wrong}");
    }
}

/// Prints the table in `docs/monitoring/promql.md`.
#[test]
#[ignore = "needs Prometheus's test cases in NOVACRON_DATA"]
fn no_case_of_prometheus_fails() {
    let data = std::env::var_os("NOVACRON_DATA").expect("NOVACRON_DATA names the public data");
    let set = std::env::split_paths(&data).map(|root| root.join("promql")).find(|set| set.is_dir());
    let set = set.expect("`make data` downloads the data set \"promql\"");
    let files = std::fs::read_dir(set).unwrap();
    let mut files: Vec<PathBuf> = files.map(|entry| entry.unwrap().path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "test"));
    files.sort();
    let (mut totals, mut missing) = ([0; 3], BTreeMap::<String, usize>::new());
    println!("| File | Passed | Failed | Unsupported |\n|---|---|---|---|");
    for file in files {
        let (name, mut counts) = (file.file_stem().unwrap().display(), [0; 3]);
        for (line, verdict) in script::run(&std::fs::read_to_string(&file).unwrap()) {
            let column = match verdict {
                Verdict::Passed => 0,
                Verdict::Failed(details) => {
                    eprintln!("{name}:{line}: {details}");
                    1
                }
                Verdict::Unsupported(feature) => {
                    *missing.entry(feature).or_default() += 1;
                    2
                }
            };
            counts[column] += 1;
            totals[column] += 1;
        }
        println!("| {name} | {} | {} | {} |", counts[0], counts[1], counts[2]);
    }
    println!("| all | {} | {} | {} |\nunsupported: {missing:?}", totals[0], totals[1], totals[2]);
    assert!(totals[0] > 900 && totals[1] == 0, "{totals:?}");
}
