//! Tunnels connections to the object store through the HTTP CONNECT proxy that `highwater.tiering.proxy` names.

use crate::failure::causes;
use crate::permanent_error;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_tier::store::StoreError;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use percent_encoding::percent_decode_str;
use tokio::net::TcpStream;
use tower_service::Service;
use url::Url;

#[derive(Clone, Debug)]
pub(crate) struct TunnelProxy {
    tunnel: Tunnel<HttpConnector>,
    /// The proxy's host and port, for error messages.
    server: String,
    /// The object store's host, if the settings name an endpoint.
    store_host: Option<String>,
}

/// The error for a proxy that is unreachable or rejects the tunnel.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ProxyFailure(String);

impl TunnelProxy {
    /// Creates the proxy configuration from `setting`, the value of `highwater.tiering.proxy`. `endpoint` is
    /// the object store's URL, if one is configured, and `tcp` opens the connections to the proxy.
    ///
    /// Fails if `setting` is invalid. The error does not quote `setting`, which may contain a password.
    pub(crate) fn new(setting: &str, endpoint: Option<&str>, tcp: HttpConnector) -> Result<Self, StoreError> {
        let invalid_setting = || {
            permanent_error(
                "highwater.tiering.proxy takes http://HOST:PORT or http://USER:PASSWORD@HOST:PORT",
            )
        };
        let text = if setting.contains("://") { setting.to_owned() } else { format!("http://{setting}") };
        let url = Url::parse(&text).ok().filter(|url| url.scheme() == "http").ok_or_else(invalid_setting)?;
        let server = format!("{}:{}", url.host_str().ok_or_else(invalid_setting)?, url.port().unwrap_or(80));
        let mut tunnel = Tunnel::new(format!("http://{server}").parse().map_err(|_| invalid_setting())?, tcp);
        if !url.username().is_empty() {
            let user_and_password = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let encoded = STANDARD.encode(Vec::from_iter(percent_decode_str(&user_and_password)));
            tunnel = tunnel
                .with_auth(HeaderValue::try_from(format!("Basic {encoded}")).map_err(|_| invalid_setting())?);
        }
        let store_host =
            endpoint.and_then(|endpoint| Some(Url::parse(endpoint).ok()?.host_str()?.to_owned()));
        Ok(Self { tunnel, server, store_host })
    }

    /// Whether a connection to `uri` goes through the proxy: it uses HTTPS, or its host ends with the host of
    /// the store's configured endpoint. Instance metadata services use plain HTTP and respond only to the
    /// machine itself, so they bypass the proxy.
    pub(crate) fn should_tunnel(&self, uri: &Uri) -> bool {
        let is_store = self
            .store_host
            .as_ref()
            .is_some_and(|store| uri.host().is_some_and(|host| host.ends_with(store)));
        is_store || uri.scheme_str() == Some("https")
    }

    pub(crate) async fn connect(mut self, uri: &Uri) -> Result<TcpStream, ProxyFailure> {
        // `Tunnel` assumes port 443 for every URL without a port.
        let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
        let target = format!("http://{}:{port}", uri.host().unwrap_or_default())
            .parse()
            .unwrap_or_else(|_| uri.clone());
        match self.tunnel.call(target).await {
            Ok(stream) => Ok(stream.into_inner()),
            Err(error) => {
                let cause = causes(&error).last().map(ToString::to_string).unwrap_or_default();
                Err(ProxyFailure(format!(
                    "the proxy {} (highwater.tiering.proxy) gives no tunnel: {cause}",
                    self.server
                )))
            }
        }
    }
}
