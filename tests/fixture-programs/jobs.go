// Writes the jobs of a fixture with a released Go library. Its argument is the queue.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

const lifetime = 2_000_000_000 * time.Second

type order struct {
	Order int `json:"order"`
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(queen.FromEnv(queen.Options{}))
	ship := queen.Kind[order, string]{Name: "ship", Queue: os.Args[1], Key: func(order) string { return "acme" }}
	bill := ship
	bill.Name = "bill"
	bill.Partition = func(it order) string { return strconv.Itoa(it.Order) }
	for _, kind := range []queen.Kind[order, string]{bill, ship} {
		must(kind.Enqueue(ctx, client, order{7}, queen.EnqueueOptions{ID: kind.Name + "-waiting"}))
		must(kind.Enqueue(ctx, client, order{8}, queen.EnqueueOptions{ID: kind.Name + "-delayed", When: queen.After(lifetime)}))
		must(kind.Schedule(ctx, client, kind.Name+"-yearly", "0 0 1 1 *", "UTC", order{10}))
		kind.Debounce = func(it order) string { return "order/" + strconv.Itoa(it.Order) }
		kind.Delay, kind.MaxWait = lifetime, lifetime
		must(kind.Enqueue(ctx, client, order{9}, queen.EnqueueOptions{ID: kind.Name + "-debounced"}))
	}
}
