//! Definitions of Highwater's own broker settings for tiered storage and backups, and of the equivalent
//! settings of Aiven's Kafka plug-in.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings that select the cluster's object store and control its use.
    TIERING:

    "highwater.tiering.access.key.id", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Id of the access key for S3, or the name of the storage account for Azure. Without keys in the \
         settings, the node looks for them in its environment.";
    "highwater.tiering.backup", Boolean, Some("false"), ValidValues::Any, High, ClusterWide, Implemented,
        "Whether every topic is backed up to the object store, including topics that are not tiered.";
    "highwater.tiering.block.bytes", Int, Some("1048576"),
        ValidValues::Between(1, 268_435_456), Low, ClusterWide, Implemented,
        "Bytes of a chunk that one request reads from the object store. Larger blocks need fewer \
         requests and more memory.";
    "highwater.tiering.ca.file", String, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "PEM file with the certificates to trust at the object store's endpoint, instead of those of the \
         operating system.";
    "highwater.tiering.delete.delay.ms", Long, Some("86400000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which the object store retains objects that the cluster no longer needs. A \
         restore can go back this far, and bring back a topic that was deleted within this time.";
    "highwater.tiering.endpoint", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "URL of the object store's server, such as https://minio.example.com:9000. Leave it out for \
         the stores of Amazon, Google and Azure.";
    "highwater.tiering.google.credentials", Password, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "Key of a service account for Google Cloud Storage: the path of its JSON file, or that file's \
         text.";
    "highwater.tiering.interval.ms", Long, Some("900000"), ValidValues::AtLeast(1), High, ClusterWide, Implemented,
        "Milliseconds after which new records are uploaded even if they do not fill a chunk. A restore \
         loses the records that were not uploaded.";
    "highwater.tiering.kms.key.id", String, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "Id, alias or ARN of the KMS key with which S3 encrypts each new object. Without it, the \
         bucket's own encryption applies.";
    "highwater.tiering.metadata.interval.ms", Long, Some("60000"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds between two backups of the cluster's metadata in the object store, if it has \
         changed.";
    "highwater.tiering.page.entries", Int, Some("128"),
        ValidValues::Between(2, 4096), Low, ClusterWide, Implemented,
        "Entries in one page of a partition's manifest, which lists its chunks.";
    "highwater.tiering.path.style", Boolean, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "Whether requests to S3 name the bucket in the path rather than in the host. If it is not set, \
         they do so at an endpoint of your own, and for a bucket whose name has a dot.";
    "highwater.tiering.piece.bytes", Int, Some("16777216"),
        ValidValues::Between(1, 268_435_456), Medium, ClusterWide, Implemented,
        "Bytes of records that a leader collects for one chunk (a piece) in the object store. Larger chunks need fewer requests \
         and more memory.";
    "highwater.tiering.proxy", Password, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "HTTP proxy through which the node reaches the object store: http://HOST:PORT, or \
         http://USER:PASSWORD@HOST:PORT.";
    "highwater.tiering.read.memory.bytes", Long, Some("67108864"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes of memory for all of a node's reads from the object store, however many clients read.";
    "highwater.tiering.region", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Region of the bucket in S3. If it is not set, the node uses the variable AWS_REGION, or else \
         us-east-1.";
    "highwater.tiering.request.timeout.ms", Long, Some("30000"),
        ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Milliseconds after which a node gives up a request to the object store, and tries again. A \
         request gets one more second forevery 64 KiB that it carries.";
    "highwater.tiering.secret.access.key", Password, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Secret of the access key for S3, or the key of the storage account for Azure.";
    "highwater.tiering.stop.timeout.ms", Long, Some("5000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a graceful shutdown, or the deletion of a topic, waits for the backup \
         to become current. A deletion waits 5 seconds at most.";
    "highwater.tiering.storage.class", String, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "Storage class of new chunks, such as STANDARD_IA; at Azure their access tier. Archive classes \
         are refused, because their objects cannot be read at once.";
    "highwater.tiering.upload.memory.bytes", Long, Some("50331648"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes of memory for the chunks that a node is uploading.";
    "highwater.tiering.url", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "The cluster's object store: file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or \
         az://CONTAINER/PREFIX. With it, topics can be tiered, and the cluster saves its metadata there.";
    "rsm.config.encryption.enabled", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether Aiven's plug-in encrypts what it uploads. This broker does not, so it refuses true \
         together with rsm.config.storage.s3.bucket.name.";
    "rsm.config.key.prefix", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "The prefix in the bucket that rsm.config.storage.s3.bucket.name names.";
    "rsm.config.storage.aws.access.key.id", Password, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Aiven's name for highwater.tiering.access.key.id.";
    "rsm.config.storage.aws.secret.access.key", Password, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Aiven's name for highwater.tiering.secret.access.key.";
    "rsm.config.storage.s3.bucket.name", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Aiven's name for the bucket of highwater.tiering.url. It applies only with \
         remote.log.storage.system.enable=true.";
    "rsm.config.storage.s3.endpoint.url", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Aiven's name for highwater.tiering.endpoint.";
    "rsm.config.storage.s3.path.style.access.enabled", Boolean, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Aiven's name for highwater.tiering.path.style.";
    "rsm.config.storage.s3.region", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Aiven's name for highwater.tiering.region.";
}
