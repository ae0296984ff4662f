//! Queries that are too large, too slow, malformed or unsupported give errors.

use std::time::Instant;

use novacron_tsdb::promql::{Limits, Outcome, Plan, check};
use novacron_tsdb::{Error, Labels, Result, Sample, Selected};

/// Evaluates a query on 10 series `x` of 1,000 samples each.
fn evaluate(plan: Result<Plan>, limits: Limits) -> Result<Outcome> {
    let plan = plan?;
    let samples: Vec<Sample> = (0..1000).map(|step| Sample::new(step * 1000, 1.0)).collect();
    let mut selected = Selected::default();
    for index in 0..10 {
        selected.insert(Labels::new([("__name__", "x"), ("i", &index.to_string())]), &samples);
    }
    plan.evaluate(&vec![selected; plan.selections().len()], limits)
}

#[test]
fn each_limit_stops_a_query_that_otherwise_succeeds() {
    let run = |limits| evaluate(Plan::range("sum(rate(x[1m]))", 0, 999_000, 1000), limits);
    let all = Limits::default();
    assert_eq!(run(all).unwrap().series.len(), 1);
    assert!(matches!(run(Limits { max_samples: 9_999, ..all }), Err(Error::Limit(_))));
    assert!(matches!(run(Limits { max_points: 9_999, ..all }), Err(Error::Limit(_))));
    assert!(matches!(run(Limits { deadline: Some(Instant::now()), ..all }), Err(Error::Timeout)));
}

#[test]
fn short_queries_cannot_take_unbounded_memory() {
    let doubled = (0..40)
        .fold("x".to_owned(), |inner, _| format!(r#"label_join({inner}, "i", "", "i", "i")"#));
    for query in ["max_over_time(vector(1)[100y:1ms])", "count_over_time(x[10y:1s])", &doubled] {
        let result = evaluate(Plan::instant(query, 999_000), Limits::default());
        assert!(matches!(result, Err(Error::Limit(_))), "{query}: {result:?}");
    }
    assert!(matches!(Plan::range("x", 0, 12_000_000, 1000), Err(Error::Invalid(_))));
}

#[test]
fn the_deepest_accepted_queries_fit_a_thread_stack() {
    let nested = format!("{}x{}", "abs(".repeat(200), ")".repeat(200));
    for query in [nested, format!("{}x", "-".repeat(200)), format!("x{}", " or x".repeat(200))] {
        let outcome = evaluate(Plan::instant(&query, 1000), Limits::default()).unwrap();
        assert_eq!(outcome.series.len(), 10);
    }
}

#[test]
fn malformed_and_oversized_queries_are_invalid() {
    let long = ["(".repeat(5000), "-".repeat(5000) + "1", "1".to_owned() + &"or 1".repeat(300)];
    let short = [
        "",
        "sum(",
        "x y",
        "x[5m",
        "x{a=~\"(\"}",
        "x[1e300]",
        "x @ 1e300",
        "x offset 1e18",
        "ln(-1)",
        "rate(x)",
        "x[1m:0.0001]",
        "nothing(x)",
        "{}",
        "x\0",
        "x{a=~\"\\\\pL{9999}\"}",
    ];
    for query in long.iter().map(String::as_str).chain(short) {
        assert!(matches!(check(query), Err(Error::Invalid(_))), "{query}: {:?}", check(query));
    }
}

#[test]
fn unsupported_features_are_errors_even_without_data() {
    for query in
        ["histogram_avg(x)", "limitk(1, x)", "info(x)", "x + fill(0) y", "x{a='1' or b='2'}"]
    {
        assert!(matches!(check(query), Err(Error::Unsupported(_))), "{query}: {:?}", check(query));
    }
}

#[test]
fn the_lookback_decides_whether_an_old_sample_counts() {
    let series_after = |minutes: i64, lookback_minutes: i64| {
        let plan = Plan::instant("max_over_time(x[1m:1m]) and x", 999_000 + minutes * 60_000);
        let plan = plan.and_then(|plan| plan.with_lookback(lookback_minutes * 60_000));
        evaluate(plan, Limits::default()).unwrap().series.len()
    };
    assert_eq!((series_after(8, 5), series_after(8, 10)), (0, 10));
    assert_eq!((series_after(3, 5), series_after(3, 1)), (10, 0));
}

#[test]
fn matchers_and_label_replace_take_the_syntax_of_re2() {
    let query = "label_replace(x{i =~ # digits\n `[\\w-.]`}, 'j', '$1', 'i', '([\\\\d-.])')";
    let outcome = evaluate(Plan::instant(query, 1000), Limits::default()).unwrap();
    assert_eq!(outcome.series[3].labels.get("j"), "3");
}
