// Command etcd is a minimal program that embeds an etcd member. Its arguments are a directory and an
// address. It stores one key, prints a line, and runs until its input ends.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/url"
	"os"

	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, dir, address string) error {
	c := embed.NewConfig()
	c.Dir, c.LogLevel = dir, "fatal"
	peer := []url.URL{{Scheme: "http", Host: address}}
	c.ListenPeerUrls, c.AdvertisePeerUrls = peer, peer
	c.ListenClientUrls = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	c.InitialCluster = c.InitialClusterFromName(c.Name)
	member, err := embed.StartEtcd(c)
	if err != nil {
		return err
	}
	defer member.Close()
	<-member.Server.ReadyNotify()
	if _, err := v3client.New(member.Server).Put(ctx, "key", "value"); err != nil {
		return err
	}
	fmt.Println("ready")
	_, err = io.Copy(io.Discard, os.Stdin)
	return err
}
