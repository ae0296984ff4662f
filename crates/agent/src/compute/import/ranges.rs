//! Byte ranges of a disk.

use std::ops::Range;

/// Sorts ranges, limits them to `window`, and merges those that touch.
pub(super) fn within(mut ranges: Vec<Range<u64>>, window: &Range<u64>) -> Vec<Range<u64>> {
    for range in &mut ranges {
        *range = range.start.max(window.start)..range.end.min(window.end);
    }
    ranges.retain(|range| !range.is_empty());

    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}

/// The parts of `window` that the result of [`within`] leaves out.
pub(super) fn gaps(ranges: &[Range<u64>], window: &Range<u64>) -> Vec<Range<u64>> {
    let starts = std::iter::once(window.start).chain(ranges.iter().map(|range| range.end));
    let ends = ranges.iter().map(|range| range.start).chain([window.end]);
    starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect()
}

/// Splits a range at the multiples of `size`.
pub(super) fn split(range: Range<u64>, size: u64) -> impl Iterator<Item = Range<u64>> {
    let numbers =
        if range.is_empty() { 0..0 } else { range.start / size..range.end.div_ceil(size) };
    numbers.map(move |number| range.start.max(number * size)..range.end.min((number + 1) * size))
}

pub(super) fn total(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_their_gaps_cover_the_window_once() {
        let ranges = within(vec![40..70, 0..12, 20..25, 22..23, 25..30], &(10..60));
        assert_eq!(ranges, [10..12, 20..30, 40..60]);
        assert_eq!(gaps(&ranges, &(10..60)), [12..20, 30..40]);
        assert_eq!(total(&gaps(&[], &(5..9))), 4);
    }

    #[test]
    fn a_split_range_is_aligned_inside() {
        assert_eq!(split(3..18, 8).collect::<Vec<_>>(), [3..8, 8..16, 16..18]);
        assert_eq!(split(3..3, 8).count(), 0);
    }
}
