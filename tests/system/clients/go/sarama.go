package main

import (
	"context"
	"fmt"

	"github.com/IBM/sarama"
)

// sarama: a third client in Go. It only runs the commands about transactions.
type saramaLibrary struct{ bootstrap []string }

func newSarama(bootstrap string) saramaLibrary { return saramaLibrary{[]string{bootstrap}} }

func (l saramaLibrary) config() *sarama.Config {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	return config
}

type saramaProducer struct{ sarama.SyncProducer }

func (l saramaLibrary) open(_ context.Context, c *command) (transactional, error) {
	config := l.config()
	config.Producer.Transaction.ID = c.ID
	config.Producer.Transaction.Timeout = transactionTimeout
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	config.Net.MaxOpenRequests = 1
	producer, err := sarama.NewSyncProducer(l.bootstrap, config)
	return saramaProducer{producer}, err
}

func (p saramaProducer) begin() error { return p.BeginTxn() }

func (p saramaProducer) write(_ context.Context, topic string, partitions int32, numbers []int) error {
	messages := make([]*sarama.ProducerMessage, len(numbers))
	for i, number := range numbers {
		value := sarama.StringEncoder(fmt.Sprint(number))
		messages[i] = &sarama.ProducerMessage{Topic: topic, Partition: int32(number) % partitions, Value: value}
	}
	if err := p.SendMessages(messages); err != nil {
		if failed, ok := err.(sarama.ProducerErrors); ok {
			return failed[0].Err
		}
		return err
	}
	return nil
}

func (p saramaProducer) end(_ context.Context, commit bool) error {
	if commit {
		return p.CommitTxn()
	}
	return p.AbortTxn()
}

// A member of a group that passes on the records of all its partitions.
type saramaMember struct {
	sessions chan sarama.ConsumerGroupSession
	records  chan numbered
}

func (m saramaMember) Setup(session sarama.ConsumerGroupSession) error {
	m.sessions <- session
	return nil
}

func (saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m saramaMember) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		m.records <- numbered{message.Partition, message.Offset, numberOf(message.Value)}
	}
	return nil
}

func (l saramaLibrary) copy(ctx context.Context, c *command) error {
	producer, err := l.open(ctx, c)
	if err != nil {
		return err
	}
	defer producer.(saramaProducer).Close()
	group, err := sarama.NewConsumerGroup(l.bootstrap, c.Group, l.config())
	if err != nil {
		return err
	}
	defer group.Close()
	member := saramaMember{make(chan sarama.ConsumerGroupSession, 1), make(chan numbered, c.Count)}
	ended := make(chan error, 1)
	go func() { ended <- group.Consume(ctx, []string{c.Topic}, member) }()
	var session sarama.ConsumerGroupSession
	select {
	case session = <-member.sessions:
	case err := <-ended:
		return fmt.Errorf("the member did not join: %w", err)
	}
	numbers := make([]int, c.Count)
	next := map[int32]*sarama.PartitionOffsetMetadata{}
	for i := range numbers {
		select {
		case r := <-member.records:
			numbers[i] = r.number
			next[r.partition] = &sarama.PartitionOffsetMetadata{Partition: r.partition, Offset: r.offset + 1, LeaderEpoch: -1}
		case <-ctx.Done():
			return fmt.Errorf("%d of %d records: %w", i, c.Count, ctx.Err())
		}
	}
	if err := producer.begin(); err != nil {
		return err
	}
	if err := producer.write(ctx, c.To, c.Partitions, numbers); err != nil {
		return err
	}
	offsets := map[string][]*sarama.PartitionOffsetMetadata{}
	for _, offset := range next {
		offsets[c.Topic] = append(offsets[c.Topic], offset)
	}
	metadata := sarama.NewConsumerGroupMetadataFromSession(session, c.Group, nil)
	if err := producer.(saramaProducer).AddOffsetsToTxnWithGroupMetadata(offsets, metadata); err != nil {
		return err
	}
	return producer.end(ctx, c.Outcome == "commit")
}

func (l saramaLibrary) read(ctx context.Context, c *command) ([]numbered, error) {
	config := l.config()
	if !c.Committed {
		config.Consumer.IsolationLevel = sarama.ReadUncommitted
	}
	consumer, err := sarama.NewConsumer(l.bootstrap, config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	messages := make(chan *sarama.ConsumerMessage)
	for partition := range c.Partitions {
		part, err := consumer.ConsumePartition(c.Topic, partition, sarama.OffsetOldest)
		if err != nil {
			return nil, err
		}
		defer part.AsyncClose()
		go func() {
			for message := range part.Messages() {
				messages <- message
			}
		}()
	}
	records := []numbered{}
	for len(records) < c.Count {
		select {
		case m := <-messages:
			records = append(records, numbered{m.Partition, m.Offset, numberOf(m.Value)})
		case <-ctx.Done():
			return nil, fmt.Errorf("%d of %d records: %w", len(records), c.Count, ctx.Err())
		}
	}
	return records, nil
}
