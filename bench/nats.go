package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// natsBucket is the name of the key-value bucket that all members replicate.
const natsBucket = "bench"

// openNats starts three embedded servers with a key-value bucket of three replicas, and connects a
// client to each over TCP.
func openNats(dir string, c *cluster) error {
	servers, err := startNats(dir, c)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	clients := make([]natsClient, len(servers))
	for i, s := range servers {
		conn, err := nats.Connect(s.ClientURL())
		if err != nil {
			return err
		}
		c.add(func() error { conn.Close(); return nil })
		clients[i].js, err = jetstream.New(conn,
			jetstream.WithDefaultTimeout(20*time.Second), jetstream.WithPublishAsyncMaxPending(256*batched))
		if err != nil {
			return err
		}
	}

	if err := createNatsBucket(ctx, clients[0].js); err != nil {
		return err
	}

	for i, s := range servers {
		if clients[i].kv, err = clients[i].js.KeyValue(ctx, natsBucket); err != nil {
			return err
		}
		clients[i].server = s
		c.members = append(c.members, clients[i])
	}
	return nil
}

// startNats makes the servers sync each write, as the other systems do. By default, they sync every
// two minutes.
func startNats(dir string, c *cluster) ([]*server.Server, error) {
	ports, err := freeport.Find(6)
	if err != nil {
		return nil, err
	}

	var routes []*url.URL
	for _, p := range ports[:3] {
		routes = append(routes, &url.URL{Scheme: "nats", Host: fmt.Sprintf("127.0.0.1:%d", p)})
	}

	var servers []*server.Server
	for i := range 3 {
		s, err := server.NewServer(&server.Options{
			ServerName: fmt.Sprintf("n%d", i),
			Host:       "127.0.0.1",
			Port:       ports[i+3],
			NoLog:      true,
			NoSigs:     true,

			Cluster: server.ClusterOpts{Name: "bench", Host: "127.0.0.1", Port: ports[i]},
			Routes:  routes,

			JetStream:          true,
			JetStreamMaxMemory: 1 << 30,
			JetStreamMaxStore:  16 << 30,
			StoreDir:           filepath.Join(dir, fmt.Sprint(i)),
			SyncAlways:         true,
		})
		if err != nil {
			return nil, err
		}

		s.Start()
		c.add(func() error { s.Shutdown(); s.WaitForShutdown(); return nil })
		servers = append(servers, s)
	}

	for _, s := range servers {
		if !s.ReadyForConnections(time.Minute) {
			return nil, errors.New("nats is not ready after a minute")
		}
	}
	return servers, nil
}

// createNatsBucket retries, since the servers reject or ignore requests until they have a leader.
func createNatsBucket(ctx context.Context, js jetstream.JetStream) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		_, err := js.CreateKeyValue(attempt,
			jetstream.KeyValueConfig{Bucket: natsBucket, Replicas: 3, Storage: jetstream.FileStorage})
		cancel()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("create a bucket: %w", err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

type natsClient struct {
	js     jetstream.JetStream
	kv     jetstream.KeyValue
	server *server.Server // used only by leads
}

func (c natsClient) leads() bool {
	return c.server.JetStreamIsStreamLeader(server.DEFAULT_GLOBAL_ACCOUNT, "KV_"+natsBucket)
}

func (c natsClient) put(key, value []byte) error {
	_, err := c.kv.Put(context.Background(), string(key), value)
	return err
}

// get reads from any replica, even if a linearizable read is requested, since NATS has no
// linearizable reads.
func (c natsClient) get(key []byte, _ freshness) error {
	_, err := c.kv.Get(context.Background(), string(key))
	return err
}

// batch sends all puts and waits for them. Unlike in the other systems, the batch is not atomic.
func (c natsClient) batch(keys, values [][]byte) error {
	var acks []jetstream.PubAckFuture
	for i, k := range keys {
		ack, err := c.js.PublishAsync("$KV."+natsBucket+"."+string(k), values[i])
		if err != nil {
			return err
		}
		acks = append(acks, ack)
	}

	for _, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			return err
		}
	}
	return nil
}

func (natsClient) scan(_, _ []byte) (int, error) { return 0, errUnsupported }

// natsQueue is a stream with work-queue retention, and its one durable pull consumer. Both have
// three replicas.
type natsQueue struct {
	js       jetstream.JetStream
	stream   jetstream.Stream
	consumer jetstream.Consumer
}

// natsJobs names the queue's stream, subject and consumer.
const natsJobs = "jobs"

func (c natsClient) openQueue(ctx context.Context) (jobQueue, error) {
	stream, err := c.js.CreateStream(ctx, jetstream.StreamConfig{
		Name:      natsJobs,
		Retention: jetstream.WorkQueuePolicy,
		Replicas:  3,
		Storage:   jetstream.FileStorage,
	})
	if err != nil {
		return nil, fmt.Errorf("create a stream: %w", err)
	}

	consumer, err := stream.CreateConsumer(ctx,
		jetstream.ConsumerConfig{Durable: natsJobs, AckPolicy: jetstream.AckExplicitPolicy})
	if err != nil {
		return nil, fmt.Errorf("create a consumer: %w", err)
	}
	return natsQueue{js: c.js, stream: stream, consumer: consumer}, nil
}

func (q natsQueue) add(ctx context.Context, j job) error {
	payload, err := json.Marshal(j)
	if err != nil {
		return err
	}
	_, err = q.js.Publish(ctx, natsJobs, payload)
	return err
}

// work does not wait until an acknowledgement is committed, which is JetStream's default.
func (q natsQueue) work(ctx context.Context, run func(job)) error {
	consuming, err := q.consumer.Consume(func(m jetstream.Msg) {
		var j job
		if json.Unmarshal(m.Data(), &j) == nil {
			run(j)
			_ = m.Ack() // otherwise the job is delivered again
		}
	})
	if err != nil {
		return err
	}

	<-ctx.Done()
	consuming.Stop()
	return nil
}

func (q natsQueue) length(ctx context.Context) (int, error) {
	info, err := q.stream.Info(ctx)
	if err != nil {
		return 0, err
	}
	return int(info.State.Msgs), nil
}
