//go:build js

// Page runs in the browser. It is a client of the cluster, and mirrors the keys below notes/ into
// memory. It takes its settings from the object app of static/app.js, and adds its methods to it.
package main

import (
	"context"
	"math"
	"strings"
	"syscall/js"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/examples/browser/ws"
	"github.com/skiffdb/skiff/mirror"
)

const prefix = "notes/"

func main() {
	app := js.Global().Get("app")
	if err := run(context.Background(), app); err != nil {
		app.Call("onFailure", err.Error())
	}
	select {} // open WebSockets still call into the program
}

func run(ctx context.Context, app js.Value) error {
	gateways := app.Get("gateways").String()
	transport := newOfflineSwitch(ws.Transport{URL: func(node string) string { return gateways + node }})
	cluster, err := skiff.Dial(ctx, strings.Split(app.Get("nodes").String(), ","), skiff.DialOptions{
		Transport: transport,
		TLS:       &skiff.TLS{CAFile: app.Get("caFile").String()},
		Token:     app.Get("token").String(),
	})
	if err != nil {
		return err
	}

	// mirror.LevelDB requires this option.
	local, err := leveldb.Open(storage.NewMemStorage(), &opt.Options{MaxManifestFileSize: math.MaxInt64})
	if err != nil {
		return err
	}

	n := notes{cluster: cluster, local: local}
	export(app, "put", n.put)
	export(app, "get", n.get)
	export(app, "getLocal", n.getLocal)
	export(app, "listLocal", n.listLocal)
	export(app, "setOffline", func(args []js.Value) (any, error) {
		transport.setOffline(args[0].Bool())
		return nil, nil
	})

	return mirror.Run(ctx, cluster, mirror.LevelDB(local), mirror.Options{
		Prefix: []byte(prefix),
		// A tab that was offline for longer than the cluster's history compares both sides. By
		// default, the mirror would stop if that deleted more than a tenth of the copy.
		MaxDeleted: 1,
		OnProgress: func(s mirror.Status) {
			if s.Version > 0 && !s.Copying {
				app.Call("onProgress", s.Version, s.Trouble == nil)
			}
		},
	})
}

// notes has the methods that JavaScript calls.
type notes struct {
	cluster *skiff.DB   // linearizable, and needs a connection
	local   *leveldb.DB // possibly stale, and works offline
}

func keyOf(name js.Value) []byte { return []byte(prefix + name.String()) }

func (n notes) put(args []js.Value) (any, error) {
	return nil, n.cluster.Put(keyOf(args[0]), []byte(args[1].String()), nil)
}

func (n notes) get(args []js.Value) (any, error) {
	value, err := n.cluster.Get(keyOf(args[0]), nil)
	return string(value), err
}

func (n notes) getLocal(args []js.Value) (any, error) {
	value, err := n.local.Get(keyOf(args[0]), nil)
	return string(value), err
}

// listLocal returns all notes, as pairs of name and text.
func (n notes) listLocal([]js.Value) (any, error) {
	it := n.local.NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	defer it.Release()
	var pairs []any
	for it.Next() {
		name := strings.TrimPrefix(string(it.Key()), prefix)
		pairs = append(pairs, []any{name, string(it.Value())})
	}
	return pairs, it.Error()
}

// export adds a method that returns a promise. A call from JavaScript must not wait for the
// network, because it blocks the event loop that would deliver the response.
func export(app js.Value, name string, method func(args []js.Value) (result any, err error)) {
	app.Set(name, js.FuncOf(func(_ js.Value, args []js.Value) any {
		resolvers := js.Global().Get("Promise").Call("withResolvers")
		go func() {
			result, err := method(args)
			if err != nil {
				resolvers.Call("reject", js.Global().Get("Error").New(err.Error()))
				return
			}
			resolvers.Call("resolve", result)
		}()
		return resolvers.Get("promise")
	}))
}
