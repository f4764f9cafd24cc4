package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A record of a topic whose values are numbers.
type numbered struct {
	partition int32
	offset    int64
	number    int
}

// A transactional producer of one of the libraries.
type transactional interface {
	begin() error
	// Writes numbers to the partitions in turn and waits until all are acknowledged.
	write(ctx context.Context, topic string, partitions int32, numbers []int) error
	end(ctx context.Context, commit bool) error
}

// What a library fills in for the commands about transactions, which `transactions/mod.rs` describes.
type library interface {
	open(ctx context.Context, c *command) (transactional, error)
	copy(ctx context.Context, c *command) error
	read(ctx context.Context, c *command) ([]numbered, error)
}

type transactions struct {
	library
	producers map[string]transactional
	begun     map[string]bool
}

func newTransactions(of library) *transactions {
	return &transactions{library: of, producers: map[string]transactional{}, begun: map[string]bool{}}
}

func (t *transactions) run(ctx context.Context, c *command) (answer, error) {
	switch c.Do {
	case "transaction_open":
		producer, err := t.open(ctx, c)
		t.producers[c.Producer] = producer
		return answer{}, err
	case "transaction_send":
		if !t.begun[c.Producer] {
			if err := t.producers[c.Producer].begin(); err != nil {
				return nil, err
			}
			t.begun[c.Producer] = true
		}
		numbers := make([]int, c.Count)
		for i := range numbers {
			numbers[i] = c.First + i
		}
		return answer{}, t.producers[c.Producer].write(ctx, c.Topic, c.Partitions, numbers)
	case "transaction_end":
		t.begun[c.Producer] = false
		return answer{}, t.producers[c.Producer].end(ctx, c.Outcome == "commit")
	case "transaction_copy":
		return answer{}, t.copy(ctx, c)
	case "read_numbers":
		records, err := t.read(ctx, c)
		numbers := make([][]int, c.Partitions)
		for partition := range numbers {
			numbers[partition] = []int{} // not null in JSON
		}
		for _, r := range records {
			numbers[r.partition] = append(numbers[r.partition], r.number)
		}
		return answer{"numbers": numbers}, err
	default:
		return answer{"unsupported": true}, nil
	}
}

func numberOf(value []byte) int {
	number, err := strconv.Atoi(string(value))
	if err != nil {
		panic(err)
	}
	return number
}

type franz struct{ bootstrap string }

type franzProducer struct{ *kgo.Client }

// Longer than any test, for transactions whose timeout is not the subject.
const transactionTimeout = 10 * time.Minute

func (f franz) options(id string) []kgo.Opt {
	return []kgo.Opt{kgo.SeedBrokers(f.bootstrap), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionalID(id), kgo.TransactionTimeout(transactionTimeout)}
}

func (f franz) open(ctx context.Context, c *command) (transactional, error) {
	options := f.options(c.ID)
	if c.TimeoutMs > 0 {
		options = append(options, kgo.TransactionTimeout(time.Duration(c.TimeoutMs)*time.Millisecond))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	// Otherwise the first record requests the producer id.
	_, _, err = client.ProducerID(ctx)
	return franzProducer{client}, err
}

func (p franzProducer) begin() error { return p.BeginTransaction() }

func (p franzProducer) write(ctx context.Context, topic string, partitions int32, numbers []int) error {
	records := make([]*kgo.Record, len(numbers))
	for i, number := range numbers {
		records[i] = &kgo.Record{Topic: topic, Partition: int32(number) % partitions, Value: fmt.Append(nil, number)}
	}
	return p.ProduceSync(ctx, records...).FirstErr()
}

func (p franzProducer) end(ctx context.Context, commit bool) error {
	return p.EndTransaction(ctx, kgo.TransactionEndTry(commit))
}

func (f franz) copy(ctx context.Context, c *command) error {
	session, err := kgo.NewGroupTransactSession(append(f.options(c.ID), kgo.ConsumerGroup(c.Group), kgo.ConsumeTopics(c.Topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	if err != nil {
		return err
	}
	defer session.Close()
	records, err := atLeast(ctx, c.Count, session.PollFetches)
	if err != nil {
		return err
	}
	if err := session.Begin(); err != nil {
		return err
	}
	numbers := make([]int, len(records))
	for i, r := range records {
		numbers[i] = r.number
	}
	if err := (franzProducer{session.Client()}).write(ctx, c.To, c.Partitions, numbers); err != nil {
		return err
	}
	// It adds the offsets of all polled records if it commits.
	commit := c.Outcome == "commit"
	committed, err := session.End(ctx, kgo.TransactionEndTry(commit))
	if err == nil && committed != commit {
		err = fmt.Errorf("committed: %t", committed)
	}
	return err
}

func (f franz) read(ctx context.Context, c *command) ([]numbered, error) {
	level := kgo.ReadUncommitted()
	if c.Committed {
		level = kgo.ReadCommitted()
	}
	start := map[int32]kgo.Offset{}
	for partition := range c.Partitions {
		start[partition] = kgo.NewOffset().AtStart()
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(f.bootstrap), kgo.FetchIsolationLevel(level),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{c.Topic: start}))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	return atLeast(ctx, c.Count, client.PollFetches)
}

func atLeast(ctx context.Context, count int, poll func(context.Context) kgo.Fetches) ([]numbered, error) {
	records := []numbered{}
	for len(records) < count {
		fetches := poll(ctx)
		if err := ctx.Err(); err != nil {
			return nil, fmt.Errorf("%d of %d records: %w", len(records), count, err)
		}
		if failed := fetches.Errors(); len(failed) > 0 {
			return nil, failed[0].Err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			records = append(records, numbered{r.Partition, r.Offset, numberOf(r.Value)})
		})
	}
	return records, nil
}
