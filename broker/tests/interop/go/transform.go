package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Copies records in transactions. See transform.py for the output.
func transform(address, input, output string) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	for ctx.Err() == nil {
		if err := copied(ctx, address, input, output); err != nil {
			fmt.Printf("restarting %q\n", err.Error())
			time.Sleep(50 * time.Millisecond)
		}
	}
}

func copied(ctx context.Context, address, input, output string) error {
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(address), kgo.TransactionalID(output), kgo.ConsumerGroup(output), kgo.InstanceID(output), kgo.ConsumeTopics(input), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 50 * time.Millisecond }))
	if err != nil {
		return err
	}
	defer session.Close()
	// Initialize the producer id now instead of on the first record. That aborts a transaction left open by the
	// previous run, which would block fetching the group's offsets.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return err
	}
	for at := 1; ctx.Err() == nil; at++ {
		fetches := session.PollFetches(ctx)
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		failure := kgo.AbortingFirstErrPromise(session.Client())
		fetches.EachRecord(func(r *kgo.Record) {
			session.Produce(context.Background(), &kgo.Record{Topic: output, Partition: r.Partition, Key: r.Key, Value: r.Value}, failure.Promise())
		})
		// Unless the transaction commits, the records are read again.
		isCommitted, err := session.End(context.Background(), kgo.TransactionEndTry(failure.Err() == nil && at%10 != 0))
		if err != nil {
			return err
		}
		if isCommitted {
			fmt.Println("committed")
		}
	}
	return nil
}
