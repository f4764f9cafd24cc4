//! Authentication, authorization and quotas: users, ACLs, delegation tokens and client quotas.

pub mod acls;
pub mod permissions;
pub mod quotas;
pub mod tokens;
pub mod users;
