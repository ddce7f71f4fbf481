//! An HTTP test server on loopback that sends the same response to every request.

use parking_lot::Mutex;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;

pub(crate) struct MockServer {
    pub(crate) endpoint: String,
    /// The received requests: for each, the index of its connection, and its request line and headers in lower
    /// case.
    pub(crate) requests: Arc<Mutex<Vec<(usize, String)>>>,
}

/// Formats an HTTP response. `extra_headers` contains header lines, each ending with CRLF.
pub(crate) fn http_response(status: u16, extra_headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n{extra_headers}\r\n{body}", body.len())
}

impl MockServer {
    pub(crate) fn responding_with(response: String) -> Self {
        Self::start(response, None)
    }

    /// Starts a mock server that sends `response` to every request, over TLS with a self-signed certificate.
    /// Returns the server and the certificate in PEM format.
    #[allow(deprecated, reason = "the store's client uses ring, too")]
    pub(crate) fn with_tls(response: String) -> (Self, String) {
        let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        let key = PrivateKeyDer::Pkcs8(generated.signing_key.serialize_der().into());
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                config.with_no_client_auth().with_single_cert(vec![generated.cert.der().clone()], key)
            })
            .expect("the key fits");
        (Self::start(response, Some(Arc::new(config))), generated.cert.pem())
    }

    fn start(response: String, tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let endpoint = format!("{scheme}://{}", listener.local_addr().expect("it is bound"));
        let requests = Arc::new(Mutex::new(Vec::new()));
        let server = Self { endpoint, requests: requests.clone() };
        thread::spawn(move || {
            for (number, socket) in listener.incoming().flatten().enumerate() {
                let (response, tls, requests) = (response.clone(), tls.clone(), requests.clone());
                let record_request = move |head| requests.lock().push((number, head));
                thread::spawn(move || match tls.map(ServerConnection::new) {
                    Some(tls) => serve(
                        &mut StreamOwned::new(tls.expect("a connection"), socket),
                        &response,
                        &record_request,
                    ),
                    None => serve(&mut &socket, &response, &record_request),
                });
            }
        });
        server
    }
}

trait ReadWrite: Read + Write {}

impl<T: Read + Write> ReadWrite for T {}

fn serve(socket: &mut dyn ReadWrite, response: &str, record_request: &dyn Fn(String)) -> io::Result<()> {
    let mut socket = BufReader::new(socket);
    // An HTTP method starts with a capital letter, and a TLS handshake does not.
    while socket.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
        let mut head = String::new();
        while socket.read_line(&mut head)? > 2 {}
        let head = head.to_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        io::copy(&mut socket.by_ref().take(length.unwrap_or(0)), &mut io::sink())?;
        record_request(head);
        socket.get_mut().write_all(response.as_bytes())?;
        socket.get_mut().flush()?;
        if response.contains("connection: close") {
            return Ok(());
        }
    }
    socket.get_mut().write_all(self::http_response(400, "", "").as_bytes())
}
