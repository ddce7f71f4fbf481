//! Disconnects a listener's clients without the help of the tasks that serve them.

use crate::os;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::{fs, io};

/// Shuts down each connection that this process has accepted on one of `listeners`, and returns their number.
/// The owners of the connections find them closed by the next read. Needs Linux's `/proc`.
pub fn disconnect_clients(listeners: &[SocketAddr]) -> io::Result<usize> {
    let is_client = |socket: &TcpStream| {
        let Ok(local) = socket.local_addr() else { return false };
        let is_connected = socket.peer_addr().is_ok();
        is_connected
            && listeners.iter().any(|listener| {
                listener.port() == local.port()
                    && (listener.ip().is_unspecified() || listener.ip() == local.ip())
            })
    };
    let sockets = fs::read_dir("/proc/self/fd")?.filter_map(|entry| open_socket(&entry.ok()?));
    Ok(sockets.filter(|socket| is_client(socket) && socket.shutdown(Shutdown::Both).is_ok()).count())
}

fn open_socket(entry: &fs::DirEntry) -> Option<TcpStream> {
    // Closing the duplicate of a file could wait for its disk.
    if !fs::read_link(entry.path()).ok()?.to_str()?.starts_with("socket:") {
        return None;
    }
    os::duplicate_socket(entry.file_name().to_str()?.parse().ok()?).ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    fn connect(listener: &TcpListener) -> (TcpStream, TcpStream) {
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (client, listener.accept().unwrap().0)
    }

    #[test]
    fn only_the_connections_of_the_named_listener_are_closed() {
        let [named, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let (mut client, _server) = connect(&named);
        let unrelated = connect(&other);
        assert_eq!(disconnect_clients(&[named.local_addr().unwrap()]).unwrap(), 1);
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        for (mut client, mut server) in [unrelated, connect(&named)] {
            server.write_all(b"x").unwrap();
            assert_eq!(client.read(&mut [0]).unwrap(), 1);
        }
    }
}
