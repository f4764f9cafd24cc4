//! What each action needs. The routes check that, and the page offers only the actions that would pass.

use ketcd_operations::prelude::*;
use ketcd_security::authorizer::{CLUSTER, Operation, ResourceType};

use super::HttpFailure;
use super::visitor::Visitor;

/// Something that changes the cluster. Its JSON is the name of its route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    Create,
    Produce,
    EmptyTopic,
    DeleteTopic,
    AlterTopic,
    Reset,
    DeleteGroup,
}

impl Action {
    pub const OF_TOPIC: [Self; 4] = [Self::Produce, Self::EmptyTopic, Self::DeleteTopic, Self::AlterTopic];
    pub const OF_GROUP: [Self; 2] = [Self::Reset, Self::DeleteGroup];

    /// Fails unless the visitor may take this action for the topic or the group `name`.
    pub fn check(self, visitor: &Visitor, name: &str) -> Result<(), HttpFailure> {
        self.check_settings(visitor)?;
        self.check_acls(visitor, name)
    }

    /// Fails unless the broker's settings allow this action to the visitor.
    pub fn check_settings(self, visitor: &Visitor) -> Result<(), HttpFailure> {
        match self {
            Self::Create | Self::Produce | Self::Reset => visitor.may_act(),
            Self::EmptyTopic | Self::DeleteTopic | Self::AlterTopic | Self::DeleteGroup => {
                visitor.may_destroy()
            }
        }
    }

    /// Fails unless the ACLs allow the Kafka request of this action.
    pub fn check_acls(self, visitor: &Visitor, name: &str) -> Result<(), HttpFailure> {
        // As in Kafka, the permission on the cluster covers the creation and the deletion of all topics.
        let on_cluster = |operation| visitor.may(operation, ResourceType::Cluster, CLUSTER);
        let on_topic = |operation| visitor.may(operation, ResourceType::Topic, name);
        match self {
            // The broker of this process checks the name itself.
            Self::Create if visitor.may_for_some_topic(Operation::Create) => Ok(()),
            Self::Create => on_cluster(Operation::Create).or_else(|_| on_topic(Operation::Create)),
            Self::Produce => on_topic(Operation::Write),
            Self::EmptyTopic => on_topic(Operation::Delete),
            Self::DeleteTopic => on_cluster(Operation::Delete).or_else(|_| on_topic(Operation::Delete)),
            Self::AlterTopic => on_topic(Operation::AlterConfigs),
            Self::Reset => visitor.may(Operation::Read, ResourceType::Group, name),
            Self::DeleteGroup => visitor.may(Operation::Delete, ResourceType::Group, name),
        }
    }
}
