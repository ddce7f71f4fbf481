//! Writes records to standard output, and finds out whether they have arrived.

use super::format::Format;
use crate::interruption::Interruption;
use highwater_client::ConsumedRecord;
use highwater_command_support::Output;
use highwater_command_support::output::note;
use highwater_command_support::waiting::ReportBackoff;
use highwater_os::os;
use highwater_records::codec::DecodedRecord;
use highwater_records::export::write_json;
use highwater_records::reader::TransactionState;
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::time::{Duration, Instant};

const BUFFER_BYTES: usize = 32 << 10;
/// How long a pipe's reader has to drain it, once the command is interrupted.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub(super) struct Printer<'a> {
    format: &'a Format,
    is_json: bool,
    is_terminal: bool,
    is_pipe: bool,
    /// Not `io::Stdout`, which reports success if its descriptor is not open for writing.
    out: BufWriter<File>,
}

impl<'a> Printer<'a> {
    pub(super) fn new(format: &'a Format, output: Output) -> io::Result<Self> {
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        Ok(Self {
            format,
            is_json: output.is_json() || format.is_json(),
            is_terminal: out.is_terminal(),
            is_pipe: out.metadata()?.file_type().is_fifo(),
            out: BufWriter::with_capacity(BUFFER_BYTES, out),
        })
    }

    /// Whether a terminal shows the bytes, or JSON has them in fields of their own.
    pub(super) fn is_for_reading(&self) -> bool {
        self.is_terminal || self.is_json
    }

    pub(super) const fn is_json(&self) -> bool {
        self.is_json
    }

    pub(super) fn print(
        &mut self,
        record: &ConsumedRecord,
        decoded: &DecodedRecord,
        transaction: Option<TransactionState>,
    ) -> io::Result<()> {
        if self.is_json {
            write_json(&mut self.out, record, decoded, transaction)?;
            self.out.write_all(b"\n")
        } else {
            self.format.write(&mut self.out, record, decoded, self.is_terminal)
        }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    /// Fails as the next write would, if the reader has left.
    pub(super) fn check_reader(&self) -> io::Result<()> {
        // A closed terminal sends SIGHUP instead.
        let has_left = !self.is_terminal && os::has_lost_reader(self.out.get_ref().as_fd());
        if has_left { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) }
    }

    /// Fails if the reader of a pipe leaves without taking all that was flushed.
    pub(super) async fn wait_until_drained(&self, interruption: &Interruption) -> io::Result<()> {
        let started = Instant::now();
        if !self.is_pipe {
            return Ok(());
        }
        let mut backoff = ReportBackoff::new();
        loop {
            // The order matters, because the reader may drain the pipe and exit between the two checks.
            let reader = self.check_reader();
            if !os::has_unread_bytes(self.out.get_ref().as_fd()) {
                break;
            }
            reader?;
            if interruption.is_requested() && started.elapsed() > DRAIN_TIMEOUT {
                return Err(io::Error::other("its reader has not taken all records"));
            }
            if backoff.is_due(started.elapsed()) {
                note("waiting: the records are committed once the reader of standard output has taken them");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if the reader exits within `time`. Such a reader, like `head`, has read more than it has used.
    pub(super) async fn watch_reader(&self, time: Duration) -> io::Result<()> {
        if self.is_pipe {
            tokio::time::sleep(time).await;
        }
        self.check_reader()
    }
}
