//! Authentication, authorization and quotas: users, ACLs, delegation tokens and client quotas.

pub mod acls;
mod initial_users;
pub mod permissions;
pub mod quotas;
pub mod tokens;
pub mod users;

use std::net::IpAddr;
use std::sync::Arc;

use ketcd_base::telemetry::line_limit::LineLimit;
use ketcd_base::warn;
use ketcd_config::{ConnectionLimits, Dynamic};
use ketcd_metadata::image::ConfigEntity;
use ketcd_metadata::keys::Applied;
use ketcd_resources::owners::stored;
use ketcd_security::Principal;
use tokio::sync::watch;

use self::quotas::Quotas;
use super::context::BrokerContext;

/// Decides who may do what, and how much.
pub struct Auth {
    cx: Arc<BrokerContext>,
    quotas: Quotas,
    /// The limits for new connections, which change with the dynamic configuration.
    pub connection_limits: watch::Sender<ConnectionLimits>,
    /// Limits log lines about requests that clients may not make, by principal and address.
    pub denials: LineLimit<(Option<Arc<Principal>>, IpAddr)>,
}

impl Auth {
    pub fn new(cx: Arc<BrokerContext>) -> Self {
        let connection_limits = watch::Sender::new(cx.config.connection_limits(&Dynamic::default()));
        Self { cx, quotas: Quotas::default(), connection_limits, denials: LineLimit::default() }
    }

    /// Forgets the owner of a deleted user or ACL. It has no id, so `ketcd apply --prune` would claim a later
    /// one of the same name.
    async fn forget_owner(&self, subject: &str) {
        let entity = ConfigEntity::Applied(Applied::claims_on(subject));
        let has_claims = self.cx.image().config(&entity).is_some();
        if has_claims && let Err(cause) = self.cx.edit_config(entity, stored::forget_owner).await {
            warn!(subject, %cause, "it is deleted, but still counts as made by ketcd apply");
        }
    }
}
