//! Writes log lines to standard error on a dedicated thread.
//!
//! The log's reader may exit (`2>&1 | head`) or stall (a paused terminal, a stopped journal), and a log file's disk may
//! be full. A direct write would then fail or block the logging task, and with it the broker. Lines are therefore
//! queued. The writer counts those that overflow the queue or fail to write, and reports the gap as soon as it can.

use super::LogFormat;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tracing_subscriber::fmt::MakeWriter;

/// The limit on bytes that are queued or being written.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// How long a process that ends waits for its last lines to be written.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// Starts logging to standard error with the filter in `HIGHWATER_LOG`.
pub(super) fn start_log(format: LogFormat) -> io::Result<LogOutput> {
    let log = LogOutput::start(io::stderr())?;
    let filter = tracing_subscriber::EnvFilter::builder().parse(directives(&requested_filter()));
    let (filter, parse_error) = match filter {
        Ok(filter) => (filter, None),
        Err(error) => (tracing_subscriber::EnvFilter::new(format!("{QUIET},{DEFAULT_FILTER}")), Some(error)),
    };
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(log.clone())
        // The subscriber reports its own errors with `eprintln!`, which can panic.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    match format {
        LogFormat::Text => lines.with_target(false).init(),
        LogFormat::Json => lines.json().init(),
    }
    if let Some(error) = parse_error {
        tracing::warn!("{VARIABLE} is not understood and counts as {DEFAULT_FILTER}: {error}");
    }
    Ok(log)
}

/// The environment variable that holds the log filter, and its default.
const VARIABLE: &str = "HIGHWATER_LOG";
const DEFAULT_FILTER: &str = "info";
/// `object_store` logs every retry, although the node reports a failing store once. After a power loss, sled warns
/// of a "corrupt configuration file", which it recreates. `HIGHWATER_LOG` can name either target to enable it.
const QUIET: &str = "object_store=off,sled::config=error";

/// A level such as `warn` leaves the audit log on. Only `off` and `audit=off` end it.
fn directives(requested_filter: &str) -> String {
    let audit_level =
        if requested_filter.trim().eq_ignore_ascii_case("off") { "off" } else { DEFAULT_FILTER };
    format!("{QUIET},{}={audit_level},{requested_filter}", highwater_broker::audit::TARGET)
}

fn requested_filter() -> String {
    std::env::var(VARIABLE)
        .ok()
        .filter(|requested_filter| !requested_filter.trim().is_empty())
        .unwrap_or_else(|| DEFAULT_FILTER.to_owned())
}

/// A handle to the log queue. Clones are cheap and share the queue.
#[derive(Clone, Debug, Default)]
pub struct LogOutput {
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    changed: Condvar,
    lines_lost: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct Queue {
    text: Vec<u8>,
    /// The number of bytes that the writer has dequeued but not yet written.
    writing: usize,
}

impl LogOutput {
    /// Starts the thread that writes to `out`.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let log = Self::default();
        let writing = log.clone();
        std::thread::Builder::new().name("hw-log".to_owned()).spawn(move || writing.write_to(out))?;
        Ok(log)
    }

    /// How many lines were lost since the start.
    pub fn lines_lost(&self) -> u64 {
        self.shared.lines_lost.load(Relaxed)
    }

    /// Returns the shared counter of lost lines.
    pub fn losses(&self) -> Arc<AtomicU64> {
        self.shared.lines_lost.clone()
    }

    /// Enqueues raw text after the pending log lines.
    pub fn write_raw(&self, text: &str) {
        // The write cannot fail: overflowing lines are counted as lost.
        let _ = (&*self).write_all(text.as_bytes());
    }

    /// Waits until all queued text is written, for at most `FLUSH_TIME_MAX`.
    pub fn flush(&self) {
        let deadline = Instant::now() + FLUSH_TIME_MAX;
        let mut queue = self.queue();
        while queue.writing > 0 || !queue.text.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            self.shared.changed.wait_for(&mut queue, left);
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.shared.queue.lock()
    }

    fn write_to(&self, mut out: impl Write) {
        let (mut lost_reported, mut is_torn) = (0, false);
        loop {
            let text = self.next_text();
            // Terminate a partially written line first.
            let newline_result = if is_torn { out.write_all(b"\n") } else { Ok(()) };
            let written = if newline_result.is_ok() { write_some(&mut out, &text) } else { 0 };
            let rest = &text[written..];
            is_torn =
                newline_result.is_err() || !rest.is_empty() && written > 0 && text[written - 1] != b'\n';
            self.shared.lines_lost.fetch_add(count_lines(rest), Relaxed);
            self.queue().writing = 0;
            self.shared.changed.notify_all();

            let lost = self.lines_lost();
            if rest.is_empty() && lost > lost_reported {
                tracing::warn!(
                    lines = lost - lost_reported,
                    "the log has a gap: its reader took no more lines"
                );
                lost_reported = lost;
            }
        }
    }

    /// Waits for text and takes all there is.
    fn next_text(&self) -> Vec<u8> {
        let mut queue = self.queue();
        while queue.text.is_empty() {
            self.shared.changed.wait(&mut queue);
        }
        queue.writing = queue.text.len();
        std::mem::take(&mut queue.text)
    }
}

/// Writes until the first error, and returns the number of bytes written.
fn write_some(out: &mut impl Write, text: &[u8]) -> usize {
    let mut written = 0;
    while written < text.len() {
        match out.write(&text[written..]) {
            Ok(0) => break,
            Ok(n) => written += n,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => break,
        }
    }
    written
}

fn count_lines(text: &[u8]) -> u64 {
    text.iter().filter(|byte| **byte == b'\n').count() as u64
}

impl Write for &LogOutput {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let mut queue = self.queue();
        if queue.writing + queue.text.len() + text.len() > QUEUE_BYTES_MAX {
            self.shared.lines_lost.fetch_add(count_lines(text), Relaxed);
        } else {
            queue.text.extend_from_slice(text);
            self.shared.changed.notify_all();
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogOutput {
    type Writer = Event<'a>;

    fn make_writer(&'a self) -> Event<'a> {
        Event(self)
    }
}

/// Takes one event in one write, and indents all its lines but the first. So a client's text in some message cannot pass for a
/// line of the audit log.
#[derive(Debug)]
pub struct Event<'a>(&'a LogOutput);

impl Write for Event<'_> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let lines = Vec::from_iter(text.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')));
        self.0.write_all(&lines.join(&b"  "[..]))?;
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    /// A reader that accepts `capacity` bytes and then fails.
    struct Reader {
        capacity: Arc<Mutex<usize>>,
        read: mpsc::Sender<Vec<u8>>,
    }

    impl Write for Reader {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            let mut capacity = self.capacity.lock();
            let taken = text.len().min(*capacity);
            *capacity -= taken;
            if taken == 0 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.read.send(text[..taken].to_vec()).unwrap();
            Ok(taken)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn failed_lines_are_counted_and_a_torn_line_is_terminated() {
        let (read, lines) = mpsc::channel();
        let capacity = Arc::new(Mutex::new(10));
        let log = LogOutput::start(Reader { capacity: capacity.clone(), read }).unwrap();
        let write_raw = |text: &str| {
            (&log).write_all(text.as_bytes()).unwrap();
            log.flush();
        };
        write_raw("first\n");
        write_raw("second\nthird\n");
        assert_eq!(log.lines_lost(), 2, "one of them in the middle");
        write_raw("fourth\n");
        assert_eq!(log.lines_lost(), 3);
        *capacity.lock() = 100;
        write_raw("fifth\n");
        assert_eq!(log.lines_lost(), 3);
        let read: Vec<u8> = lines.try_iter().flatten().collect();
        assert_eq!(String::from_utf8(read).unwrap(), "first\nseco\nfifth\n");
    }

    #[test]
    fn only_the_first_line_of_an_event_begins_at_the_margin() {
        let log = LogOutput::default();
        log.make_writer().write_all(b"group a\nb\rc\n").unwrap();
        assert_eq!(log.queue().text, b"group a\n  b\r  c\n");
    }

    /// A reader that blocks.
    struct StalledReader(mpsc::Receiver<()>);

    impl Write for StalledReader {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            // Until the test is over.
            let _ = self.0.recv();
            Ok(text.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_stalled_reader_does_not_block_writers() {
        let (resume, stalled) = mpsc::channel();
        let log = LogOutput::start(StalledReader(stalled)).unwrap();
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let lines = 2 * QUEUE_BYTES_MAX / line.len();
        for _ in 0..lines {
            (&log).write_all(&line).unwrap();
        }
        let lost = log.lines_lost();
        assert!(lost >= lines as u64 / 2 - 1, "{lost} of {lines} lines were lost");
        drop(resume);
        log.flush();
        assert_eq!(log.lines_lost(), lost, "what waited is written");
    }
}
