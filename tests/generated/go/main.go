// Pushes, pops and acknowledges a message with a client that openapi-generator wrote.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"

	"github.com/example/queen"
)

func must[T any](value T, _ *http.Response, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	config := queen.NewConfiguration()
	config.Servers = queen.ServerConfigurations{{URL: os.Getenv("QUEEN_URL")}}
	client, ctx := queen.NewAPIClient(config), context.Background()

	options := queen.NewQueueOptionsRequest()
	options.SetPreset("recommended")
	configure := queen.NewConfigureRequest("go")
	configure.SetOptions(*options)
	configured := must(client.QueuesAPI.Configure(ctx).ConfigureRequest(*configure).Execute())
	fmt.Println("retry limit:", configured.Options.RetryLimit)

	item := queen.NewPushRequestItem(map[string]any{"id": 7}, "go")
	item.SetHeaders(map[string]string{"type": "order"})
	push := queen.NewPushRequest([]queen.PushRequestItem{*item})
	pushed := must(client.MessagesAPI.Push(ctx).PushRequest(*push).Execute())
	fmt.Println("push:", (*pushed.ArrayOfPushed)[0].Status)

	pop := client.MessagesAPI.PopQueue(ctx, "go").ConsumerGroup("billing")
	message := must(pop.Execute()).Messages[0]
	fmt.Println("pop:", message.Headers["type"], message.Data.(map[string]any)["id"])

	ack := queen.NewAckRequest()
	ack.SetTransactionId(message.TransactionId)
	ack.SetPartitionId(message.PartitionId)
	ack.SetLeaseId(message.LeaseId)
	ack.SetConsumerGroup(message.ConsumerGroup)
	acked := must(client.MessagesAPI.Ack(ctx).AckRequest(*ack).Execute())
	fmt.Println("ack:", (*acked.ArrayOfAcknowledged)[0].Success)
	fmt.Println("empty:", must(pop.Execute()) == nil)

	incr := queen.NewKvOperation("go", "incr")
	incr.SetKey("orders")
	incr.SetDelta(1)
	incr.SetForever(true)
	transaction := queen.TransactionRequest{Kv: []queen.KvOperation{*incr}}
	committed := must(client.TransactionsAPI.Transaction(ctx).TransactionRequest(transaction).Execute())
	fmt.Println("transaction:", committed.Results[0].GetApplied())
}
