//! Where log lines go: to standard error, written by a thread of their own.
//!
//! Whoever reads the log may be gone (`2>&1 | head`) or stand still (a paused terminal, a stopped journal), and the disk
//! under a log file may be full. Each would fail or hold up the task that logs, and with it the broker. So lines are
//! queued; those that find no room, or cannot be written, are counted, and the log tells of its gaps as soon as it can.

use super::LogFormat;
use highwater_core::sync::{Condvar, Mutex, MutexGuard};
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tracing_subscriber::fmt::MakeWriter;

/// Text that may wait for its reader.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// How long a process that ends waits for its last lines to be written.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// Begins to log to standard error, as much as `HIGHWATER_LOG` says.
pub(super) fn start_log(format: LogFormat) -> io::Result<LogOutput> {
    let log = LogOutput::start(io::stderr())?;
    let filter = tracing_subscriber::EnvFilter::builder().parse(directives(&wanted()));
    let (filter, wrong) = match filter {
        Ok(filter) => (filter, None),
        Err(error) => (tracing_subscriber::EnvFilter::new(format!("{QUIET},{USUAL}")), Some(error)),
    };
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(log.clone())
        // It would tell of its own failures by a way that panics.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    match format {
        LogFormat::Text => lines.with_target(false).init(),
        LogFormat::Json => lines.json().init(),
    }
    if let Some(error) = wrong {
        tracing::warn!("{VARIABLE} is not understood and counts as {USUAL}: {error}");
    }
    Ok(log)
}

/// What chooses the lines, and what is chosen where it is silent.
const VARIABLE: &str = "HIGHWATER_LOG";
const USUAL: &str = "info";
/// `object_store` logs every retry, although the node reports a failing store once. After a power loss, sled warns
/// of a "corrupt configuration file", which it recreates. `HIGHWATER_LOG` can name either target to enable it.
const QUIET: &str = "object_store=off,sled::config=error";

/// A level such as `warn` leaves the audit log on. Only `off` and `audit=off` end it.
fn directives(wanted: &str) -> String {
    let audit_level = if wanted.trim().eq_ignore_ascii_case("off") { "off" } else { USUAL };
    format!("{QUIET},{}={audit_level},{}", highwater_broker::audit::TARGET, with_moved_modules(wanted))
}

fn wanted() -> String {
    std::env::var(VARIABLE)
        .ok()
        .filter(|wanted| !wanted.trim().is_empty())
        .unwrap_or_else(|| USUAL.to_owned())
}

/// Filters name modules as the library `highwater` offers them, but a line carries the name of the crate that has its module.
/// This adds a directive for each place to which a named module may have moved.
fn with_moved_modules(filter: &str) -> String {
    const MOVES: [(&str, &str); 14] = [
        ("highwater::", "highwater_broker::"),
        ("highwater::", "highwater_broker::requests::"),
        ("highwater::", "highwater_broker::runtime::"),
        ("highwater::", "highwater_broker::start::"),
        ("highwater::", "highwater_broker::storage::"),
        ("highwater::", "highwater_broker::maintenance::"),
        ("highwater::creation", "highwater_broker::forward::creation"),
        ("highwater::checkpoints", "highwater_broker::partition::checkpoints"),
        ("highwater_broker::requests::creation", "highwater_broker::forward::creation"),
        ("highwater::admin", "highwater_admin"),
        ("highwater::cli", "highwater_command_support"),
        ("highwater::cli", "highwater_record_commands"),
        ("highwater::platform", "highwater_platform"),
        ("highwater::report", "highwater_operations"),
    ];
    let mut extended = filter.replace("highwater_net_tcp::client", "highwater_client");
    for directive in filter.split(',') {
        for (old, new) in MOVES {
            if let Some(rest) = directive.strip_prefix(old) {
                extended.push_str(&format!(",{new}{rest}"));
            }
        }
    }
    extended
}

/// The way to the log. Cheap to clone; clones are the same.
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
    /// Bytes that were taken from here and are not written yet.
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

    /// The same number, as it rises.
    pub fn losses(&self) -> Arc<AtomicU64> {
        self.shared.lines_lost.clone()
    }

    /// Writes a text that is no log line behind those that wait.
    pub fn say(&self, text: &str) {
        // It cannot fail: what finds no room is counted.
        let _ = (&*self).write_all(text.as_bytes());
    }

    /// Waits until everything so far is written, but not for ever.
    pub fn flush(&self) {
        let deadline = Instant::now() + FLUSH_TIME_MAX;
        let mut queue = self.queue();
        while queue.writing > 0 || !queue.text.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            queue = self.shared.changed.wait_timeout(queue, left);
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.shared.queue.lock()
    }

    fn write_to(&self, mut out: impl Write) {
        let (mut lost_told, mut is_torn) = (0, false);
        loop {
            let text = self.next_text();
            // What stands behind half a line begins a line of its own.
            let begun = if is_torn { out.write_all(b"\n") } else { Ok(()) };
            let written = if begun.is_ok() { write_some(&mut out, &text) } else { 0 };
            let rest = &text[written..];
            is_torn = begun.is_err() || !rest.is_empty() && written > 0 && text[written - 1] != b'\n';
            self.shared.lines_lost.fetch_add(count_lines(rest), Relaxed);
            self.queue().writing = 0;
            self.shared.changed.notify_all();

            let lost = self.lines_lost();
            if rest.is_empty() && lost > lost_told {
                tracing::warn!(lines = lost - lost_told, "the log has a gap: its reader took no more lines");
                lost_told = lost;
            }
        }
    }

    /// Waits for text and takes all there is.
    fn next_text(&self) -> Vec<u8> {
        let mut queue = self.queue();
        while queue.text.is_empty() {
            queue = self.shared.changed.wait(queue);
        }
        queue.writing = queue.text.len();
        std::mem::take(&mut queue.text)
    }
}

/// Writes until something fails; answers how many bytes were taken.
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

    /// A reader that takes as much as it is told to, and fails beyond.
    struct Reader {
        room: Arc<Mutex<usize>>,
        read: mpsc::Sender<Vec<u8>>,
    }

    impl Write for Reader {
        fn write(&mut self, text: &[u8]) -> io::Result<usize> {
            let mut room = self.room.lock();
            let taken = text.len().min(*room);
            *room -= taken;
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
    fn a_filter_finds_a_module_of_the_broker_under_the_name_of_the_program() {
        let filter: tracing_subscriber::filter::Targets =
            with_moved_modules("warn,highwater::log=debug").parse().expect("a filter");
        assert!(filter.would_enable(std::any::type_name::<crate::log::Log>(), &tracing::Level::DEBUG));
        assert!(!filter.would_enable(std::any::type_name::<crate::node::Node>(), &tracing::Level::DEBUG));

        let filter: tracing_subscriber::filter::Targets =
            with_moved_modules("warn,highwater::admin=debug").parse().expect("a filter");
        assert!(filter.would_enable(std::any::type_name::<crate::admin::Admin>(), &tracing::Level::DEBUG));
        assert!(
            !filter
                .would_enable(std::any::type_name::<crate::platform::PeerListener>(), &tracing::Level::DEBUG)
        );
    }

    #[test]
    fn lines_that_cannot_be_written_are_counted_and_the_next_one_begins_anew() {
        let (read, lines) = mpsc::channel();
        let room = Arc::new(Mutex::new(10));
        let log = LogOutput::start(Reader { room: room.clone(), read }).unwrap();
        let say = |text: &str| {
            (&log).write_all(text.as_bytes()).unwrap();
            log.flush();
        };
        say("first\n");
        say("second\nthird\n");
        assert_eq!(log.lines_lost(), 2, "one of them in the middle");
        say("fourth\n");
        assert_eq!(log.lines_lost(), 3);
        *room.lock() = 100;
        say("fifth\n");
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

    /// A reader that stands still.
    struct Still(mpsc::Receiver<()>);

    impl Write for Still {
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
    fn a_reader_that_stands_still_holds_nobody_up() {
        let (go_on, still) = mpsc::channel();
        let log = LogOutput::start(Still(still)).unwrap();
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let lines = 2 * QUEUE_BYTES_MAX / line.len();
        for _ in 0..lines {
            (&log).write_all(&line).unwrap();
        }
        let lost = log.lines_lost();
        assert!(lost >= lines as u64 / 2 - 1, "{lost} of {lines} lines were lost");
        drop(go_on);
        log.flush();
        assert_eq!(log.lines_lost(), lost, "what waited is written");
    }
}
