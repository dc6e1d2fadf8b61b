//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"

	amqp "github.com/rabbitmq/amqp091-go"
)

const rabbitConfig = `listeners.tcp.default = 127.0.0.1:%s
distribution.listener.interface = 127.0.0.1
quorum_queue.commands_soft_limit = 512
log.console = true
log.console.level = warning
cluster_formation.peer_discovery_backend = classic_config
cluster_formation.classic_config.nodes.1 = node0@localhost
cluster_formation.classic_config.nodes.2 = node1@localhost
cluster_formation.classic_config.nodes.3 = node2@localhost
`

func startRabbit(ctx context.Context, at *site) (urls []string, err error) {
	ports := freePorts(7)
	at.write(".erlang.cookie", rand.Text())
	if err := at.start(at.command(nil, "epmd", "-address", "127.0.0.1", "-port", ports[6])); err != nil {
		return nil, err
	}
	for n := range 3 {
		env := []string{
			fmt.Sprintf("RABBITMQ_NODENAME=node%d@localhost", n), "RABBITMQ_DIST_PORT=" + ports[3+n],
			"RABBITMQ_MNESIA_BASE=" + at.path("node", n), "RABBITMQ_LOG_BASE=" + at.path("log"),
			"RABBITMQ_CONFIG_FILE=" + at.write(fmt.Sprint(n, ".conf"), fmt.Sprintf(rabbitConfig, ports[n])),
			"RABBITMQ_ENABLED_PLUGINS_FILE=" + at.write(fmt.Sprint(n, ".plugins"), "[].\n"),
			"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + ports[6],
			// Schedulers that spin would take the shared cores from the other nodes.
			"ERL_FLAGS=+sbwt none +sbwtdcpu none +sbwtdio none -kernel inet_dist_use_interface {127,0,0,1}",
		}
		if err := at.start(at.command(env, "rabbitmq-server")); err != nil {
			return nil, err
		}
		urls = append(urls, "amqp://127.0.0.1:"+ports[n])
	}
	var channels []*amqp.Channel
	for n := range urls {
		var c client
		if err := await(ctx, 5*patience, func() error { c, err = connectRabbit(urls[n:], load{}); return err }); err != nil {
			return nil, err
		}
		defer c.(rabbitClient).Close()
		channels = append(channels, c.(rabbitClient).pushes)
	}
	// The first node leads all queues, and the clients connect to it.
	options := amqp.Table{"x-queue-type": "quorum", "x-quorum-initial-group-size": 3, "x-queue-leader-locator": "client-local"}
	for _, queue := range queueNames(queueCount) {
		if _, err := channels[0].QueueDeclare(queue, true, false, false, false, options); err != nil {
			return nil, err
		}
	}
	for _, channel := range channels {
		if _, err := channel.QueueDeclarePassive(queueNames(1)[0], true, false, false, false, nil); err != nil {
			return nil, fmt.Errorf("the nodes are not one cluster: %w", err)
		}
	}
	return urls, nil
}

type rabbitClient struct {
	*amqp.Connection
	pushes *amqp.Channel
}

func connectRabbit(urls []string, _ load) (client, error) {
	connection, err := amqp.Dial(urls[0])
	if err != nil {
		return nil, err
	}
	channel, err := connection.Channel()
	if err != nil {
		return nil, err
	}
	return rabbitClient{connection, channel}, channel.Confirm(false)
}

func (c rabbitClient) push(ctx context.Context, queue string, j job) error {
	message := amqp.Publishing{DeliveryMode: amqp.Persistent, Body: j.encode()}
	confirmation, err := c.pushes.PublishWithDeferredConfirmWithContext(ctx, "", queue, false, false, message)
	if err == nil && !confirmation.Wait() {
		return errors.New("the broker refused a push")
	}
	return err
}

func (c rabbitClient) work(queues []string, handlers int, handle func(job)) (func(), error) {
	channel, err := c.Channel()
	if err != nil {
		return nil, err
	}
	if err := channel.Qos(prefetch*handlers, 0, false); err != nil {
		return nil, err
	}
	var running sync.WaitGroup
	for _, queue := range queues {
		deliveries, err := channel.Consume(queue, queue, false, false, false, false, nil)
		if err != nil {
			return nil, err
		}
		for range handlers {
			running.Go(func() {
				for delivery := range deliveries {
					handle(decode(delivery.Body))
					must(delivery.Ack(false))
				}
			})
		}
	}
	return func() {
		for _, queue := range queues {
			must(channel.Cancel(queue, false))
		}
		running.Wait()
		must(errors.Join(channel.Close(), c.Close()))
	}, nil
}
