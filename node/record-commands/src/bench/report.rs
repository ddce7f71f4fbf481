//! Collects and formats the measurements.

use super::rows::Row;
use highwater_command_support::output::{align_right, table, text};
use highwater_operations::CliError;
use serde::Serialize;
use std::time::{Duration, Instant};

/// The counters and latencies of one connection.
#[derive(Default)]
pub(super) struct Tally {
    records: u64,
    pub(super) bytes: u64,
    latencies: Vec<Duration>,
}

impl Tally {
    pub(super) fn count(&mut self, records: u64, bytes: u64, took: Duration) {
        self.records += records;
        self.bytes += bytes;
        self.latencies.push(took);
    }
}

/// Counts while a row runs.
pub(super) struct Meter<'a> {
    started: Instant,
    pids: &'a [u32],
    cpu_ms: Option<u64>,
    tally: Tally,
}

/// One run of a row.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Sample {
    pub(super) mb_per_s: f64,
    pub(super) requests_per_s: f64,
    pub(super) records_per_s: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// The broker's CPU time per second, in percent of one CPU.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cpu_percent: Option<f64>,
}

impl<'a> Meter<'a> {
    pub(super) fn start(pids: &'a [u32]) -> Self {
        Self { cpu_ms: cpu_ms_of_all(pids), started: Instant::now(), pids, tally: Tally::default() }
    }

    pub(super) fn count(&mut self, records: u64, bytes: u64, took: Duration) {
        self.tally.count(records, bytes, took);
    }

    pub(super) fn add(&mut self, other: Tally) {
        self.tally.records += other.records;
        self.tally.bytes += other.bytes;
        self.tally.latencies.extend(other.latencies);
    }

    pub(super) fn stop(self) -> Sample {
        let seconds = self.started.elapsed().as_secs_f64();
        let cpu = self.cpu_ms.zip(cpu_ms_of_all(self.pids)).map(|(start, end)| end.saturating_sub(start));
        let Tally { records, bytes, mut latencies } = self.tally;
        latencies.sort_unstable();
        Sample {
            mb_per_s: bytes as f64 / 1e6 / seconds,
            requests_per_s: latencies.len() as f64 / seconds,
            records_per_s: records as f64 / seconds,
            p50_us: percentile(&latencies, 50),
            p99_us: percentile(&latencies, 99),
            cpu_percent: cpu.map(|ms| ms as f64 / 10.0 / seconds),
        }
    }
}

/// Returns the nearest-rank percentile, in microseconds.
fn percentile(sorted: &[Duration], percent: usize) -> f64 {
    let at = (sorted.len() * percent).div_ceil(100).saturating_sub(1);
    sorted.get(at).map_or(0.0, |latency| latency.as_nanos() as f64 / 1000.0)
}

/// Returns the total CPU time, or `None` if `pids` is empty or any process cannot be read.
fn cpu_ms_of_all(pids: &[u32]) -> Option<u64> {
    let sum: Option<u64> = pids.iter().map(|pid| cpu_ms(*pid).ok()).sum();
    sum.filter(|_| !pids.is_empty())
}

/// The CPU time of a process, in ms.
pub(super) fn cpu_ms(pid: u32) -> Result<u64, CliError> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).map_err(|error| {
        CliError::usage(format!("{error}; the flag needs a running process, and Linux")).with_source(error)
    })?;
    // The name in parentheses may contain spaces. User and system time are the 12th and 13th fields after it.
    let fields: Vec<_> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|field| field.parse::<u64>().ok());
    let (user, system) =
        ticks(11).zip(ticks(12)).ok_or_else(|| CliError::usage("its /proc/stat does not parse"))?;
    // Linux reports them in hundredths of a second, regardless of its tick rate.
    Ok((user + system) * 10)
}

/// Medians of every row on every broker.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    rounds: u32,
    brokers: Vec<String>,
    rows: Vec<RowReport>,
}

#[derive(Debug, Serialize)]
struct RowReport {
    row: &'static str,
    /// In the order of the brokers.
    medians: Vec<Sample>,
    /// The first broker's result divided by the second's: MB/s, requests per second or median latency, by row.
    #[serde(skip_serializing_if = "Option::is_none")]
    ratio: Option<f64>,
    /// The medians of the floor.
    #[serde(skip_serializing_if = "Option::is_none")]
    floor: Option<Sample>,
    /// In the order of the brokers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    times_floor: Vec<Multiples>,
}

/// A broker's costs divided by the floor's. A field is `None` if it is unknown.
#[derive(Debug, PartialEq, Serialize)]
struct Multiples {
    /// The ratio of elapsed time per record.
    time: Option<f64>,
    p50: Option<f64>,
    p99: Option<f64>,
    /// The ratio of CPU time per record.
    cpu: Option<f64>,
}

/// All rounds of one row.
pub(super) struct Measured {
    pub(super) row: Row,
    /// In the order of the brokers.
    pub(super) brokers: Vec<Vec<Sample>>,
    pub(super) floor: Vec<Sample>,
}

fn divided(one: f64, by: f64) -> Option<f64> {
    Some(one / by).filter(|ratio| ratio.is_finite())
}

impl Multiples {
    fn of(broker: &Sample, floor: &Sample) -> Self {
        let cpu =
            |sample: &Sample| divided(sample.cpu_percent.filter(|cpu| *cpu > 0.0)?, sample.records_per_s);
        Self {
            time: divided(floor.records_per_s, broker.records_per_s),
            p50: divided(broker.p50_us, floor.p50_us),
            p99: divided(broker.p99_us, floor.p99_us),
            cpu: cpu(broker).zip(cpu(floor)).and_then(|(broker, floor)| divided(broker, floor)),
        }
    }
}

impl RowReport {
    fn new(Measured { row, brokers, floor }: &Measured) -> Self {
        let medians: Vec<_> = brokers.iter().map(|samples| Sample::median(samples)).collect();
        let number = |sample: &Sample| match row {
            Row::Latency => sample.p50_us,
            Row::Batches | Row::Fetch | Row::Transactions | Row::ReadCommitted => sample.mb_per_s,
            Row::Produce1 | Row::Produce32 => sample.requests_per_s,
        };
        let ratio = match medians.as_slice() {
            [first, second] => divided(number(first), number(second)),
            _ => None,
        };
        let floor = (!floor.is_empty()).then(|| Sample::median(floor));
        let times_floor = medians.iter().filter_map(|broker| Some(Multiples::of(broker, &floor?))).collect();
        Self { row: row.name(), medians, ratio, floor, times_floor }
    }
}

impl Report {
    pub(super) fn new(rounds: u32, brokers: Vec<String>, measured: &[Measured]) -> Self {
        Self { rounds, brokers, rows: measured.iter().map(RowReport::new).collect() }
    }

    pub(super) fn human(&self) -> String {
        let mut out = self.figures();
        if self.rounds > 1 {
            out.push_str(&format!("medians of {} rounds", self.rounds));
            out.push_str(if self.brokers.len() > 1 { ", turn about\n" } else { "\n" });
        }
        if self.brokers.len() > 1 {
            out.push_str(
                "ratio: the first broker's MB/s, requests/s (produce-*) or median latency (latency) by the second's\n",
            );
        }
        if self.rows.iter().any(|row| row.floor.is_some()) {
            out.push_str(&self.multiples());
        }
        out
    }

    fn figures(&self) -> String {
        let mut table =
            table(["ROW", "BROKER", "MB/S", "REQUESTS/S", "RECORDS/S", "P50 US", "P99 US", "CPU %", "RATIO"]);
        align_right(&mut table, &[2, 3, 4, 5, 6, 7, 8]);
        for row in &self.rows {
            let brokers = self.brokers.iter().map(String::as_str).zip(&row.medians);
            for (i, (broker, sample)) in
                brokers.chain(row.floor.iter().map(|floor| ("floor", floor))).enumerate()
            {
                let name = if i == 0 { row.row } else { "" };
                let cpu = sample.cpu_percent.map_or_else(|| "-".to_owned(), |cpu| format!("{cpu:.0}"));
                let ratio =
                    row.ratio.filter(|_| i == 0).map_or_else(String::new, |ratio| format!("{ratio:.2}"));
                table.add_row([
                    name.to_owned(),
                    broker.to_owned(),
                    format!("{:.1}", sample.mb_per_s),
                    format!("{:.0}", sample.requests_per_s),
                    format!("{:.0}", sample.records_per_s),
                    format!("{:.0}", sample.p50_us),
                    format!("{:.0}", sample.p99_us),
                    cpu,
                    ratio,
                ]);
            }
        }
        text(&table)
    }

    fn multiples(&self) -> String {
        let mut table = table(["ROW", "BROKER", "TIME", "P50", "P99", "CPU"]);
        align_right(&mut table, &[2, 3, 4, 5]);
        for row in &self.rows {
            for (i, (broker, times)) in self.brokers.iter().zip(&row.times_floor).enumerate() {
                let names = [if i == 0 { row.row } else { "" }, broker].map(str::to_owned);
                let figures = [times.time, times.p50, times.p99, times.cpu]
                    .map(|times| times.map_or_else(|| "-".to_owned(), |times| format!("{times:.2}x")));
                table.add_row(names.into_iter().chain(figures));
            }
        }
        let lacks_cpu =
            self.rows.iter().flat_map(|row| &row.medians).any(|sample| sample.cpu_percent.is_none());
        let hint = if lacks_cpu { "A broker's CPU time needs --pid or --against-pid.\n" } else { "" };
        format!("\nMultiples of the floor, for as many records; less is better:\n{}{hint}", text(&table))
    }
}

impl Sample {
    /// The median of each number by itself.
    fn median(samples: &[Self]) -> Self {
        let of = |number: fn(&Self) -> f64| {
            let mut numbers: Vec<_> = samples.iter().map(number).collect();
            numbers.sort_unstable_by(f64::total_cmp);
            let half = numbers.len() / 2;
            match numbers.as_slice() {
                [] => 0.0,
                numbers if numbers.len() % 2 == 1 => numbers[half],
                numbers => (numbers[half - 1] + numbers[half]) / 2.0,
            }
        };
        let has_cpu = samples.iter().all(|sample| sample.cpu_percent.is_some());
        Self {
            mb_per_s: of(|sample| sample.mb_per_s),
            requests_per_s: of(|sample| sample.requests_per_s),
            records_per_s: of(|sample| sample.records_per_s),
            p50_us: of(|sample| sample.p50_us),
            p99_us: of(|sample| sample.p99_us),
            cpu_percent: has_cpu.then(|| of(|sample| sample.cpu_percent.unwrap_or(0.0))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_values_that_were_measured() {
        let sorted: Vec<_> = (1..=100).map(Duration::from_micros).collect();
        assert_eq!((percentile(&sorted, 50), percentile(&sorted, 99)), (50.0, 99.0));
        assert_eq!(percentile(&sorted[..1], 99), 1.0);
        assert_eq!(percentile(&[], 50), 0.0);
    }

    #[test]
    fn medians_ignore_outliers_and_ratios_compare_the_right_number() {
        let sample = |requests_per_s, p50_us| Sample { requests_per_s, p50_us, ..Sample::default() };
        let first = vec![sample(10.0, 5.0), sample(1000.0, 1.0), sample(20.0, 6.0)];
        assert_eq!(Sample::median(&first).requests_per_s, 20.0);
        assert_eq!(Sample::median(&first[..2]).requests_per_s, 505.0);
        let second = vec![sample(10.0, 10.0); 3];
        let measured =
            |row| Measured { row, brokers: vec![first.clone(), second.clone()], floor: Vec::new() };
        let brokers = vec!["a:1".to_owned(), "b:2".to_owned()];
        let report = Report::new(3, brokers, &[Row::Produce1, Row::Latency].map(measured));
        assert_eq!((report.rows[0].ratio, report.rows[1].ratio), (Some(2.0), Some(0.5)));
    }

    #[test]
    fn multiples_of_the_floor_are_for_as_many_records_and_unknown_without_cpu_time() {
        let sample = |records_per_s, p50_us, cpu_percent| Sample {
            records_per_s,
            p50_us,
            cpu_percent,
            ..Sample::default()
        };
        let floor = sample(1000.0, 10.0, Some(50.0));
        let expected = Multiples { time: Some(2.0), p50: Some(3.0), p99: None, cpu: Some(4.0) };
        assert_eq!(Multiples::of(&sample(500.0, 30.0, Some(100.0)), &floor), expected);
        assert_eq!(Multiples::of(&sample(500.0, 30.0, None), &floor).cpu, None);
        assert_eq!(Multiples::of(&sample(500.0, 30.0, Some(0.0)), &floor).cpu, None, "less than one tick");
    }

    #[test]
    fn a_process_has_its_cpu_time() {
        assert!(cpu_ms(std::process::id()).is_ok());
        assert!(cpu_ms(u32::MAX).is_err());
    }
}
