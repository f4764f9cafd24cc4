//! The responses of a replica to producers and consumers.

use super::*;

impl Replica {
    /// Handles a client's request. `fenced`: the session deadline has passed (rule E6); `unclean`: the topic
    /// allows unclean elections.
    pub fn on_client(
        &mut self,
        request: ClientRequest,
        fenced: bool,
        unclean: bool,
        context: &mut Context<'_>,
    ) {
        let refuse = |context: &mut Context<'_>, request, why| {
            context.reply(request, ClientResponse::Failed(why));
        };
        let produces = matches!(request.kind, ClientKind::Produce { .. });
        let checked = if produces { Ok(()) } else { self.check_epoch(request.epoch) };
        let end = self.log.end();
        if let Role::Follower(following) = &self.role
            && let ClientKind::Read { from } = request.kind
        {
            return match checked {
                Ok(()) => {
                    let response = self.read_as_follower(from, following.agrees);
                    context.reply_in(following.epoch, request, response);
                }
                Err(refusal) => refuse(context, request, refusal),
            };
        }
        let Role::Leader(leading) = &mut self.role else {
            return refuse(context, request, ApiError::NotLeader);
        };
        if let Err(refusal) = checked {
            return refuse(context, request, refusal);
        }
        let core = &mut leading.core;
        let alone_at_risk = core.is_alone() && unclean;
        match request.kind {
            ClientKind::Produce { acks_all } => {
                let replicated = core.committed.replicas.len() > 1;
                if fenced && replicated && (!acks_all || alone_at_risk) && !mutated(Mutation::E6NoDeadline) {
                    return refuse(context, request, ApiError::NotLeader); // rule L12
                }
                if !acks_all && core.refuses_unreplicated_writes() {
                    return refuse(context, request, ApiError::NotLeader); // rule L15
                }
                if acks_all && !core.has_min_isr() {
                    return refuse(context, request, ApiError::NotEnoughReplicas); // rule L7
                }
                if acks_all {
                    let isr = (core.isr_size(), core.min_isr());
                    context.facts.push(Observation::Taken { partition: self.partition, isr });
                }
                if fenced && replicated && !acks_all {
                    context.facts.push(Observation::TakenLate { partition: self.partition });
                }
                self.history.has_unreplicated_writes |= !acks_all;
                let epoch = core.epoch;
                self.write(Write::Lead { epoch, request, acks_all }, context);
            }
            ClientKind::Read { from } => {
                let beyond = from > self.high_watermark && mutated(Mutation::C3OutOfRange);
                if from > end || beyond {
                    let response = ClientResponse::Failed(ApiError::OffsetOutOfRange);
                    return context.reply_of(core, request, response); // rule C3
                }
                // rule C1
                let records = self.log.read(from, self.high_watermark, FETCH_MAX);
                let values = records.into_iter().map(|(_, value)| value).collect();
                context.reply_of(core, request, ClientResponse::Read { from, values });
            }
            ClientKind::Latest => {
                if self.high_watermark < core.epoch_start && !mutated(Mutation::C2Early) {
                    return refuse(context, request, ApiError::OffsetNotAvailable); // rule C2
                }
                let epoch = core.epoch;
                let response = ClientResponse::Latest { offset: self.high_watermark, epoch };
                context.reply_of(core, request, response);
            }
        }
    }

    /// The answer to a consumer that reads from this follower (KIP-392).
    fn read_as_follower(&self, from: Offset, agrees: bool) -> ClientResponse {
        let held = ReplicaOffsets {
            start: Offset::ZERO,
            high_watermark: self.high_watermark,
            end: self.log.end(),
            leader_start: agrees.then_some(Offset::ZERO),
            in_sync: self.in_sync,
        };
        match replica_selector::as_follower(held, from) {
            FollowerResponse::Records => {
                let records = self.log.read(from, self.high_watermark, FETCH_MAX);
                ClientResponse::Read { from, values: records.into_iter().map(|(_, value)| value).collect() }
            }
            FollowerResponse::NotAvailable => ClientResponse::Failed(ApiError::OffsetNotAvailable),
            FollowerResponse::OutOfRange => ClientResponse::Failed(ApiError::OffsetOutOfRange),
        }
    }
}
