package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// member is one node of a system, in its own process. It is not safe for concurrent use.
type member interface {
	// readLocal reads from this node only: a stale read in Skiff, a serializable one in etcd.
	readLocal(key []byte) (found bool, err error)
	// readLinearizable needs a leader with a quorum. The key need not exist.
	readLinearizable(key []byte) error
	leads() bool
	term() uint64
	// put is a putFunc. Unlike the other methods, it is safe for concurrent use.
	put(ctx context.Context, key, value []byte) error
	// snapshot takes the system's own kind of snapshot; see snapshotResult.
	snapshot() error
	// compact compacts this node's store.
	compact() error
	stop() error
}

// memberOptions configure the process of one node.
type memberOptions struct {
	system string
	dir    string
	index  int   // the node's number in the cluster
	ports  []int // ports of all nodes on loopback, followed by the client ports for etcd
	nodes  int
	// shortLog keeps as little log as possible after a snapshot, so that an empty node receives a
	// snapshot instead of the log. etcd does not need it, see measureTransfer.
	shortLog bool
	// existing makes an empty etcd member join a cluster that has added it. Skiff detects that by
	// itself.
	existing bool
	// await is a key that must be present before the process counts as serving. If it is empty, any
	// successful read counts.
	await string
}

func (o memberOptions) args() []string {
	var ports []string
	for _, p := range o.ports {
		ports = append(ports, strconv.Itoa(p))
	}
	return []string{
		"member", "-system", o.system, "-dir", o.dir, "-index", strconv.Itoa(o.index),
		"-nodes", strconv.Itoa(o.nodes), "-ports", strings.Join(ports, ","),
		"-short-log=" + strconv.FormatBool(o.shortLog),
		"-existing=" + strconv.FormatBool(o.existing), "-await", o.await,
	}
}

func parseMemberOptions(args []string) (o memberOptions, err error) {
	f := flag.NewFlagSet("member", flag.ContinueOnError)
	f.StringVar(&o.system, "system", "", "the system")
	f.StringVar(&o.dir, "dir", "", "the data directory")
	f.IntVar(&o.index, "index", 0, "which node this is")
	f.IntVar(&o.nodes, "nodes", 1, "how many nodes the cluster has")
	ports := f.String("ports", "", "all nodes' ports")
	f.BoolVar(&o.shortLog, "short-log", false, "keep little log behind a snapshot")
	f.BoolVar(&o.existing, "existing", false, "come to a cluster of etcd's that has added this node")
	f.StringVar(&o.await, "await", "", "the key to serve")
	if err := f.Parse(args); err != nil {
		return o, err
	}

	for p := range strings.SplitSeq(*ports, ",") {
		n, err := strconv.Atoi(p)
		if err != nil {
			return o, fmt.Errorf("ports: %w", err)
		}
		o.ports = append(o.ports, n)
	}

	if o.index < 0 || o.index >= o.nodes || len(o.ports) != 2*o.nodes {
		return o, fmt.Errorf("node %d of %d with %d ports", o.index, o.nodes, len(o.ports))
	}
	return o, nil
}

// runMember runs the process of one node. It prints "local" after the first successful local read,
// and "linearizable" after the first linearizable read. It then reads one command per line from
// standard input, and prints one reply line for each. It exits as soon as standard input is closed,
// so that it never outlives its parent.
func runMember(args []string) error {
	o, err := parseMemberOptions(args)
	if err != nil {
		return fmt.Errorf("member: %w", err)
	}

	commands := make(chan string)
	go func() {
		in := bufio.NewScanner(os.Stdin)
		for in.Scan() {
			commands <- in.Text()
		}
		os.Exit(1)
	}()

	m, err := openMember(o)
	if err != nil {
		return fmt.Errorf("open member %d of %s: %w", o.index, o.system, err)
	}

	awaitLocal(m, o.await)
	fmt.Println("local")
	for m.readLinearizable([]byte(o.await)) != nil {
		time.Sleep(time.Millisecond)
	}
	fmt.Println("linearizable")

	for c := range commands {
		if c == "stop" {
			return m.stop()
		}
		printReply(execCommand(m, c))
	}
	return nil
}

// printReply prints the reply to a command, as one line.
func printReply(answer string, err error) {
	if err != nil {
		answer = "error " + strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	fmt.Println(answer)
}

func openMember(o memberOptions) (member, error) {
	if o.system == "etcd" {
		return openEtcdMember(o)
	}
	return openSkiffMember(o)
}

// awaitLocal polls until a local read succeeds, since neither system offers a notification.
func awaitLocal(m member, key string) {
	for {
		found, err := m.readLocal([]byte(key))
		if err == nil && (found || key == "") {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// execCommand executes a command from the parent, and returns the reply line.
func execCommand(m member, command string) (string, error) {
	verb, argument, _ := strings.Cut(command, " ")
	begun := time.Now()
	var err error
	switch verb {
	case "leads":
		return strconv.FormatBool(m.leads()), nil
	case "term":
		return strconv.FormatUint(m.term(), 10), nil
	case "status":
		return execStatus(m)
	case "load":
		return execLoad(m.put, argument)
	case "await":
		awaitLocal(m, argument)
	case "snapshot":
		err = m.snapshot()
	case "compact":
		err = m.compact()
	default:
		err = fmt.Errorf("unknown command %q", command)
	}
	return strconv.FormatFloat(time.Since(begun).Seconds(), 'g', -1, 64), err
}

// memberDir returns the data directory of a node.
func memberDir(dir string, index int) string { return filepath.Join(dir, strconv.Itoa(index)) }

// memberTimeout is the timeout of all requests to a child process. It only detects hangs, and must
// be long enough for the transfer of a large state.
const memberTimeout = 30 * time.Minute

func memberContext() (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(context.Background(), memberTimeout, errors.New("timed out waiting for a member"))
}
