// Produces, transforms in a transaction and commits with franz-go. Prints "disrupt" where the test may move the leadership.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const count = 100

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func take(ctx context.Context, poll func(context.Context) kgo.Fetches) []*kgo.Record {
	var records []*kgo.Record
	for len(records) < count {
		fetches := poll(ctx)
		check(fetches.Err())
		records = append(records, fetches.Records()...)
	}
	return records
}

func disrupt() {
	fmt.Println("disrupt")
	_, err := bufio.NewReader(os.Stdin).ReadString('\n')
	check(err)
}

func main() {
	seeds, input, output := kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), os.Args[2], os.Args[3]
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	producer, err := kgo.NewClient(seeds, kgo.DefaultProduceTopic(input))
	check(err)
	for number := range count {
		check(producer.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint(number))).FirstErr())
	}

	session, err := kgo.NewGroupTransactSession(seeds, kgo.TransactionalID(input), kgo.ConsumerGroup(input), kgo.ConsumeTopics(input))
	check(err)
	records := take(ctx, session.PollFetches)
	check(session.Begin())
	for _, record := range records {
		check(session.ProduceSync(ctx, &kgo.Record{Topic: output, Value: record.Value}).FirstErr())
	}
	committed, err := session.End(ctx, kgo.TryCommit)
	check(err)
	if !committed {
		log.Panic("the transaction was aborted")
	}
	session.Close()

	reader, err := kgo.NewClient(seeds, kgo.ConsumerGroup(output), kgo.ConsumeTopics(output), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	check(err)
	for number, record := range take(ctx, reader.PollFetches) {
		if string(record.Value) != fmt.Sprint(number) {
			log.Panicf("record %d is %q", number, record.Value)
		}
	}
	disrupt()
	check(reader.CommitUncommittedOffsets(ctx))
	reader.Close()
}
