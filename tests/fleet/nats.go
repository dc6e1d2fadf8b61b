//go:build linux

package main

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const natsConfig = `server_name: node%d
listen: "127.0.0.1:%s"
jetstream { store_dir: %q, sync_interval: always }
cluster { name: fleet, listen: "127.0.0.1:%s", routes: ["nats://127.0.0.1:%s", "nats://127.0.0.1:%s"] }
`

func startNATS(ctx context.Context, at *site) (urls []string, err error) {
	ports := freePorts(6)
	for n := range 3 {
		config := fmt.Sprintf(natsConfig, n, ports[n], at.path("node", n), ports[3+n], ports[3+(n+1)%3], ports[3+(n+2)%3])
		if err := at.start(at.command(nil, "nats-server", "-c", at.write(fmt.Sprint(n, ".conf"), config))); err != nil {
			return nil, err
		}
		urls = append(urls, "nats://127.0.0.1:"+ports[n])
	}
	var c client
	if err := await(ctx, patience, func() error { c, err = connectNATS(urls, load{}); return err }); err != nil {
		return nil, err
	}
	js := c.(natsClient)
	defer js.Conn().Close()
	for _, queue := range queueNames(queueCount) {
		err := await(ctx, patience, func() error {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			defer cancel()
			// Like Queen, it keeps completed jobs. A work queue would also have to delete each.
			stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: queue, Storage: jetstream.FileStorage, Replicas: 3})
			if err == nil {
				_, err = stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy})
			}
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return urls, nil
}

type natsClient struct{ jetstream.JetStream }

func connectNATS(urls []string, _ load) (client, error) {
	connection, err := nats.Connect(strings.Join(urls, ","))
	if err != nil {
		return nil, err
	}
	js, err := jetstream.New(connection, jetstream.WithDefaultTimeout(patience))
	return natsClient{js}, err
}

func (c natsClient) push(ctx context.Context, queue string, j job) error {
	_, err := c.Publish(ctx, queue, j.encode(), jetstream.WithMsgID(fmt.Sprint(j.N)))
	return err
}

func (c natsClient) work(queues []string, handlers int, handle func(job)) (func(), error) {
	var running sync.WaitGroup
	var pulls []jetstream.ConsumeContext
	for _, queue := range queues {
		consumer, err := c.Consumer(context.Background(), queue, "workers")
		if err != nil {
			return nil, err
		}
		slots := make(chan struct{}, handlers)
		pull, err := consumer.Consume(func(message jetstream.Msg) {
			slots <- struct{}{}
			running.Go(func() {
				handle(decode(message.Data()))
				must(message.Ack())
				<-slots
			})
		}, jetstream.PullMaxMessages(prefetch*handlers))
		if err != nil {
			return nil, err
		}
		pulls = append(pulls, pull)
	}
	return func() {
		for _, pull := range pulls {
			pull.Stop()
		}
		running.Wait()
		must(c.Conn().Flush())
	}, nil
}
