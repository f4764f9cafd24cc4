//! Three brokers and one etcd: which replica leads when a broker dies, freezes, stops or drains.

mod adoption;
mod bad_replica;
mod brokers;
mod clients;
mod controlled_shutdown;
mod coordinator;
mod crashes;
mod damage;
mod deposed;
mod full_disks;
mod gateway;
mod health;
mod nodes;
mod removal;
mod replacement;
mod resources;
mod responses;
mod safeguards;
mod sharing;
mod trims;
mod undelete;
mod without_etcd;
