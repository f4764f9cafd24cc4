//! Metadata (key 3), v0-13. Returns brokers, topics, partitions and their leaders. It is the most frequent
//! request of clients.
//!
//! - v0: no topics named means all; v1+: null means all, an empty list none. v4 `allow_auto_topic_creation`,
//!   v7 leader epochs, v8 authorized operations, v10 topic ids (KIP-516), v13 top-level error (KIP-1102).
//! - v0 leaves out the replicas on offline brokers, and gives their partition REPLICA_NOT_AVAILABLE.
//! - The response waits up to 100 ms while the leader of a requested partition is dead and its successor is
//!   being elected. It lists a dead broker for some seconds: see `broker::election::suspected`.
//! - A broker that has lost etcd names the leaders that other brokers know: see
//!   [`ketcd_replication::deposed`].
//! - A topic that does not exist is created if the client and `auto.create.topics.enable` allow it, and the
//!   response waits for that. The number of new topics is limited ([`ketcd_broker::admin::auto_create`]): the
//!   others are unknown until the client asks again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{ApiKey, MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::Encodable as _;
use ketcd_base::telemetry::metrics;
use ketcd_base::types::{BrokerId, MaybeFuture, TopicId, TopicName};
use ketcd_broker::admin::topics::TopicSpec;
use ketcd_broker::metadata::response_cache::{CachedMetadata, ResponseKey};
use ketcd_broker::requests::elements::{Deadline, each};
use ketcd_metadata::image::{BrokerImage, ClusterImage, TopicImage};
use ketcd_metadata::restore::held;
use ketcd_protocol::apis;
use ketcd_protocol::codec::message::FRAME_BYTES;
use ketcd_protocol::codec::writer::Writer;
use ketcd_protocol::error::ErrorCode;

use super::dispatch::access::{Access, Operation, ResourceType};
use super::dispatch::endpoint::{RawApi, RequestContext, Versions, decode, handled, unencodable};
use super::dispatch::quotas;
use super::dispatch::reply::{CloseReason, Reply, Response};
use super::dispatch::wire::{
    NONE, OPERATIONS_OMITTED, TOPIC_OPERATIONS, broker_id, broker_ids, described_partition, endpoint_of,
    is_internal, keep_first, text, topic_name, unknown,
};

/// How long a response waits for topics that the request creates.
const AUTO_CREATE_TIMEOUT: Duration = Duration::from_secs(10);

impl RawApi for MetadataRequest {
    const KEY: i16 = ApiKey::Metadata as i16;
    const VERSIONS: Versions = 0..=13;

    fn call(context: RequestContext, body: Bytes) -> Result<Reply, CloseReason> {
        let request = decode(&context, body)?;
        Ok(handled(context, Self::KEY, |context, access| handle(request, context, access), frame))
    }
}

struct Body {
    encoded: CachedMetadata,
    /// Whether the responses to other clients use the same bytes.
    is_shared: bool,
}

type Encoded = Result<Body, CloseReason>;

fn handle(mut request: MetadataRequest, context: RequestContext, access: Access) -> MaybeFuture<Encoded> {
    if let Some(topics) = &mut request.topics {
        // The name beside an id is ignored, so it must not make two elements different.
        keep_first(topics, |topic| TopicId::new(topic.topic_id).ok_or_else(|| topic.name.clone()));
    }
    let image = context.broker.cx.image_for_clients();
    let query = Query { context: &context, access: &access, request: &request, image: &image };
    let missing = query.missing_topics();
    let asked = query.topics_asked();
    let leaders = context.broker.elections.replaceable_leaders(asked.as_deref());
    if missing.is_empty() && leaders.is_empty() {
        return MaybeFuture::Ready(query.encode(&BTreeMap::new()));
    }
    MaybeFuture::Pending(Box::pin(async move {
        context.broker.elections.until_leaders_are_known(asked.as_deref(), leaders).await;
        let deadline = Deadline::after(AUTO_CREATE_TIMEOUT);
        let errors = each(missing, |name| async {
            let error = create(&context, &name, deadline).await.err()?;
            Some((name, error))
        });
        let failed: BTreeMap<_, _> = errors.await.into_iter().flatten().collect();
        let image = context.broker.cx.image_for_clients();
        Query { context: &context, access: &access, request: &request, image: &image }.encode(&failed)
    }))
}

/// The frame around a body, which other responses may share. From v3 on a body begins with the throttle time,
/// which is this client's own.
fn frame(context: &RequestContext, encoded: Encoded, pause: Duration) -> Result<Response, CloseReason> {
    let Body { encoded: CachedMetadata { mut body, errors }, is_shared } = encoded?;
    let shared_bytes = if is_shared { body.len() } else { 0 };
    errors.iter().for_each(|code| metrics::request_error(MetadataRequest::KEY, *code));
    let mut writer = Writer::new(FRAME_BYTES, context.version, false);
    writer.begin_response(MetadataRequest::KEY, context.correlation_id);
    if context.version >= 3 {
        writer.buffer.put_i32(quotas::millis(pause));
        body.advance(size_of::<i32>());
    }
    writer.pieces(&[body]);
    let then_close = context.close_if_outdated(!errors.is_empty());
    Ok(Response { chunks: writer.finish_frame(), shared_bytes, then_close, pause, ..Response::default() })
}

/// Creates a topic on request. An internal topic is created with the settings that its coordinator needs.
async fn create(context: &RequestContext, name: &str, deadline: Deadline) -> Result<(), ErrorCode> {
    let timeout = deadline.start_element().map_err(|_| ErrorCode::LeaderNotAvailable)?;
    let coordinators = context.broker.coordinators.all();
    if let Some(coordinator) = coordinators.iter().find(|one| one.options().topic.name == name) {
        let made = context.broker.coordinators.make_internal_topic(coordinator).await;
        return made.map_err(|_| ErrorCode::LeaderNotAvailable);
    }
    let spec =
        TopicSpec { name: name.to_owned(), who: context.who(), is_automatic: true, ..TopicSpec::default() };
    match context.broker.admin.create_topic(spec, false, timeout).await {
        Ok(_) => Ok(()),
        // Another client created it meanwhile: a retry finds it.
        Err(error) if error.code == ErrorCode::TopicAlreadyExists => Err(ErrorCode::LeaderNotAvailable),
        Err(error) => Err(error.code),
    }
}

/// A request, and what its response depends on.
struct Query<'a> {
    context: &'a RequestContext,
    access: &'a Access,
    request: &'a MetadataRequest,
    image: &'a Arc<ClusterImage>,
}

impl Query<'_> {
    fn is_about_all(&self) -> bool {
        let topics = self.request.topics.as_ref();
        topics.is_none_or(|topics| topics.is_empty() && self.context.version == 0)
    }

    /// Returns the requested topics that exist; `None`: all topics.
    fn topics_asked(&self) -> Option<Vec<TopicId>> {
        let id = |asked: &MetadataRequestTopic| match &asked.name {
            Some(name) if !name.is_empty() => {
                self.check(name).ok()?;
                self.image.topic_names.get(name.as_str()).copied()
            }
            _ => TopicId::new(asked.topic_id),
        };
        let named = || self.request.topics.iter().flatten();
        (!self.is_about_all()).then(|| named().filter_map(id).collect())
    }

    /// Whether the request creates a topic with this name, if the client may do that.
    fn creates(&self, name: &str) -> bool {
        self.image.topic(name).is_none()
            && (is_internal(name) || !held::keeps_name_free(self.image, name))
            && self.context.broker.broker_config().auto_create_topics_enable
            && (self.context.version < 4 || self.request.allow_auto_topic_creation)
            && self
                .context
                .broker
                .admin
                .kept_names
                .kept_for(name, self.context.broker.cx.clock.moment())
                .is_none()
    }

    /// Whether the client may describe this topic, and create it if the request does.
    fn check(&self, name: &str) -> Result<(), ErrorCode> {
        self.access.topic(Operation::Describe, name)?;
        if self.creates(name) && !self.access.may(|permissions| permissions.whole_cluster(Operation::Create))
        {
            self.access.topic(Operation::Create, name)?;
        }
        Ok(())
    }

    /// Returns the names of the topics to create: each once, and only as many as may be created now. Invalid
    /// names are left out.
    fn missing_topics(&self) -> BTreeSet<String> {
        let named = self.request.topics.iter().flatten().filter_map(|topic| topic.name.as_ref());
        let is_missing = |name: &&str| {
            let is_valid = TopicName::new(name).is_ok() && *name != TopicName::KRAFT_METADATA;
            self.creates(name) && is_valid && self.check(name).is_ok()
        };
        let missing: BTreeSet<&str> = named.map(|name| name.as_str()).filter(is_missing).collect();
        if missing.is_empty() {
            return BTreeSet::new();
        }
        let broker = &self.context.broker;
        let most = broker.admin.auto_creations.admit(missing.len(), broker.cx.clock.moment());
        missing.into_iter().take(most).map(str::to_owned).collect()
    }

    fn encode(&self, failed: &BTreeMap<String, ErrorCode>) -> Encoded {
        let Self { context, access, request, image } = *self;
        let died = context.broker.elections.brokers_that_died();
        let encode = || self.encode_body(&died, failed);
        if !self.is_about_all() || !access.is_unrestricted() {
            return Ok(Body { encoded: encode()?, is_shared: false });
        }

        let key = ResponseKey {
            version: context.version,
            listener: Arc::clone(&context.connection.listener),
            operations: (
                request.include_topic_authorized_operations,
                request.include_cluster_authorized_operations,
            ),
            died: died.iter().map(|broker| broker.id).collect(),
        };
        Ok(Body { encoded: context.broker.metadata_responses.get(image, key, encode)?, is_shared: true })
    }

    /// Encodes the topics one by one, because the codec's structs for all of them together would take five
    /// times the memory of their encoding.
    fn encode_body(
        &self,
        died: &[Arc<BrokerImage>],
        failed: &BTreeMap<String, ErrorCode>,
    ) -> Result<CachedMetadata, CloseReason> {
        let version = self.context.version;
        let unencodable = |cause| unencodable(MetadataRequest::KEY, self.context, cause);
        let mut writer = Writer::new(FRAME_BYTES, version, apis::is_flexible(MetadataRequest::KEY, version));
        let response = self.without_topics(died);
        response.encode(&mut writer.buffer, version).map_err(unencodable)?;
        let after_topics = cut_off_topics(&mut writer);

        let (count, topics) = self.topics(failed);
        let mut errors = Vec::new();
        writer.length(Some(count));
        for mut topic in topics {
            topic.topic_authorized_operations = self.topic_operations(&topic);
            if version == 0 {
                topic
                    .partitions
                    .iter_mut()
                    .for_each(|partition| omit_unlisted_replicas(partition, &response.brokers));
            }

            let codes = topic.partitions.iter().map(|partition| partition.error_code);
            errors.extend(codes.chain([topic.error_code]).filter(|code| *code != 0));
            topic.encode(&mut writer.buffer, version).map_err(unencodable)?;
        }

        writer.buffer.put_slice(&after_topics);
        Ok(CachedMetadata { body: writer.buffer.freeze(), errors: errors.into() })
    }

    /// Returns the number of topics in the response, and their descriptions.
    fn topics<'a>(
        &'a self,
        failed: &'a BTreeMap<String, ErrorCode>,
    ) -> (usize, Box<dyn Iterator<Item = MetadataResponseTopic> + 'a>) {
        if !self.is_about_all() {
            let asked = self.request.topics.as_deref().unwrap_or_default();
            return (asked.len(), Box::new(asked.iter().map(|asked| self.topic(asked, failed))));
        }

        let topics = self.image.topics.values().filter(|topic| !topic.deleting);
        let seen: Vec<_> = topics.filter(|topic| self.access.sees_topic(topic.name.as_str())).collect();
        (seen.len(), Box::new(seen.into_iter().map(|topic| describe(self.image, topic))))
    }

    fn without_topics(&self, died: &[Arc<BrokerImage>]) -> MetadataResponse {
        let Self { context, access, request, image } = *self;
        let died = died.iter().filter(|broker| !image.brokers.contains_key(&broker.id));
        let brokers = image.brokers.values().chain(died).filter_map(|broker| {
            let endpoint = endpoint_of(&broker.endpoints, &context.connection.listener)?;
            let listed = MetadataResponseBroker::default().with_node_id(broker_id(broker.id));
            let listed = listed.with_host(text(&endpoint.host)).with_port(i32::from(endpoint.port));
            Some(listed.with_rack(broker.rack.as_ref().map(text)))
        });
        let cluster_operations = if request.include_cluster_authorized_operations {
            access.cluster_operations()
        } else {
            OPERATIONS_OMITTED
        };
        let controller = image.controller.map(|(id, _)| id).filter(|id| image.brokers.contains_key(id));
        MetadataResponse::default()
            .with_brokers(brokers.collect())
            .with_cluster_id(Some(text(&image.cluster_id)))
            .with_controller_id(kafka_protocol::messages::BrokerId(controller.map_or(NONE, BrokerId::get)))
            .with_cluster_authorized_operations(cluster_operations)
    }

    /// The operations that the client may do on a topic. As in Kafka, they are omitted for a refused topic.
    fn topic_operations(&self, topic: &MetadataResponseTopic) -> i32 {
        let is_refused = topic.error_code == ErrorCode::TopicAuthorizationFailed.code();
        match &topic.name {
            Some(name) if self.request.include_topic_authorized_operations && !is_refused => {
                self.access.operations(TOPIC_OPERATIONS, ResourceType::Topic, name)
            }
            _ => OPERATIONS_OMITTED,
        }
    }

    fn topic(
        &self,
        asked: &MetadataRequestTopic,
        failed: &BTreeMap<String, ErrorCode>,
    ) -> MetadataResponseTopic {
        let version = self.context.version;
        let image = self.image;
        let refused = |code: ErrorCode| {
            let name = asked.name.clone();
            // Before v12 a name cannot be null.
            let name = if version < 12 { Some(name.unwrap_or_default()) } else { name };
            MetadataResponseTopic::default()
                .with_error_code(code.code())
                .with_name(name)
                .with_topic_id(asked.topic_id)
        };
        match (&asked.name, TopicId::new(asked.topic_id)) {
            // v10-11 have ids, but Kafka refuses them.
            (_, Some(_)) if version < 12 => refused(ErrorCode::InvalidRequest),
            (Some(name), None) => match (self.check(name), image.topic(name)) {
                (Err(code), _) => refused(code),
                (Ok(()), Some(topic)) => describe(image, topic),
                (Ok(()), None) => {
                    refused(failed.get(name.as_str()).copied().unwrap_or_else(|| unknown(name)))
                }
            },
            // A request by id may have an empty name instead of null: Java's client sends that.
            (_, Some(id)) => match image.topic_by_id(id) {
                Some(topic) => match self.access.topic(Operation::Describe, topic.name.as_str()) {
                    Ok(()) => describe(image, topic),
                    Err(code) => refused(code).with_name(None),
                },
                // The name is unknown, whatever the request contains.
                None => refused(ErrorCode::UnknownTopicId).with_name(None),
            },
            (None, None) => refused(ErrorCode::InvalidRequest),
        }
    }
}

/// Removes the empty list of topics from an encoded response, and returns the bytes that followed it.
fn cut_off_topics(writer: &mut Writer) -> Vec<u8> {
    let cluster_operations = if (8..=10).contains(&writer.version) { size_of::<i32>() } else { 0 };
    let error_code = if writer.version >= 13 { size_of::<i16>() } else { 0 };
    let tagged_fields = usize::from(writer.flexible);
    let empty_list = if writer.flexible { 1 } else { size_of::<i32>() };

    let list_end = writer.buffer.len() - cluster_operations - error_code - tagged_fields;
    let after_topics = writer.buffer.iter().skip(list_end).copied().collect();
    writer.buffer.truncate(list_end - empty_list);
    after_topics
}

fn describe(image: &ClusterImage, topic: &TopicImage) -> MetadataResponseTopic {
    let partitions = (0..)
        .zip(&topic.partitions)
        .map(|(index, partition)| described_partition!(MetadataResponsePartition, image, index, partition));
    MetadataResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_topic_id(topic.id.uuid())
        .with_is_internal(is_internal(topic.name.as_str()))
        .with_partitions(partitions.collect())
}

/// Removes the replicas that are not on one of the `brokers`, because a client of v0 expects an address for
/// each replica.
fn omit_unlisted_replicas(partition: &mut MetadataResponsePartition, brokers: &[MetadataResponseBroker]) {
    let is_listed = |id: &_| brokers.iter().any(|broker| broker.node_id == *id);
    if partition.error_code == 0 && !partition.replica_nodes.iter().all(is_listed) {
        partition.error_code = ErrorCode::ReplicaNotAvailable.code();
    }

    partition.replica_nodes.retain(is_listed);
    partition.isr_nodes.retain(is_listed);
}
