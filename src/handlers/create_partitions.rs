//! CreatePartitions (key 37), v0-3. Increases the number of partitions of topics.

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use ketcd_base::types::BrokerId;
use ketcd_broker::admin::topics::CreationMode;
use ketcd_broker::errors::ApiError;
use ketcd_broker::requests::elements::{Deadline, each};

use super::dispatch::access::{Access, Operation};
use super::dispatch::endpoint::{AsyncApi, RequestContext, Versions};
use super::dispatch::outcome::{check_once, timeout, with_outcome};
use super::dispatch::quotas::MutationQuota;
use super::dispatch::wire::repeated;

/// In earlier versions, a client above its mutation quota is throttled but not refused (KIP-599).
const FIRST_VERSION_WITH_QUOTAS: i16 = 3;

impl AsyncApi for CreatePartitionsRequest {
    const VERSIONS: Versions = 0..=3;

    async fn handle(self, context: RequestContext, access: Access) -> Self::Response {
        let repeated = repeated(self.topics.iter().map(|topic| topic.name.clone()));
        let mut mutations = MutationQuota::new(&context, FIRST_VERSION_WITH_QUOTAS);
        let image = context.broker.image();
        let deadline = Deadline::after(timeout(self.timeout_ms));
        let validate_only = self.validate_only;
        let mode = CreationMode::from(validate_only);
        let created = each(self.topics, |topic| {
            let existing = image.topic(&topic.name).map_or(0, |topic| topic.partitions.len());
            let partitions = usize::try_from(topic.count).unwrap_or(0).saturating_sub(existing);
            let allowed = access.topic(Operation::Alter, &topic.name).map_err(ApiError::from);
            let counted = allowed.and_then(|()| mutations.count(if validate_only { 0 } else { partitions }));
            let admitted = counted.and(check_once(&repeated, &topic.name, "topic"));
            create(&context, topic, admitted, mode.clone(), deadline)
        });
        let response = CreatePartitionsResponse::default().with_results(created.await);
        response.with_throttle_time_ms(mutations.throttle_time_ms())
    }
}

async fn create(
    context: &RequestContext,
    topic: CreatePartitionsTopic,
    admitted: Result<(), ApiError>,
    mode: CreationMode,
    deadline: Deadline,
) -> CreatePartitionsTopicResult {
    let replicas = |one: CreatePartitionsAssignment| one.broker_ids.iter().map(|id| BrokerId(id.0)).collect();
    let added = topic.assignments.map(|assignments| assignments.into_iter().map(replicas).collect());
    let created = async {
        admitted?;
        let timeout = deadline.start_element()?;
        let name = &topic.name;
        let who = context.who();
        context.broker.admin.create_partitions(name, topic.count, added, mode, timeout, &who).await
    };
    let outcome = created.await;
    with_outcome!(CreatePartitionsTopicResult::default().with_name(topic.name), outcome)
}
