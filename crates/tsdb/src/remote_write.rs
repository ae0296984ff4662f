//! Encodes requests of the Prometheus remote-write protocol, version 1.

use prost::Message;

use crate::{Result, Series};

/// The headers that the protocol requires.
pub const HEADERS: [(&str, &str); 3] = [
    ("content-type", "application/x-protobuf"),
    ("content-encoding", "snappy"),
    ("x-prometheus-remote-write-version", "0.1.0"),
];

#[derive(Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    timeseries: Vec<TimeSeries>,
}

#[derive(Message)]
struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<Label>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<Sample>,
}

#[derive(Message)]
struct Label {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Sample {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(int64, tag = "2")]
    timestamp: i64,
}

/// The body of a request that writes these series.
pub fn encode(series: &[Series]) -> Result<Vec<u8>> {
    let timeseries = series.iter().map(|series| {
        let label = |(name, value): (&str, &str)| Label { name: name.into(), value: value.into() };
        let sample =
            |sample: &crate::Sample| Sample { value: sample.value, timestamp: sample.time };
        TimeSeries {
            labels: series.labels.iter().map(label).collect(),
            samples: series.samples.iter().map(sample).collect(),
        }
    });

    let message = WriteRequest { timeseries: timeseries.collect() }.encode_to_vec();
    Ok(snap::raw::Encoder::new().compress_vec(&message).map_err(std::io::Error::other)?)
}
