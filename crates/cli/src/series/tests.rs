//! One series in the forms in which programs save it, and files that must be refused.

use super::*;

const USAGE: Usage = Usage { steps_max: 1000, holds_values: false };
const VALUES: [f64; 4] = [1500.25, 980.5, 7.0, 1200.75];
const START: &str = "2026-03-13T18:40:00Z";

fn read(text: &str) -> Result<Series> {
    read_with(text, &ReadOptions::default())
}

fn read_with(text: &str, options: &ReadOptions) -> Result<Series> {
    parse(text, options, USAGE).map(|(series, _)| series)
}

fn values(text: &str) -> Vec<Option<f64>> {
    read(text).unwrap().values
}

/// Repeats `row` for four samples. `{m}` is the minute, `{t}` the time, `{u}` the Unix time, `{d}`
/// the day number, `{i}` the row's number, `{v}` the value, and `{c}` the value with a comma.
fn rows(row: &str) -> Vec<String> {
    let fill = |(index, value): (u32, f64)| {
        let unix = 1_773_427_200 + 300 * index;
        row.replace("{t}", "2026-03-13 18:{m}:00")
            .replace("{m}", &(40 + 5 * index).to_string())
            .replace("{u}", &unix.to_string())
            .replace("{d}", &format!("{:.8}", f64::from(unix) / 86_400.0 + 25_569.0))
            .replace("{i}", &(index + 1).to_string())
            .replace("{v}", &value.to_string())
            .replace("{c}", &value.to_string().replace('.', ","))
    };
    (0..).zip(VALUES).map(fill).collect()
}

fn file(head: &str, row: &str) -> String {
    format!("{head}\n{}\n", rows(row).join("\n"))
}

#[track_caller]
fn assert_is_the_series(text: &str) {
    let expected =
        Series { start: START.parse().ok(), step: Seconds(300), values: VALUES.map(Some).into() };
    assert_eq!(read(text), Ok(expected), "{text}");
}

#[test]
fn every_layout_gives_the_same_series() {
    for (head, row) in [
        ("", "{t},{v}"),
        ("", "{u} {v}"),
        ("time value", "{t}  {v}"),
        ("time\tcpu", "{t}\t{c}"),
        ("sep=;\ntime;cpu", "{t};{c};"),
        (",timestamp,value", "{i},{t},{v}"),
        (",0", "{t},{v}"),
        ("", "{i},{u},{v}"),
        ("n,end,cpu", "{i},{u},{v}"),
        ("\"\",\"time\",\"cpu\"", "\"{i}\",{t},{v}"),
        ("\"time\" \"cpu\"", "\"{i}\" {t} {v}"),
        ("host,timestamp,value", "web-1,{t},{v}"),
        ("timestamp,vm_id,cpu", "{t},101,{v}"),
        ("start,end,cpu", "{u},{u}.9,{v}"),
        ("cpu,when", "{v},{u}"),
        ("Date;Time;CPU", "13.03.2026;18:{m};{c}"),
        ("CPU of web-1\n\ntime,cpu\nUTC,%", "{t},{v}"),
        ("CPU of web-1", "{t},{v}"),
        ("", "03/13/2026 06:{m}:00 PM {v}"),
        ("", "2026-03-13 19:{m}:00 +0100 {v}"),
        ("Date,Time,CPU", "2026-03-13 00:00:00,18:{m},{v}"),
        ("Exported,2026-03-14\ntime,95th", "{t},{v}"),
        ("Id,m1\nStatusCode,Complete\nMessages,\nLabel,CPU", "2026/03/13 18:{m}:00,{v}"),
        ("#group,false\n,table,_start,_time,_value", ",0,2026-03-13T00:00:00Z,{t},{v}"),
        ("\"Time\",\"cpu\"", "{t},{v}%"),
        ("time,cpu,remark", "{t}, \"{v}\",\"a;b\nc\""),
        ("up{job=\"a\", vm=\"b\"} =>", "{v} @[{u}]"),
        ("{} =>", "{v} @[{u}]"),
    ] {
        assert_is_the_series(&file(head, row));
    }
    let plain = file("time,cpu", "{t},{v}");
    assert_is_the_series(&format!("```csv\n{plain}```\n"));
    assert_is_the_series(&format!("{plain},\nTotal,3688.5\n,\n"));
    assert_is_the_series(&plain.repeat(2));
}

#[test]
fn every_notation_of_a_time_gives_the_same_series() {
    for time in [
        "2026-03-13T18:{m}:00.000Z",
        "2026-03-13 19:{m}:00+01",
        "2026-03-13 13:{m}:00 -0500 EST",
        "2026-03-13T19:{m}:00+01:00[Europe/Berlin]",
        "2026-03-13 18:{m} UTC",
        "2026/3/13 18:{m}",
        "2026年3月13日 18:{m}",
        "13.03.2026 18:{m}",
        "13/03/2026 18:{m}",
        "3/13/26 6:{m} PM",
        "13-Mar-26 18:{m}",
        "March 13, 2026 6:{m}:00 pm",
        "Fri, 13 Mar 2026 18:{m}:00 GMT",
        "Fri Mar 13 18:{m}:00 UTC 2026",
        "13/Mar/2026:18:{m}:00 +0000",
        "20260313T18{m}00Z",
        "2026031318{m}",
        "{u}.0",
        "{u}000",
        "{u}000000000",
        "{d}",
    ] {
        assert_is_the_series(&file("Zeit;CPU", &format!("{time};{{v}}")));
    }
}

#[test]
fn every_form_of_json_gives_the_same_series() {
    let list = |item: &str| rows(item).join(",\n");
    let matrix = format!(r#"[ {{"metric": {{}}, "values": [{}]}}]"#, list(r#"[{u},"{v}"]"#));
    let times = list("{u}000");
    let numbers = list("{v}");
    for text in [
        format!(r#"{{"status":"success","data":{{"result":{matrix}}}}}"#),
        matrix,
        format!(
            r#"{{"series":[{{"labels":{{}},"points":[{}]}}]}}"#,
            list(r#"{"time":"{t}Z","value":"{v}"}"#)
        ),
        format!(
            r#"{{"Datapoints":[{}]}}"#,
            list(r#"{"Timestamp":"{t}","Average":{v},"Unit":"Count"}"#)
        ),
        format!(
            r#"{{"MetricDataResults":[{{"Id":"m1","Timestamps":[{times}],"Values":[{numbers}]}}]}}"#
        ),
        format!(
            r#"[{{"schema":{{"fields":[{{"name":"Time"}},{{"name":"a"}}]}},"data":{{"values":[[{times}],[{numbers}]]}}}}]"#
        ),
        format!(r#"{{"columns":["cpu"],"index":[{times}],"data":[{}]}}"#, list("[{v}]")),
        format!(r#"{{"t":{{{}}},"cpu":{{{}}}}}"#, list(r#""{i}":{u}000"#), list(r#""{i}":{v}"#)),
        format!("{{{}}}", list(r#""{u}000":{v}"#)),
        format!("[{}]", list("[{u},{v}]")),
        file("", r#"{"time":{u},"cpu":{v}}"#),
    ] {
        assert_is_the_series(&text);
    }
}

#[test]
fn numbers_have_the_marks_of_any_locale_and_units() {
    for (cells, expected) in [
        (["1,500.25", "980"], [1500.25, 980.0]),
        (["1.500,25", "1.200"], [1500.25, 1200.0]),
        (["1\u{a0}500,25", "−2"], [1500.25, -2.0]),
        (["1'500.25", "1E-3"], [1500.25, 0.001]),
        (["0,125", "1,250"], [0.125, 1.25]),
        (["1.250", "12.500"], [1.25, 12.5]),
        (["1.5 KiB", "512 B"], [1536.0, 512.0]),
        (["250 ms", "1.5 s"], [0.25, 1.5]),
        (["950", "1.5 K"], [950.0, 1500.0]),
    ] {
        assert_eq!(values(&format!("time;v\n0;{}\n60;{}", cells[0], cells[1])), expected.map(Some));
    }
    assert_eq!(values("cpu\n1\n#N/A\nNaN\n\"\"\n2\n"), [Some(1.0), None, None, None, Some(2.0)]);
}

#[test]
fn what_has_two_meanings_is_read_only_with_an_option() {
    let defaults = ReadOptions::default;
    let format = |format| ReadOptions { time_format: Some(format), ..defaults() };
    let mark = |mark| ReadOptions { decimal_mark: Some(mark), ..defaults() };
    let column = |name: &str| ReadOptions { value_column: Some(name.to_owned()), ..defaults() };
    let dates = "03/04/2026 0:00,1\n03/04/2026 0:01,2";
    for (text, flag, options, start, value) in [
        (dates, "--time-format", format(TimeFormat::DayFirst), "2026-04-03T00:00:00Z", 1.0),
        (dates, "--time-format", format(TimeFormat::MonthFirst), "2026-03-04T00:00:00Z", 1.0),
        (
            "46094,1\n46095,2",
            "--time-format",
            format(TimeFormat::Serial),
            "2026-03-13T00:00:00Z",
            1.0,
        ),
        ("0;1,234\n60;2,345", "--decimal-mark", mark(DecimalMark::Comma), "+0d 00:00:00", 1.234),
        ("0;1.234\n60;980", "--decimal-mark", mark(DecimalMark::Comma), "+0d 00:00:00", 1234.0),
        ("a,time,b\n5,60,7\n3,120,8", "--value-column", column("B"), "+0d 00:01:00", 7.0),
    ] {
        assert!(read(text).unwrap_err().contains(flag), "{text}");
        let series = read_with(text, &options).unwrap();
        assert_eq!(format_time(series.start.unwrap()), start, "{text}");
        assert_eq!(series.values[0], Some(value), "{text}");
    }
}

#[test]
fn problems_are_named() {
    let rounded = "time,v\n1.77319E+12,1\n1.77319E+12,2\n1.7732E+12,3";
    for (text, problem) in [
        ("", "the series is empty"),
        ("load\n", "the series has a header but no values"),
        ("1\n2\nmany\n", "line 3: \"many\" is not a number"),
        ("time,v\n\n0,1\n# note\n\n60,x\n120,2", "line 6: \"x\" is not a number"),
        ("time,v\n0,1,200.5\n", "line 2 has more columns"),
        ("cpu\n12,5\n13,1\n", "line 2 has more columns"),
        ("12,5\n15,1\n13,2\n", "unclear whether column 1 has times or values"),
        ("time,v,note\n0,1,\"a\n60,2,b\n", "line 2 has a quote that is not closed"),
        (
            "time,v\n2026-13-45,1\n2026-03-14,2\n2026-03-15,3",
            "line 2: \"2026-13-45\" is not a time",
        ),
        ("time,v\n2026-03-14 10:00 CST,1\n2026-03-14 10:05 CST,2", "is not a time"),
        ("time,v\n18:40,1\n18:45,2", "times of day without dates"),
        ("26/03/11,1\n26/03/12,2", "may start with its year"),
        ("26/03/13 00:05,1\n26/03/13 00:10,2", "may start with its year"),
        ("2026-03-14 10:00 CST 1\n2026-03-14 10:05 CST 2", "is not a time"),
        ("time,v\n0,error\n60,1\n120,2\n180,3", "line 2: \"error\" is not a number"),
        ("year,month,day,v\n2026,3,1,5\n2026,3,2,4", "split into year and month"),
        ("used,free\n1,9\n4,6\n5,5\n15,1", "unclear whether column \"used\""),
        ("date,hour,v\n2026-03-13,0,5\n2026-03-13,1,4\n2026-03-13,2,4", "2 of 3 rows repeat"),
        ("time,v\n1773427200,1\n1773427500000,2", "line 3: \"1773427500000\" is not a plausible"),
        (rounded, "is rounded"),
        ("1773427200\n1773427500\n1773427800", "no column of values"),
        ("time,v\n0,1 min\n60,5 s", "line 3: \"5 s\" has another unit"),
        ("time,vm,v\n0,a,1\n0,b,2\n60,a,1\n60,b,2", "column \"vm\" has \"a\" and \"b\""),
        ("a =>\n1 @[0]\nb =>\n1 @[0]", "several series"),
        ("0,1\n1,1\n2,1\n99999,1\n", "use a larger --resolution"),
        (r#"[{"metric":{},"value":[0,"1"]}]"#, "not the result of a range query"),
        (r#"{"status":"error"}"#, "neither"),
    ] {
        let found = read(text).unwrap_err();
        assert!(found.contains(problem), "{text}: {found}");
    }
}

#[test]
fn times_give_the_step_and_reveal_gaps() {
    assert_eq!(
        values("minute,count\n0,4\n1,NaN\n2,6\n4,7"),
        [Some(4.0), None, Some(6.0), None, Some(7.0)]
    );
    assert_eq!(read("minute,count\n0,4\n1,5").unwrap().step, Seconds(60));
    assert_eq!(values("1 1\n60 2\n120 3\n181 4\n241 5\n"), [1.0, 2.0, 3.0, 4.0, 5.0].map(Some));
    assert_eq!(values("value,timestamp\n2,300\n1,0\n,\n"), [Some(1.0), Some(2.0)]);
}

fn lines(count: u32, line: impl Fn(u32) -> String) -> String {
    (0..count).map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn times_and_values_are_not_taken_for_each_other() {
    let used = |step: u32| format!("{},{}", 1_773_427_200 + 60 * step, 2_000_000_000 + 1000 * step);
    let growing = format!("time,used_bytes,files\n{}", lines(20, |step| used(step) + ",7"));
    assert_eq!(values(&growing)[19], Some(2_000_019_000.0));
    assert_eq!(values("t,v\n0,5\n60,3\n120,4"), [5.0, 3.0, 4.0].map(Some));
    assert_eq!(values("created_at,v\n1773427200,5\n1773427290,3")[0], Some(5.0));
    let shuffled = lines(20, |row| format!("{},{}", 1_773_427_200 + 60 * (row * 7 % 20), row));
    assert_eq!(values(&shuffled)[..3], [0.0, 3.0, 6.0].map(Some));
    assert_eq!(read("time (h),v\n0,5\n0.25,3\n0.5,4").unwrap().step, Seconds(900));
}

#[test]
fn only_samples_become_values() {
    assert_eq!(values("row,value\n1,5\n2,3\n3,4\nTotal,12"), [5.0, 3.0, 4.0].map(Some));
    assert_eq!(values("cpu\n\n1\n\n2\n3\n\n"), [Some(1.0), None, Some(2.0), Some(3.0)]);
    assert_eq!(values("1\n\n2\n\n3\n"), [1.0, 2.0, 3.0].map(Some));
    assert_eq!(values(r#"[[0,"100"],[60,"99.125"]]"#), [100.0, 99.125].map(Some));
}

#[test]
fn the_rows_of_two_hosts_are_refused_although_few_times_repeat() {
    let in_turn = lines(40, |row| format!("{},host{},5", row / 2 * 60 + row % 2 * 7, row % 2));
    let early = lines(100, |step| format!("{},a,5", step * 300));
    let late = lines(20, |step| format!("{},b,9", (80 + step) * 300));
    for rows in [in_turn, format!("{early}\n{late}")] {
        let problem = read(&format!("time,host,cpu\n{rows}")).unwrap_err();
        assert!(problem.contains("several series: column \"host\""), "{problem}");
    }
}

#[test]
fn a_coarser_resolution_averages_and_a_finer_one_can_hold_values() {
    let text = "0 1\n120 3\n240 8\n480 9\n";
    let resampled = |seconds, holds_values| {
        let options = ReadOptions { resolution: Some(Seconds(seconds)), ..ReadOptions::default() };
        let (series, _) = parse(text, &options, Usage { holds_values, ..USAGE }).unwrap();
        series.values.iter().map(|value| value.unwrap_or(0.0)).collect::<Vec<_>>()
    };
    assert_eq!(resampled(240, true), [2.0, 8.0, 9.0]);
    assert_eq!(resampled(60, true), [1.0, 1.0, 3.0, 3.0, 8.0, 8.0, 0.0, 0.0, 9.0, 9.0]);
    assert_eq!(resampled(60, false), [1.0, 0.0, 3.0, 0.0, 8.0, 0.0, 0.0, 0.0, 9.0]);
}

#[test]
fn the_notes_name_the_columns_and_the_period() {
    let notes = |text: &str| parse(text, &ReadOptions::default(), USAGE).unwrap().1;
    assert_eq!(
        notes(&file("time,cpu,memory", "{t},{v},3")),
        [
            "4 values in column \"cpu\", 5m apart; \
             2026-03-13T18:40:00Z to 2026-03-13T18:55:00Z in column \"time\"",
            "column \"memory\" has numbers too; choose with --value-column"
        ]
    );
    assert_eq!(
        notes(",cpu\n0,5\n1,\n2,3"),
        ["2 values and 1 gap in column \"cpu\", without times; taken to be 1m apart"]
    );
}
