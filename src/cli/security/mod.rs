//! `ketcd acl`, `ketcd user` and `ketcd quota`.

pub mod acl;
pub mod quota;
pub mod user;
