//! Definitions of Highwater's own broker settings for tiered storage and backups, and of the equivalent
//! settings of Aiven's Kafka plug-in.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings that select the cluster's object store and control its use.
    TIERING:

    "highwater.tiering.access.key.id", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Id of the access key for S3, or the name of the storage account for Azure. If the settings \
         contain no credentials, the node looks for credentials in its environment.";
    "highwater.tiering.backup", Boolean, Some("false"), ValidValues::Any, High, ClusterWide, Implemented,
        "Whether every topic is backed up to the object store, including topics that are not tiered.";
    "highwater.tiering.block.bytes", Int, Some("1048576"),
        ValidValues::Between(1, 268_435_456), Low, ClusterWide, Implemented,
        "Size in bytes of the blocks in which a node reads uploaded records from the object store. Each \
         request reads one block. Larger blocks need fewer requests but more memory.";
    "highwater.tiering.ca.file", String, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "PEM file with the CA certificates that the node uses to verify the object store's server. If you \
         set a file, the node does not use the operating system's CA certificates.";
    "highwater.tiering.delete.delay.ms", Long, Some("86400000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which the object store retains objects that the cluster no longer needs. This \
         period determines how far back a restore can go, and how long a deleted topic remains \
         recoverable.";
    "highwater.tiering.endpoint", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "URL of the object store's server, such as https://minio.example.com:9000. Leave it unset for \
         Amazon S3, Google Cloud Storage and Azure Blob Storage.";
    "highwater.tiering.google.credentials", Password, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "Key of a service account for Google Cloud Storage: the path of its JSON file, or that file's \
         text.";
    "highwater.tiering.interval.ms", Long, Some("900000"), ValidValues::AtLeast(1), High, ClusterWide, Implemented,
        "Milliseconds after a partition's last upload at which the leader uploads any new records to the \
         object store. The leader uploads sooner if a segment is closed, or if the new records fill a \
         chunk (see highwater.tiering.piece.bytes). Records cannot be restored from the object store until \
         they have been uploaded.";
    "highwater.tiering.kms.key.id", String, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "Id, alias or ARN of the KMS key with which S3 encrypts each new object. If you set no key, the \
         bucket's default encryption applies.";
    "highwater.tiering.metadata.interval.ms", Long, Some("60000"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds between backups of the cluster's metadata to the object store. The backup is \
         skipped if the metadata has not changed.";
    "highwater.tiering.page.entries", Int, Some("128"),
        ValidValues::Between(2, 4096), Low, ClusterWide, Implemented,
        "Number of entries per page of a partition's manifest. The manifest lists the partition's chunks \
         of records in the object store.";
    "highwater.tiering.path.style", Boolean, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "Whether requests to S3 put the bucket name in the URL's path rather than in the host name. By \
         default, the bucket name goes in the path if you set a custom endpoint or if the bucket name \
         contains a dot.";
    "highwater.tiering.piece.bytes", Int, Some("16777216"),
        ValidValues::Between(1, 268_435_456), Medium, ClusterWide, Implemented,
        "Bytes of records that a leader collects before it uploads them to the object store as one chunk, \
         also called a piece. Larger chunks need fewer requests but more memory.";
    "highwater.tiering.proxy", Password, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "HTTP proxy through which the node reaches the object store: http://HOST:PORT, or \
         http://USER:PASSWORD@HOST:PORT.";
    "highwater.tiering.read.memory.bytes", Long, Some("67108864"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes of memory for all of a node's reads from the object store, regardless of the number of \
         clients.";
    "highwater.tiering.region", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Region of the bucket in S3. If it is not set, the node uses the environment variable AWS_REGION, \
         or else AWS_DEFAULT_REGION. If none of these is set, the region is us-east-1.";
    "highwater.tiering.request.timeout.ms", Long, Some("30000"),
        ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Milliseconds after which a node abandons a request to the object store and tries again. The \
         timeout grows by one second for every 64 KiB that the request transfers.";
    "highwater.tiering.secret.access.key", Password, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Secret of the access key for S3, or the key of the storage account for Azure.";
    "highwater.tiering.stop.timeout.ms", Long, Some("5000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a graceful shutdown, the deletion of a topic, or a reduction of retention \
         waits for the newest records to be backed up to the object store. A deletion or a reduction \
         waits 5 seconds at most, even if this value is higher.";
    "highwater.tiering.storage.class", String, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "Storage class for newly uploaded records, such as STANDARD_IA. On Azure, this is the access tier. \
         The node refuses classes whose objects cannot be read immediately, such as GLACIER.";
    "highwater.tiering.upload.memory.bytes", Long, Some("50331648"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes of memory for the records that a node is uploading to the object store.";
    "highwater.tiering.url", String, None, ValidValues::Any, High, ClusterWide, Implemented,
        "The cluster's object store: file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or \
         az://CONTAINER/PREFIX. Once it is set, topics can use tiered storage, and the cluster backs up \
         its metadata to the store.";
    "rsm.config.encryption.enabled", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether Aiven's tiered storage plug-in for Kafka encrypts what it uploads. Highwater does not \
         implement this encryption, so it refuses the value true if rsm.config.storage.s3.bucket.name is \
         also set.";
    "rsm.config.key.prefix", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Prefix for object names in the bucket given by rsm.config.storage.s3.bucket.name.";
    "rsm.config.storage.aws.access.key.id", Password, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "The name that Aiven's tiered storage plug-in uses for highwater.tiering.access.key.id.";
    "rsm.config.storage.aws.secret.access.key", Password, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "The name that Aiven's tiered storage plug-in uses for highwater.tiering.secret.access.key.";
    "rsm.config.storage.s3.bucket.name", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "S3 bucket, as configured for Aiven's tiered storage plug-in. This is an alternative to giving \
         the bucket in highwater.tiering.url, and applies only with \
         remote.log.storage.system.enable=true.";
    "rsm.config.storage.s3.endpoint.url", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "The name that Aiven's tiered storage plug-in uses for highwater.tiering.endpoint.";
    "rsm.config.storage.s3.path.style.access.enabled", Boolean, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "The name that Aiven's tiered storage plug-in uses for highwater.tiering.path.style.";
    "rsm.config.storage.s3.region", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "The name that Aiven's tiered storage plug-in uses for highwater.tiering.region.";
}
