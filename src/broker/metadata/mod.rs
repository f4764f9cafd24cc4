//! What the broker derives from the cluster's metadata, and keeps of it.

pub mod backup;
pub mod last_address;
pub mod remote_backup;
pub mod response_cache;
