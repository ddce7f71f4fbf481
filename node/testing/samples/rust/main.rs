//! Tests the sample service against `HIGHWATER_BOOTSTRAP`. `MISTAKE=1` puts the mistake in.

mod checkout;

use highwater_client::{Cluster, ClusterOptions, TcpDial};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let bootstrap = std::env::var("HIGHWATER_BOOTSTRAP").map_err(|_| "run this under `highwater test`")?;
    let client = |id: &str| {
        let mut options = ClusterOptions { allow_auto_topic_creation: true, ..Default::default() };
        id.clone_into(&mut options.client.client_id);
        Cluster::new(TcpDial::default(), &bootstrap, options).expect("a list of addresses")
    };
    checkout::test(client, std::env::var_os("MISTAKE").is_some()).await
}
