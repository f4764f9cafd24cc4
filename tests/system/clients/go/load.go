package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Records without an answer, at most.
const underWayMax = 5_000

// A record as it was acknowledged or read.
type place struct{ offset, producer, number int64 }

// Consecutive numbers of one producer at consecutive offsets.
type run struct {
	Offset   int64 `json:"offset"`
	Producer int64 `json:"producer"`
	First    int64 `json:"first"`
	Count    int64 `json:"count"`
}

// load produces and reads while brokers die, as tests/system/cluster/librdkafka.py does, with the same arguments, commands and output:
//
//	load all BOOTSTRAP TOPIC PARTITIONS FIRST_PRODUCER PER_SECOND RACK
type load struct {
	topic      string
	partitions int32
	first      int64
	out        *bufio.Writer
	// Guards everything below.
	mutex    sync.Mutex
	changed  *sync.Cond
	underWay int
	acked    map[int32][]place
	position map[int32]int64
}

func runLoad(arguments []string) error {
	partitions, err := strconv.ParseInt(arguments[3], 10, 32)
	if err != nil {
		return err
	}
	first, err := strconv.ParseInt(arguments[4], 10, 64)
	if err != nil {
		return err
	}
	perSecond, err := strconv.ParseFloat(arguments[5], 64)
	if err != nil {
		return err
	}
	l := &load{
		topic: arguments[2], partitions: int32(partitions), first: first, out: bufio.NewWriterSize(os.Stdout, 1<<16),
		acked: map[int32][]place{}, position: map[int32]int64{},
	}
	l.changed = sync.NewCond(&l.mutex)
	bootstrap := kgo.SeedBrokers(strings.Split(arguments[1], ",")...)
	// By default, franz-go takes a broker that dies before its first answer on a connection for a wrong configuration.
	retries := kgo.AlwaysRetryEOF()
	// The checker's own reader (tests/harness/src/load/reader.rs) reads records as they are.
	producer, err := kgo.NewClient(bootstrap, retries, kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	start := map[int32]kgo.Offset{}
	for partition := range l.partitions {
		start[partition] = kgo.NewOffset().At(0)
	}
	consumer, err := kgo.NewClient(bootstrap, retries, kgo.Rack(arguments[6]), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{l.topic: start}))
	if err != nil {
		return err
	}
	commands := make(chan string)
	go func() {
		defer close(commands)
		for in := bufio.NewScanner(os.Stdin); in.Scan(); {
			commands <- in.Text()
		}
	}()
	go l.read(consumer)
	return l.serve(producer, perSecond, commands)
}

// serve sends what is due until it is asked to stop, and ends with the commands.
func (l *load) serve(producer *kgo.Client, perSecond float64, commands <-chan string) error {
	client := fmt.Sprintf("franz-go-%d", l.first)
	l.write(client, "client", answer{"program": "franz-go " + version()})
	for partition := range l.partitions {
		l.write(client, "producer", answer{"producer": l.first + int64(partition), "idempotent": true})
	}
	begun, sent, next := time.Now(), int64(0), int64(0)
	ticks := time.NewTicker(10 * time.Millisecond)
	for sending := true; ; {
		select {
		case <-ticks.C:
			if !sending {
				continue
			}
			due := int64(time.Since(begun).Seconds()*perSecond) - sent
			if due > 0 && l.hasRoom() {
				share := (min(due, 200) + int64(l.partitions) - 1) / int64(l.partitions)
				l.send(client, producer, next, share)
				next += share
			}
			// What could not be sent in time is not caught up with.
			sent += max(due, 0)
			l.noteAcked(client)
		case command, open := <-commands:
			switch {
			case !open:
				return nil
			case command == "stop":
				sending = false
				if err := producer.Flush(context.Background()); err != nil {
					return err
				}
				l.noteAcked(client)
				l.done("stop")
			case strings.HasPrefix(command, "drain "):
				var ends map[int32]int64
				if err := json.Unmarshal([]byte(strings.TrimPrefix(command, "drain ")), &ends); err != nil {
					return err
				}
				l.readTo(ends)
				l.done("drain")
			default:
				return fmt.Errorf("unknown command %q", command)
			}
		}
	}
}

func (l *load) hasRoom() bool {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.underWay < underWayMax
}

// send produces the numbers first .. first+count to every partition.
func (l *load) send(client string, producer *kgo.Client, first, count int64) {
	for partition := range l.partitions {
		id := l.first + int64(partition)
		l.writeSend(client, "invoke", partition, answer{"first": first, "count": count})
		for number := first; number < first+count; number++ {
			l.mutex.Lock()
			l.underWay++
			l.mutex.Unlock()
			value := fmt.Appendf(nil, "%d/%d/%s", id, number, strings.Repeat("w", 60))
			record := &kgo.Record{Topic: l.topic, Partition: partition, Value: value}
			producer.Produce(context.Background(), record, func(record *kgo.Record, err error) {
				l.mutex.Lock()
				l.underWay--
				if err == nil && record.Offset >= 0 {
					l.acked[partition] = append(l.acked[partition], place{record.Offset, id, number})
				}
				l.mutex.Unlock()
				if err != nil {
					l.write(client, "error", answer{"why": fmt.Sprintf("delivery to %d: %v", partition, err)})
					l.writeSend(client, "unknown", partition, answer{"first": number, "count": 1, "why": err.Error()})
				} else if record.Offset < 0 {
					// DUPLICATE_SEQUENCE_NUMBER: it is there, and the broker has forgotten where.
					l.writeSend(client, "ok", partition, answer{"first": number, "count": 1})
				}
			})
		}
	}
}

func (l *load) noteAcked(client string) {
	l.mutex.Lock()
	acked := l.acked
	l.acked = map[int32][]place{}
	l.mutex.Unlock()
	for partition, places := range acked {
		for _, one := range fold(places) {
			l.writeSend(client, "ok", partition, answer{"first": one.First, "count": one.Count, "offset": one.Offset})
		}
	}
	l.flush()
}

func (l *load) read(consumer *kgo.Client) {
	client := fmt.Sprintf("franz-go-reader-%d", l.first)
	l.write(client, "client", answer{"program": "franz-go " + version()})
	for partition := range l.partitions {
		l.write(client, "assign", answer{"partition": partition, "offset": 0})
	}
	for {
		fetches := consumer.PollFetches(context.Background())
		fetches.EachError(func(_ string, partition int32, err error) {
			// Lost records, or an offset out of range: a user would have to decide what to do.
			var lost *kgo.ErrDataLoss
			if errors.As(err, &lost) || partition >= 0 {
				l.write(client, "error", answer{"why": fmt.Sprintf("consume %d: %v", partition, err)})
			}
		})
		fetches.EachPartition(func(fetched kgo.FetchTopicPartition) {
			if len(fetched.Records) > 0 {
				l.note(client, fetched.Partition, fetched.Records)
			}
		})
		l.flush()
	}
}

func (l *load) note(client string, partition int32, records []*kgo.Record) {
	places := make([]place, 0, len(records))
	for _, record := range records {
		parts := strings.SplitN(string(record.Value), "/", 3)
		producer, _ := strconv.ParseInt(parts[0], 10, 64)
		number, _ := strconv.ParseInt(parts[1], 10, 64)
		places = append(places, place{record.Offset, producer, number})
	}
	l.write(client, "poll", answer{"partition": partition, "runs": fold(places)})
	l.mutex.Lock()
	l.position[partition] = records[len(records)-1].Offset + 1
	l.mutex.Unlock()
	l.changed.Broadcast()
}

// readTo waits until every partition is read to its end.
func (l *load) readTo(ends map[int32]int64) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for partition, end := range ends {
		for l.position[partition] < end {
			l.changed.Wait()
		}
	}
}

func fold(places []place) []run {
	runs := []run{}
	for _, at := range places {
		if len(runs) > 0 {
			last := &runs[len(runs)-1]
			if last.Producer == at.producer && last.Offset+last.Count == at.offset && last.First+last.Count == at.number {
				last.Count++
				continue
			}
		}
		runs = append(runs, run{at.offset, at.producer, at.number, 1})
	}
	return runs
}

func (l *load) writeSend(client, state string, partition int32, more answer) {
	more["state"], more["partition"], more["producer"] = state, partition, l.first+int64(partition)
	l.write(client, "send", more)
}

func (l *load) write(client, op string, more answer) {
	more["at"], more["client"], more["op"] = time.Now().UnixMilli(), client, op
	line, err := json.Marshal(more)
	if err != nil {
		panic(err)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	fmt.Fprintf(l.out, "%s\n", line)
}

func (l *load) done(what string) {
	l.mutex.Lock()
	fmt.Fprintf(l.out, "{\"done\": %q}\n", what)
	l.mutex.Unlock()
	l.flush()
}

func (l *load) flush() {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.out.Flush()
}
