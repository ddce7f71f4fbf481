//! Requests more producer ids from a broker than one block contains, and checks that no id is assigned twice.

use super::AdminTool;
use crate::whole::client::{BROKER_PORT, node_host};
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages as wire;

/// The number of bursts of InitProducerId requests. Together they exceed one block of 1,000 producer ids.
const BURSTS: usize = 11;
const REQUESTS_PER_BURST: usize = 100;

/// Requests more than one block of producer ids from `tool.broker`, and checks that no id is assigned twice
/// (O63).
pub(super) async fn check_unique_across_blocks(tool: &AdminTool) -> Option<()> {
    let connection = tool.client.connect(&node_host(tool.broker), BROKER_PORT).await.ok()?;
    let request = wire::InitProducerIdRequest {
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let mut ids = SortedSet::new();
    for _ in 0..BURSTS {
        let mut burst = Vec::new();
        for _ in 0..REQUESTS_PER_BURST {
            burst.push(connection.begin(&request).await.ok()?);
        }
        for pending in burst {
            let response = pending.answer().await.ok()?;
            if !response.error_code.is_error() && !ids.insert(response.producer_id) {
                let message =
                    format_args!("broker {} gives producer id {} twice", tool.broker, response.producer_id);
                tool.client.world.history().report_violation("O63", message);
            }
        }
    }
    Some(())
}
