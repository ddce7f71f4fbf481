//! Forwards the standard error of commands as it arrives, and retains the last lines of each command.

use parking_lot::Mutex;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio::sync::mpsc as async_mpsc;

/// How much of the end of a command's error output is retained.
const TAIL_BYTES_MAX: usize = 4096;
/// How long to wait for EOF after a command has exited. Its background processes can keep the pipe open.
const EOF_TIMEOUT: Duration = Duration::from_secs(1);

/// The error output of all commands.
#[derive(Clone, Debug)]
pub(super) struct ErrorOutput {
    /// Each copying thread holds a clone, which keeps the channel open.
    open: async_mpsc::Sender<()>,
}

impl ErrorOutput {
    /// Also returns a receiver that closes once all pipes are closed, and this value and its clones are dropped.
    pub(super) fn new() -> (Self, async_mpsc::Receiver<()>) {
        let (open, closed) = async_mpsc::channel(1);
        (Self { open }, closed)
    }

    /// Creates the pipe for one command. The caller must drop the writer after it has spawned the command.
    pub(super) fn pipe(&self) -> io::Result<(PipeWriter, StderrTail)> {
        let (from, to) = io::pipe()?;
        let tail = Arc::new(Mutex::new(Vec::new()));
        let (end, ended) = mpsc::channel();
        let (shared_tail, open) = (tail.clone(), self.open.clone());
        thread::Builder::new().name("hw-stderr".to_owned()).spawn(move || {
            copy(from, &shared_tail);
            drop((end, open));
        })?;
        Ok((to, StderrTail { tail, ended }))
    }
}

/// The last lines of one command's error output.
#[derive(Debug)]
pub(super) struct StderrTail {
    tail: Arc<Mutex<Vec<u8>>>,
    ended: mpsc::Receiver<()>,
}

impl StderrTail {
    /// Returns the lines as text. Call this after the command has exited.
    pub(super) fn text(self) -> String {
        // A timeout means that another process holds the pipe open.
        let _ = self.ended.recv_timeout(EOF_TIMEOUT);
        let tail = self.tail.lock();
        let last = &tail[tail.len().saturating_sub(TAIL_BYTES_MAX)..];
        let cut = if last.len() < tail.len() { last.iter().position(|byte| *byte == b'\n') } else { None };
        String::from_utf8_lossy(&last[cut.map_or(0, |at| at + 1)..]).trim().to_owned()
    }
}

fn copy(mut from: PipeReader, tail: &Mutex<Vec<u8>>) {
    let mut buffer = [0; 8192];
    loop {
        let read = match from.read(&mut buffer) {
            Ok(0) => return,
            Ok(read) => &buffer[..read],
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => return,
        };
        // Our standard error may have no reader, which must not fail the command.
        let _ = io::stderr().write_all(read);
        let mut tail = tail.lock();
        tail.extend_from_slice(read);
        let surplus = tail.len().saturating_sub(TAIL_BYTES_MAX + 1);
        tail.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_captured_even_if_the_pipe_stays_open() {
        let (output, _closed) = ErrorOutput::new();
        let (mut pipe, stderr_tail) = output.pipe().expect("a pipe");
        for line in 0..2000 {
            writeln!(pipe, "line {line}").expect("it is read");
        }
        let text = stderr_tail.text();
        assert!(text.ends_with("line 1998\nline 1999") && text.starts_with("line "), "{text}");
        assert!(text.len() <= TAIL_BYTES_MAX);
        drop(pipe);
    }
}
