package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Copies records in transactions; transform.py says what is printed.
func transform(address, input, output string) {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	for ctx.Err() == nil {
		if err := copied(ctx, address, input, output); err != nil {
			fmt.Printf("anew %q\n", err.Error())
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
	// Otherwise it introduces itself with its first record, and until then nobody aborts what it left open when it was here before: the
	// group's offsets wait for that, and so would it.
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
		// What was read is read again if this does not commit.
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
