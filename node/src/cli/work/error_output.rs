//! What commands write to standard error: it goes on to ours as it comes, and the last lines of each command are kept.

use highwater_core::sync::Mutex;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;
use tokio::sync::mpsc as async_mpsc;

/// How much of a command's last words is kept.
const TAIL_BYTES_MAX: usize = 4096;
/// How long to wait for the end of a pipe whose command has ended: a process that it has left behind keeps the pipe open.
const END_MAX: Duration = Duration::from_secs(1);

/// The error output of all commands.
#[derive(Clone, Debug)]
pub(super) struct ErrorOutput {
    /// Every copying thread has one.
    open: async_mpsc::Sender<()>,
}

impl ErrorOutput {
    /// Also what tells when the last pipe is closed, once this and its clones are gone.
    pub(super) fn new() -> (Self, async_mpsc::Receiver<()>) {
        let (open, closed) = async_mpsc::channel(1);
        (Self { open }, closed)
    }

    /// A pipe for one command, to be closed here once the command has it.
    pub(super) fn pipe(&self) -> io::Result<(PipeWriter, LastWords)> {
        let (from, to) = io::pipe()?;
        let tail = Arc::new(Mutex::new(Vec::new()));
        let (end, ended) = mpsc::channel();
        let (kept, open) = (tail.clone(), self.open.clone());
        thread::Builder::new().name("hw-stderr".to_owned()).spawn(move || {
            copy(from, &kept);
            drop((end, open));
        })?;
        Ok((to, LastWords { tail, ended }))
    }
}

/// What one command has written last.
#[derive(Debug)]
pub(super) struct LastWords {
    tail: Arc<Mutex<Vec<u8>>>,
    ended: mpsc::Receiver<()>,
}

impl LastWords {
    /// As text, once the command has ended.
    pub(super) fn text(self) -> String {
        // Either the pipe is closed, or somebody else holds it open.
        let _ = self.ended.recv_timeout(END_MAX);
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
        // Nobody may read it: no reason for the command to fail.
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
    fn the_last_lines_are_kept_though_somebody_holds_the_pipe_open() {
        let (output, _closed) = ErrorOutput::new();
        let (mut pipe, words) = output.pipe().expect("a pipe");
        for line in 0..2000 {
            writeln!(pipe, "line {line}").expect("it is read");
        }
        let text = words.text();
        assert!(text.ends_with("line 1998\nline 1999") && text.starts_with("line "), "{text}");
        assert!(text.len() <= TAIL_BYTES_MAX);
        drop(pipe);
    }
}
