//! The configuration of tiered storage.

use std::path::PathBuf;
use std::time::Duration;

use super::table::keys;

keys! {
    /// Where the older records of tiered topics are, and how to reach them.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct StoreConfig {
        ["Tiered storage"]
        /// Where topics with remote.storage.enable keep their older records, the same on all brokers:
        /// `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///FOLDER`. The
        /// bucket or folder must exist. Unset: no tiered storage.
        url: Option<String> = "remote.storage.url (string url=s3|gs|az|file high ketcd \
            see=remote.storage.endpoint,remote.storage.credentials.file)";
        /// Address of the object store, as `https://HOST:PORT` or `http://HOST:PORT`. Unset: that of Amazon,
        /// Google or Microsoft.
        endpoint: Option<String> =
            "remote.storage.endpoint (string url=https|http ketcd see=remote.storage.url)";
        /// Region of an S3 bucket. Unset: the variable AWS_REGION, else us-east-1.
        region: Option<String> = "remote.storage.region (string ketcd see=remote.storage.url)";
        /// File with the credentials for the object store. S3: lines with aws_access_key_id and
        /// aws_secret_access_key, as in AWS's file. Google: the JSON key of a service account. Azure: lines
        /// with account_name, and account_key or sas_token. Unset: the environment has keys or the pod's
        /// identity.
        credentials_file: Option<PathBuf> =
            "remote.storage.credentials.file (string ketcd see=remote.storage.instance.credentials)";
        /// Ask the cloud's metadata address for credentials if there are no others.
        instance_credentials: bool =
            "remote.storage.instance.credentials = false (boolean ketcd see=remote.storage.credentials.file)";
        /// Maximum time for one request to the object store.
        request_timeout: Duration = "remote.storage.request.timeout.ms = 30000 (int >=1 ketcd)";
        /// Maximum memory for records that were read from the bucket. Unset: a sixteenth of the memory limit.
        cache_bytes: Option<usize> =
            "remote.storage.cache.bytes (long >=1 ketcd)", |bytes| bytes.unless(|bytes| bytes == 0);
        /// Interval between checks for segments to copy to the bucket, and for local and remote ones to
        /// delete.
        task_interval: Duration = "remote.log.manager.task.interval.ms = 30000 (long >=1 low)";
        /// Maximum time that a record of a tiered topic waits to be copied to the bucket. After this time,
        /// its segment is closed and uploaded. If local.retention.ms is shorter, that applies instead. The
        /// time is at least twenty times remote.log.manager.task.interval.ms.
        copy_lag_max: Duration = "remote.storage.copy.lag.max.ms = 3600000 (long >=1 ketcd)";
        /// Interval between copies of the groups' offsets to the bucket, for a restore.
        backup_interval: Duration = "remote.storage.backup.interval.ms = 60000 (int >=1 ketcd)";
        /// Small topics that are not tiered, whose records are part of the backup in the bucket.
        backup_topics: Vec<String> =
            "remote.storage.backup.topics = _schemas (list ketcd see=remote.storage.backup.max.bytes)";
        /// Maximum size of a partition of remote.storage.backup.topics. A larger partition keeps its last
        /// backup, and `ketcd cluster health` warns.
        backup_max_bytes: u64 =
            "remote.storage.backup.max.bytes = 33554432 (int >=1 ketcd see=remote.storage.backup.topics)";
    }
}

keys! {
    /// The limits of tiered storage that can change while the broker runs.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct RemoteLimits {
        ["Tiered storage"]
        /// Maximum bytes per second that a broker copies to the bucket.
        copy_bytes_per_second: u64 =
            "remote.log.manager.copy.max.bytes.per.second = 9223372036854775807 (long >=1 bytes \
             cluster-wide)";
        /// Maximum bytes per second that a broker reads from the bucket.
        fetch_bytes_per_second: u64 =
            "remote.log.manager.fetch.max.bytes.per.second = 9223372036854775807 (long >=1 bytes \
             cluster-wide)";
        /// Maximum time that ListOffsets waits for the object store.
        list_offsets_timeout: Duration =
            "remote.list.offsets.request.timeout.ms = 30000 (long >=1 cluster-wide)";
    }
}
