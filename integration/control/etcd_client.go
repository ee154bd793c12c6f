// etcd's own Go client against a server (test_etcd_go.py). It prints what it sees: etcd_client URL...
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/metadata"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// The library opens a stream for each context with other metadata.
func watches(ctx context.Context, client *clientv3.Client) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var streams []clientv3.WatchChan
	for i := 0; i < 3000; i++ {
		own := metadata.AppendToOutgoingContext(ctx, "n", strconv.Itoa(i))
		streams = append(streams, client.Watch(own, "many"))
	}
	must(client.Put(ctx, "many", "1"))
	events := 0
	for _, stream := range streams {
		events += len((<-stream).Events)
	}
	fmt.Println("events", events)
}

// The count is right only if the lock admits one holder at a time.
func locks(ctx context.Context, client *clientv3.Client) {
	service := v3lockpb.NewLockClient(client.ActiveConnection())
	must(client.Put(ctx, "count", "0"))
	var group sync.WaitGroup
	for i := 0; i < 10; i++ {
		group.Add(1)
		go func() {
			defer group.Done()
			lease := int64(must(client.Grant(ctx, 300)).ID)
			for round := 0; round < 10; round++ {
				held := must(service.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("door"), Lease: lease}))
				count := must(strconv.Atoi(string(must(client.Get(ctx, "count")).Kvs[0].Value)))
				must(client.Put(ctx, "count", strconv.Itoa(count+1)))
				must(service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key}))
			}
		}()
	}
	group.Wait()
	fmt.Println("count", string(must(client.Get(ctx, "count")).Kvs[0].Value))
}

func election(ctx context.Context, client *clientv3.Client) {
	service, name := v3electionpb.NewElectionClient(client.ActiveConnection()), []byte("boss")
	observer := must(service.Observe(ctx, &v3electionpb.LeaderRequest{Name: name}))
	leader := must(service.Campaign(ctx, &v3electionpb.CampaignRequest{Name: name, Value: []byte("a")})).Leader
	fmt.Println("observed", string(must(observer.Recv()).Kv.Value))
	must(service.Proclaim(ctx, &v3electionpb.ProclaimRequest{Leader: leader, Value: []byte("b")}))
	fmt.Println("observed", string(must(observer.Recv()).Kv.Value))
	must(service.Resign(ctx, &v3electionpb.ResignRequest{Leader: leader}))
	_, err := service.Leader(ctx, &v3electionpb.LeaderRequest{Name: name})
	fmt.Println(err)
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	client := must(clientv3.New(clientv3.Config{
		Endpoints: os.Args[1:], Username: "ann", Password: "sesame", DialTimeout: 30 * time.Second}))
	fmt.Println("has a leader", must(client.Status(ctx, os.Args[1])).Leader != 0)
	watches(ctx, client)
	locks(ctx, client)
	election(ctx, client)
}
