package schedule_test

import (
	"context"
	"fmt"
	"log"
	"sync"

	"github.com/fingerpost/fingerpost/agent/schedule"
)

// Higher priorities run first, and within a priority the namespaces take turns.
func ExampleScheduler() {
	scheduler := schedule.New(schedule.Options{Limits: schedule.Limits{Collect: 1}})
	var jobs []*schedule.Job
	submit := func(priority schedule.Priority, namespace, name string) {
		jobs = append(jobs, scheduler.Submit(schedule.Collect, priority, namespace, func(context.Context) {
			fmt.Println(namespace, name)
		}))
	}
	submit(schedule.Normal, "shop", "cart")
	submit(schedule.Normal, "shop", "stock")
	submit(schedule.Normal, "bank", "ledger")
	submit(schedule.High, "mail", "sender")

	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { scheduler.Run(ctx) })
	for _, job := range jobs {
		<-job.Done()
	}
	stop()
	running.Wait()
	// Output:
	// mail sender
	// shop cart
	// bank ledger
	// shop stock
}

// A flag overrides an environment variable.
func ExampleResolveLimits() {
	env := map[string]string{schedule.EnvCollect: "8", schedule.EnvTranscode: "1"}
	limits, _, err := schedule.ResolveLimits(schedule.Flags{Collect: "4"}, func(name string) (string, bool) {
		value, ok := env[name]
		return value, ok
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%+v\n", limits)
	// Output: {Collect:4 PeerFetch:16 Transcode:1 Total:32}
}
