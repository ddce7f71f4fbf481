//! Collects the running readers of topics from the brokers. Runs on the active controller.

use crate::MirrorService;
use crate::status::REPORT_TIMEOUT;
use highwater_core::sorted::SortedSet;
use highwater_mirror::message::{
    MirrorBrokerReply, MirrorBrokerRequest, MirrorControlReply, MirrorRejection,
};
use highwater_mirror::readers::{TopicReader, serving_brokers};
use std::sync::Arc;

impl MirrorService {
    /// Returns the clients that would carry their positions in `topics` over to a new copy. Fails retriably while a
    /// broker does not reply, which ends once that broker has left the ISRs.
    pub(crate) async fn collect_readers(
        self: &Arc<Self>,
        topics: &[String],
    ) -> Result<MirrorControlReply, MirrorRejection> {
        let image = self.host.image();
        let mut brokers = serving_brokers(&image, topics);
        // Below level 8, another broker may be unable to decode the request.
        brokers.retain(|id| image.supports_redundancy() || *id == self.host.id());
        let requests =
            brokers.iter().map(|id| (*id, MirrorBrokerRequest::Readers(topics.to_vec()))).collect();
        let replies = self.send_requests(requests, REPORT_TIMEOUT).await;
        let mut readers = SortedSet::new();
        for (broker, reply) in brokers.into_iter().zip(replies) {
            let Some(MirrorBrokerReply::Readers(found)) = reply else {
                return Err(MirrorRejection::retriable(format!(
                    "Broker {} has not reported its consumers.",
                    broker.0
                )));
            };
            readers.extend(found.into_iter().filter(TopicReader::keeps_position));
        }
        Ok(MirrorControlReply::Readers(Vec::from_iter(readers)))
    }
}
