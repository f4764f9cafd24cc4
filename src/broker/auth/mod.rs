//! Who may do what, and how much: users, ACLs, delegation tokens and quotas.

pub mod acls;
pub mod permissions;
pub mod quotas;
pub mod tokens;
pub mod users;
