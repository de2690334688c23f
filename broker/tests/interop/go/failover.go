package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// An application for failover.py, which describes its arguments and output.
func failover(addresses, topic, mode string) {
	settings := []kgo.Opt{kgo.SeedBrokers(strings.Split(addresses, ",")...), kgo.ConsumerGroup(topic), kgo.ConsumeTopics(topic), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if mode == "tuned" {
		settings = append(settings,
			kgo.RequestTimeoutOverhead(200*time.Millisecond),
			kgo.ProduceRequestTimeout(2*time.Second),
			kgo.DialTimeout(500*time.Millisecond),
			kgo.MetadataMinAge(100*time.Millisecond),
			kgo.MetadataMaxAge(250*time.Millisecond),
			kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }))
	}
	client, err := kgo.NewClient(settings...)
	must(err)
	ctx := context.Background()
	go func() {
		for {
			client.PollFetches(ctx).EachRecord(func(r *kgo.Record) { fmt.Println(r.Partition, r.Offset, string(r.Value)) })
		}
	}()
	for number := 0; ; number++ {
		for partition := range int32(3) {
			client.Produce(ctx, &kgo.Record{Topic: topic, Partition: partition, Value: []byte(strconv.Itoa(number))}, nil)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
