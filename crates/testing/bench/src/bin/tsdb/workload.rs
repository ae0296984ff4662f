//! Synthetic series with the types and precision of those that a node collects for its VMs.

use novacron_tsdb::Labels;

/// Each metric's name, the unit of its values as a fraction, and its largest change per scrape in
/// that unit. A name that ends in `_total` only increases.
const METRICS: [(&str, (f64, f64), f64); 20] = [
    ("cpus", (1.0, 1.0), 0.0),
    ("info", (1.0, 1.0), 0.0),
    ("memory_max_bytes", (4096.0, 1.0), 0.0),
    ("size_bytes", (4096.0, 1.0), 0.0),
    ("memory_bytes", (4096.0, 1.0), 2000.0),
    ("memory_available_bytes", (4096.0, 1.0), 5000.0),
    ("cpu_seconds_total", (1.0, 100.0), 1500.0),
    ("steal_seconds_total", (1.0, 1e6), 500_000.0),
    ("read_bytes_total", (4096.0, 1.0), 20_000.0),
    ("written_bytes_total", (4096.0, 1.0), 20_000.0),
    ("reads_total", (1.0, 1.0), 3000.0),
    ("writes_total", (1.0, 1.0), 3000.0),
    ("flushes_total", (1.0, 1.0), 100.0),
    ("read_seconds_total", (1.0, 1e6), 2e6),
    ("write_seconds_total", (1.0, 1e6), 2e6),
    ("received_bytes_total", (1.0, 1.0), 3e7),
    ("sent_bytes_total", (1.0, 1.0), 3e7),
    ("received_packets_total", (1.0, 1.0), 30_000.0),
    ("sent_packets_total", (1.0, 1.0), 30_000.0),
    ("dropped_packets_total", (1.0, 1.0), 0.0),
];

struct Series {
    labels: Labels,
    unit: (f64, f64),
    change_max: f64,
    units: f64,
}

pub struct Workload {
    series: Vec<Series>,
    random: u32,
}

impl Workload {
    /// A third of the VMs are busy, a third lightly loaded and a third almost idle.
    pub fn new(vms: i32) -> Self {
        let mut series = Vec::new();
        for (vm, activity) in (0..vms).zip([1.0, 0.1, 0.002].into_iter().cycle()) {
            let (project, vm) = (format!("project-{}", vm % 10), format!("vm-{vm}"));
            for (name, unit, change_max) in METRICS {
                let labels = Labels::new([("__name__", name), ("project", &project), ("vm", &vm)]);
                series.push(Series { labels, unit, change_max: change_max * activity, units: 5e5 });
            }
        }
        Self { series, random: 1 }
    }

    /// Every change is independent noise, which is the hardest case for compression.
    pub fn scrape(&mut self) -> Vec<(Labels, f64)> {
        let next = |series: &mut Series| {
            self.random = self.random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let share = f64::from(self.random) / f64::from(u32::MAX);
            let share = if series.labels.name().ends_with("_total") { share } else { share - 0.5 };
            series.units += (share * series.change_max).round();
            (series.labels.clone(), series.units * series.unit.0 / series.unit.1)
        };
        self.series.iter_mut().map(next).collect()
    }
}
