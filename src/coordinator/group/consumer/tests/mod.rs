mod classic_member;
mod client;
mod laws;
mod reconcile;
mod scale;
mod world;
