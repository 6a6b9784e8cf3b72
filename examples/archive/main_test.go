package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// asMachine makes the test binary run as the command.
const asMachine = "ARCHIVE_TEST_AS_MACHINE"

func TestMain(m *testing.M) {
	if os.Getenv(asMachine) != "" {
		main()
		return
	}
	clustertest.Main(m)
}

// machines runs each machine as a process with its own directory.
type machines struct {
	t       *testing.T
	layout  layout
	dir     string
	running map[string]*exec.Cmd
}

// startAll starts the machines of layout.json, at free ports.
func startAll(t *testing.T) *machines {
	t.Helper()
	m := &machines{t: t, dir: t.TempDir(), running: map[string]*exec.Cmd{}}
	text, err := os.ReadFile("layout.json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(text, &m.layout))

	m.place(m.names()...)
	for _, name := range m.names() {
		m.start(name)
	}
	return m
}

// place assigns free ports to machines.
func (m *machines) place(names ...string) {
	m.t.Helper()
	ports, err := freeport.Find(2 * len(names))
	require.NoError(m.t, err)
	for i, name := range names {
		at := m.layout.Machines[name]
		at.Address, at.HTTP = fmt.Sprintf("127.0.0.1:%d", ports[2*i]), fmt.Sprintf("127.0.0.1:%d", ports[2*i+1])
		m.layout.Machines[name] = at
	}
}

func (m *machines) names() []string { return slices.Sorted(maps.Keys(m.layout.Machines)) }

func (m *machines) start(name string) {
	m.t.Helper()
	text, err := json.Marshal(m.layout)
	require.NoError(m.t, err)
	file := filepath.Join(m.dir, name+".json") // one file per machine, so none is rewritten while it is read
	require.NoError(m.t, os.WriteFile(file, text, 0o600))

	binary, err := os.Executable()
	require.NoError(m.t, err)
	cmd := exec.Command(binary, "-layout", file, "-machine", name, "-dir", m.dir)
	cmd.Env = append(os.Environ(), asMachine+"=1")
	cmd.Stderr = os.Stderr
	require.NoError(m.t, cmd.Start())

	m.running[name] = cmd
	m.t.Cleanup(func() { m.kill(name) })
}

func (m *machines) kill(names ...string) {
	for _, name := range names {
		if cmd := m.running[name]; cmd != nil {
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
			delete(m.running, name)
		}
	}
}

// post stores an event through a machine, and returns its key.
func (m *machines) post(name, commit, value string) (key string, err error) {
	url := "http://" + m.layout.Machines[name].HTTP + "/events?commit=" + commit
	reply, err := http.Post(url, "application/json", strings.NewReader(value)) //nolint:gosec,noctx // a machine of the test
	if err != nil {
		return "", err
	}
	defer reply.Body.Close()

	text, err := io.ReadAll(reply.Body)
	if err == nil && reply.StatusCode != http.StatusOK {
		err = errors.New(string(text))
	}
	return strings.TrimSpace(string(text)), err
}

// list returns all events by key, as the named machine reports them.
func (m *machines) list(name string) (map[string]string, error) {
	reply, err := http.Get("http://" + m.layout.Machines[name].HTTP + "/events") //nolint:gosec,noctx // a machine of the test
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()

	all, last := map[string]string{}, ""
	for lines := json.NewDecoder(reply.Body); ; {
		var line struct {
			Key, Error string
			Event      json.RawMessage
		}
		switch err := lines.Decode(&line); {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return nil, err
		case line.Error != "":
			return nil, errors.New(line.Error)
		case line.Key <= last:
			m.t.Errorf("keys are out of order: %s after %s", line.Key, last)
		}
		all[line.Key], last = string(line.Event), line.Key
	}
}

// writers write events through several machines, each writer with its own commit level.
type writers struct {
	*machines
	stop    context.CancelFunc
	writing sync.WaitGroup
	mu      sync.Mutex
	written map[string]string // values by their keys
	counts  map[string]int    // by machine and level
}

func (m *machines) write(commits []string, names ...string) *writers {
	ctx, stop := context.WithCancel(context.Background())
	w := &writers{machines: m, stop: stop, written: map[string]string{}, counts: map[string]int{}}
	w.mu.Lock() // the first writers count while the others are added
	defer w.mu.Unlock()

	for _, name := range names {
		for _, commit := range commits {
			w.counts[name+" "+commit] = 0
			w.writing.Go(func() { w.run(ctx, name, commit) })
		}
	}
	return w
}

// run writes until ctx is done. No write may fail.
func (w *writers) run(ctx context.Context, name, commit string) {
	for n := 0; ctx.Err() == nil; n++ {
		value := fmt.Sprintf(`"%s %s %d"`, name, commit, n)
		key, err := w.post(name, commit, value)
		if err != nil {
			w.t.Errorf("%s through %s: %v", commit, name, err)
			return
		}

		w.mu.Lock()
		w.written[key] = value
		w.counts[name+" "+commit]++
		w.mu.Unlock()
	}
}

// more waits until each writer has written more events.
func (w *writers) more(n int) {
	w.t.Helper()
	w.mu.Lock()
	before := maps.Clone(w.counts)
	w.mu.Unlock()

	clustertest.Until(w.t, "all have written", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		for writer, count := range w.counts {
			if count < before[writer]+n {
				return w.t.Failed()
			}
		}
		return true
	})
}

// end returns all events that were written.
func (w *writers) end() map[string]string {
	w.stop()
	w.writing.Wait()
	return w.written
}

// wantAll waits until a machine lists all written events. Events in outboxes arrive with a delay.
func (m *machines) wantAll(name string, written map[string]string) {
	m.t.Helper()
	clustertest.Until(m.t, name+" lists all events", func() bool {
		all, err := m.list(name)
		for key, value := range written {
			if err != nil || all[key] == "" {
				return false
			}
			if all[key] != value {
				m.t.Fatalf("%s is %s, want %s", key, all[key], value)
			}
		}
		return true
	})
}

// A zone is lost while all machines write. No write with ONE or QUORUM fails, and no event is lost.
func TestLossOfZone(t *testing.T) {
	testmode.OnlyFull(t)

	m := startAll(t)
	for _, name := range m.names() {
		clustertest.Until(t, name+" takes events", func() bool {
			_, err := m.post(name, "REGIONS", `"first"`)
			return err == nil
		})
	}

	lost, others := []string{"a1", "a2"}, []string{"b1", "b2", "c1", "c2"}
	before, during := m.write([]string{"ONE", "QUORUM", "ALL", "ZONES"}, lost...),
		m.write([]string{"ONE", "QUORUM"}, others...)
	before.more(10)
	written := before.end()

	m.kill(lost...)
	during.more(100)
	_, err := m.post("b1", "ALL", `"all"`)
	for _, name := range lost {
		if err == nil || !strings.Contains(err.Error(), m.layout.Machines[name].Address) {
			t.Errorf("ALL without %s: %v, want an error that names its address", name, err)
		}
	}

	maps.Copy(written, during.end())
	for _, name := range lost { // events accepted with ONE may be only on these machines' disks
		m.start(name)
	}
	m.wantAll("a1", written)
	m.wantAll("c2", written)

	// A cluster that has lost two of its three members accepts no writes. The other clusters still
	// do, and reads report the error.
	m.kill("b1", "c1")
	if _, err := m.post("a1", "QUORUM", `"v"`); err != nil {
		t.Errorf("without a cluster: %v", err)
	}
	if _, err := m.list("a2"); err == nil || !strings.Contains(err.Error(), "cluster north") {
		t.Errorf("a list without a cluster: got %v, want an error with 'cluster north'", err)
	}
}

// A write that is retried in a second cluster can leave its event in both. A range read returns the
// event once, and a watch delivers it with the same key.
func TestEventInTwoClusters(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	m := startAll(t)
	ctx := clustertest.Context(t)
	a, err := open(m.layout, "a1", t.TempDir())
	require.NoError(t, err)
	defer func() { require.NoError(t, a.close()) }()

	e := event{newKey(), []byte(`"v"`)}
	for _, c := range a.clusters {
		for range 2 { // the second time, the event already exists
			clustertest.Until(t, c.name+" takes events", func() bool { return c.put(ctx, e, skiff.CommitAll) == nil })
		}
	}

	var keys [][]byte
	for found, err := range a.events(ctx, time.Now().Add(-time.Hour), time.Now()) {
		require.NoError(t, err)
		keys = append(keys, found.key)
	}
	if len(keys) != 1 || !bytes.Equal(keys[0], e.key) {
		t.Errorf("the range has %q, want only the event's key", keys)
	}

	cursors, seen := map[string]skiff.Cursor{}, 0
	enough := errors.New("enough")
	err = a.watch(ctx, cursors, func(found event) error {
		if !bytes.Equal(found.key, e.key) {
			t.Errorf("the watch has %s, want the event's key", found.key)
		}
		if seen++; seen == len(a.clusters) {
			return enough
		}
		return nil
	})
	if !errors.Is(err, enough) || len(cursors) == 0 {
		t.Errorf("watch: %v, with the cursors %v, want %v and at least one cursor", err, cursors, enough)
	}
}

// A machine is lost permanently, and a new machine replaces it in its clusters.
func TestMachineIsReplaced(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	m := startAll(t)
	ctx := clustertest.Context(t)
	a, err := open(m.layout, "a1", t.TempDir())
	require.NoError(t, err)
	defer func() { require.NoError(t, a.close()) }()

	written := map[string]string{}
	put := func(c *cluster, value string) {
		e := event{newKey(), []byte(value)}
		clustertest.Until(t, c.name+" has an event at all members", func() bool {
			return c.put(ctx, e, skiff.CommitAll) == nil
		})
		written[string(e.key)] = value
	}
	for _, c := range a.clusters {
		put(c, `"old"`)
	}

	m.kill("c1")
	m.layout.Machines["c3"] = m.layout.Machines["c1"]
	m.place("c3")
	for name, members := range m.layout.Clusters {
		if slices.Contains(members, "c1") {
			m.layout.Clusters[name] = append(members, "c3")
		}
	}
	m.start("c3")

	for _, c := range a.clusters {
		if slices.Contains(m.layout.Clusters[c.name], "c3") {
			clustertest.Until(t, "c1 leaves "+c.name, func() bool {
				return c.db.Cluster().Leave(ctx, m.layout.Machines["c1"].Address+"/"+c.name) == nil
			})
		}
		put(c, `"new"`)
	}

	m.wantAll("c3", written)
}

// New machines add a new cluster. No existing event moves.
func TestMoreMachines(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	m := startAll(t)
	written := map[string]string{}
	for _, name := range m.names() {
		clustertest.Until(t, name+" takes events", func() bool {
			key, err := m.post(name, "QUORUM", `"old"`)
			if err == nil { // otherwise key is the text of the error
				written[key] = `"old"`
			}
			return err == nil
		})
	}

	m.layout.Clusters["centre"] = []string{"a3", "b3", "c3"}
	for _, name := range m.layout.Clusters["centre"] {
		m.layout.Machines[name] = m.layout.Machines[name[:1]+"1"]
	}
	m.place("a3", "b3", "c3")
	m.kill("a1") // restart with the new layout, as the other machines could, one by one
	for _, name := range []string{"a1", "a3", "b3", "c3"} {
		m.start(name)
	}

	a, err := open(m.layout, "c3", t.TempDir())
	require.NoError(t, err)
	defer func() { require.NoError(t, a.close()) }()
	i := slices.IndexFunc(a.clusters, func(c *cluster) bool { return c.name == "centre" })
	e := event{newKey(), []byte(`"new"`)}
	clustertest.Until(t, "the new cluster takes events", func() bool {
		return a.clusters[i].put(clustertest.Context(t), e, skiff.CommitAll) == nil
	})
	written[string(e.key)] = `"new"`

	m.wantAll("a1", written)
	m.wantAll("c3", written)
}
