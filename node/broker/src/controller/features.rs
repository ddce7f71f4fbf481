//! The names of the features (KIP-584), and the levels that a new cluster finalizes.

use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_NEWEST};

/// The `metadata.version` level that corresponds to Kafka's 4.3-IV0.
pub(crate) const METADATA_VERSION: i16 = 30;

/// The name of the feature that enables share groups (KIP-932), which need additional messages between brokers.
pub const SHARE_VERSION: &str = "share.version";

/// The name of the feature that enables transactions. Level 0 disables them, because older nodes do not write
/// transaction markers. At level 2, clients that support KIP-890 use a new producer epoch for each transaction.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The name of the feature that enables consumer groups (KIP-848). Older nodes skip the records of these
/// groups.
pub const GROUP_VERSION: &str = "group.version";

/// The name of the feature that enables streams groups (KIP-1071). Older nodes skip the records of these
/// groups.
pub const STREAMS_VERSION: &str = "streams.version";

/// The feature levels that a new cluster starts with. In an existing cluster, the operator raises the levels
/// once all nodes support them.
pub(crate) const FINALIZED: &[(&str, i16)] = &[
    ("metadata.version", METADATA_VERSION),
    (FORMAT_FEATURE, FORMAT_NEWEST),
    (SHARE_VERSION, 1),
    (TRANSACTION_VERSION, 2),
    (GROUP_VERSION, 1),
    (STREAMS_VERSION, 1),
];
