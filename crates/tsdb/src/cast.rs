//! Conversions between integers and floats.

#[inline]
#[expect(clippy::cast_precision_loss, reason = "times and scaled values are below 2^53")]
pub fn float(integer: i64) -> f64 {
    integer as f64
}

#[inline]
#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^53")]
pub fn count(count: usize) -> f64 {
    count as f64
}

#[inline]
pub fn seconds(millis: i64) -> f64 {
    float(millis) / 1000.0
}

/// Rounds towards zero and saturates; `NaN` gives 0.
#[inline]
#[expect(clippy::cast_possible_truncation, reason = "saturation is intended")]
pub fn integer(value: f64) -> i64 {
    value as i64
}

/// Like [`integer`], with 0 for negative values.
#[inline]
pub fn index(value: f64) -> usize {
    usize::try_from(integer(value)).unwrap_or(0)
}
