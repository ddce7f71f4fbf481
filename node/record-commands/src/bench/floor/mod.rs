//! The floor: a minimal server that measures the kernel's cost of a broker's work.
//!
//! One thread per connection reads requests into one buffer, appends their batches to a file, and sends ranges of that
//! file with `sendfile`. The floor implements just enough of Kafka's protocol for any load generator. It is not a
//! broker: it validates no batch, and its anonymous files disappear with the process.

mod log;
mod requests;
mod tls;

use bytes::{Bytes, BytesMut};
use highwater_core::config::BrokerConfig;
use highwater_operations::CliError;
use highwater_os::os;
use highwater_protocol::fetch::ResponsePart;
use highwater_security::{SecureDial, TlsContext};
use log::FileRange;
use requests::Floor;
use socket2::SockRef;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

/// Small queued requests are read together. The rest of a large request bypasses this buffer.
const READ_AHEAD_BYTES: usize = 16 << 10;
const REQUEST_BYTES_MAX: usize = 128 << 20;

/// A floor in its own process, which separates its CPU time from that of the load generator.
pub(super) struct Process {
    child: Child,
    pub(super) address: String,
    /// How a client reaches it.
    pub(super) dial: SecureDial,
}

impl Process {
    pub(super) fn start(dir: &Path, has_tls: bool) -> Result<Self, CliError> {
        check_dir(dir)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["bench", "--serve-floor", "0", "--until-input-ends", "--floor-dir"]).arg(dir);
        // The floor has read the key's file by the time it is ready.
        let (key, dial) =
            if has_tls { tls::fresh_key().map(|(key, dial)| (Some(key), dial))? } else { Default::default() };
        if let Some(key) = &key {
            command.arg("--floor-key").arg(key.path());
        }
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut process = Self { child, address: String::new(), dial };
        let mut ready = String::new();
        BufReader::new(process.child.stdout.take().expect("it is piped")).read_line(&mut ready)?;
        let address = ready.split_whitespace().find_map(|field| field.strip_prefix("listen="));
        address.ok_or_else(|| CliError::new("the floor did not start"))?.clone_into(&mut process.address);
        Ok(process)
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn check_dir(dir: &Path) -> Result<(), CliError> {
    tempfile::tempfile_in(dir).map(drop).map_err(|error| {
        CliError::usage(format!(
            "--floor-dir {}: no file can be created there: {}",
            dir.display(),
            error.kind()
        ))
    })
}

/// Serves on a port of 127.0.0.1 until the process is ended.
pub(super) fn serve(
    port: u16,
    dir: &Path,
    key: Option<&Path>,
    until_input_ends: bool,
) -> Result<(), CliError> {
    check_dir(dir)?;
    let tls = key.map(tls::load).transpose()?;
    let listener =
        listen(port).map_err(|error| CliError::new(format!("port {port} cannot be opened: {error}")))?;
    let address = listener.local_addr()?;
    let floor = Arc::new(Floor::new(address, dir));
    writeln!(io::stdout(), "ready listen={address} pid={}", std::process::id())?;
    if until_input_ends {
        std::thread::spawn(move || accept(&listener, &floor, tls.as_ref()));
        io::copy(&mut io::stdin(), &mut io::sink())?;
        return Ok(());
    }
    Ok(accept(&listener, &floor, tls.as_ref())?)
}

/// Binds a listener with a broker's default socket buffer sizes.
fn listen(port: u16) -> io::Result<TcpListener> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    let (socket, broker) = (SockRef::from(&listener), BrokerConfig::default());
    socket.set_send_buffer_size(broker.socket_send_buffer_bytes.unsigned_abs() as usize)?;
    socket.set_recv_buffer_size(broker.socket_receive_buffer_bytes.unsigned_abs() as usize)?;
    Ok(listener)
}

fn accept(listener: &TcpListener, floor: &Arc<Floor>, tls: Option<&Arc<TlsContext>>) -> io::Result<()> {
    loop {
        let (stream, floor, tls) = (listener.accept()?.0, floor.clone(), tls.cloned());
        std::thread::Builder::new().spawn(move || {
            use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
            let served = stream.set_nodelay(true).and_then(|()| match tls {
                Some(tls) => tls::serve_connection(tls.accept_blocking(stream)?, &floor),
                None => serve_connection(&stream, &floor),
            });
            if let Err(error) = served
                && !matches!(error.kind(), UnexpectedEof | ConnectionReset | BrokenPipe)
            {
                eprintln!("the floor closes a connection: {error}");
            }
        })?;
    }
}

fn serve_connection(mut stream: &TcpStream, floor: &Floor) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(READ_AHEAD_BYTES, stream);
    let (mut buffer, mut unsent) = (BytesMut::new(), Vec::new());
    loop {
        let request = read_frame(&mut reader, buffer)?;
        for part in floor.handle(&request)? {
            match part {
                ResponseChunk::Bytes(bytes) => unsent.extend_from_slice(&bytes),
                ResponseChunk::FileRange(range) => send(stream, &std::mem::take(&mut unsent), &range)?,
            }
        }
        // Requests that came together are answered together.
        if reader.buffer().is_empty() {
            stream.write_all(&unsent)?;
            unsent.clear();
        }
        buffer = request.try_into_mut().unwrap_or_default();
    }
}

fn read_frame(reader: &mut impl Read, mut buffer: BytesMut) -> io::Result<Bytes> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > REQUEST_BYTES_MAX {
        return Err(io::Error::other(
            "the client does not speak Kafka's protocol, or only one side speaks TLS",
        ));
    }
    buffer.resize(length, 0);
    reader.read_exact(&mut buffer)?;
    Ok(buffer.freeze())
}

/// Sends the bytes in `before`, and then the file range.
fn send(stream: &TcpStream, mut before: &[u8], range: &FileRange) -> io::Result<()> {
    while !before.is_empty() {
        before = &before[os::send_before_more(stream.as_fd(), before)?..];
    }
    let mut sent = 0;
    while sent < range.len {
        let from = range.from + sent as u64;
        match os::send_file(stream.as_fd(), range.file.as_fd(), from, range.len - sent)? {
            0 => return Err(io::Error::other("a file is shorter than what was written to it")),
            more => sent += more,
        }
    }
    Ok(())
}

/// A part of a response.
enum ResponseChunk {
    Bytes(Bytes),
    FileRange(FileRange),
}

impl From<Bytes> for ResponseChunk {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

impl ResponsePart for ResponseChunk {
    fn size(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::FileRange(range) => range.len,
        }
    }
}
