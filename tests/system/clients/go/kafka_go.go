package main

import (
	"context"
	"fmt"
	"strconv"

	"github.com/segmentio/kafka-go"
)

// readWithKafkaGo prints the offsets of the first records in partition 0, as segmentio/kafka-go reads them.
// The arguments are the address of a broker, the topic, and the number of records.
func readWithKafkaGo(args []string) error {
	count, err := strconv.Atoi(args[2])
	if err != nil {
		return err
	}
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{args[0]}, Topic: args[1]})
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for range count {
		record, err := reader.ReadMessage(ctx)
		if err != nil {
			return err
		}
		fmt.Println(record.Offset)
	}
	return nil
}
