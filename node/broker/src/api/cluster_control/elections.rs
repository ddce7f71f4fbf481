//! Serves the dry run of `highwater cluster elect --unclean`.

use super::{ControlResponder, ServeOperation};
use crate::api::authorization::{BrokerAccess, ClusterAccess};
use crate::api::leaders::{LOG_ENDS_WAIT_MAX, wait_for_log_ends};
use highwater_core::metadata::{PreviewElections, preview_elections};
use highwater_protocol::ErrorCode;

impl ServeOperation for PreviewElections {
    fn serve(self, broker: &BrokerAccess, _cluster: ClusterAccess<'_>, responder: ControlResponder<Self>) {
        if !broker.metadata().image().supports_redundancy() {
            let message = "brokers report their log ends from highwater.metadata.version=8";
            return responder.fail(ErrorCode::UnsupportedVersion, message.to_owned());
        }
        let access = broker.clone();
        broker.spawn(async move {
            wait_for_log_ends(&access, LOG_ENDS_WAIT_MAX).await;
            let mut previews = preview_elections(&access.metadata().image());
            previews.retain(|preview| access.can_describe_topic(&preview.topic));
            responder.send(&previews);
        });
    }
}
