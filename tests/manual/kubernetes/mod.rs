//! ketcd on a real Kubernetes with three nodes: `make kubernetes`. The tests run inside the cluster's network
//! (`run.sh`), separately from the other tests.
//!
//! The load and its checker are those of `tests/system/cluster`; [`cluster`] provides pods instead of
//! processes.

mod adoption;
mod bucket;
mod cluster;
mod commands;
mod etcd_members;
mod faults;
mod gateway;
mod guide;
mod helm;
mod kustomize;
mod outside;
mod overlays;
mod passwords;
mod safeguards;
mod scaling;
