package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/httputil"
)

// Playground is an in-process cluster for fault injection from the web UI, as in "skiff demo". Its
// methods must be safe for concurrent use.
type Playground interface {
	// Nodes returns all nodes, always in the same order. It includes stopped ones.
	Nodes() []*skiff.Node
	// Stop crashes a node, and Start restarts it. i is its index in Nodes.
	Stop(i int) error
	Start(ctx context.Context, i int) error
	// Cuts returns the partitioned network links, as pairs of indices. Cut partitions or heals one.
	// a is always lower than b.
	Cuts() [][2]int
	Cut(a, b int, cut bool)
}

// Play returns the web UI of a playground. Besides the members, it shows each node's latest keys
// and values, and has buttons that stop and start nodes, partition links and write keys. It has no
// authentication, so serve it on loopback only. It refuses cross-origin requests, and host names
// that could come from DNS rebinding.
func Play(p Playground) http.Handler {
	o := newObserver(func(ctx context.Context) situation { return pollPlayground(ctx, p) })
	page := pageHandler(o)
	origins := http.NewCrossOriginProtection()

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !httputil.TrustedHost(r, nil) {
			http.Error(w, "this host name is refused to prevent DNS rebinding: use an IP address or localhost",
				http.StatusForbidden)
			return
		}
		if err := origins.Check(r); err != nil {
			http.Error(w, "cross-origin requests are refused: "+err.Error(), http.StatusForbidden)
			return
		}

		if r.Method != http.MethodPost || path.Base(r.URL.Path) != "change" {
			page.ServeHTTP(w, r)
			return
		}

		r.Body = http.MaxBytesReader(w, r.Body, 64<<10)
		ctx, cancel := context.WithTimeout(r.Context(), 5*time.Second)
		defer cancel()
		if err := performAction(ctx, p, r); err != nil {
			http.Error(w, sentence(err.Error()), http.StatusConflict)
			return
		}
		writeJSON(w, o.currentView(r.Context(), alwaysPoll))
	})
}

// performAction performs the action of a button. The form value "do" names the action. "node" and
// "other" are indices in Playground.Nodes. "cut" toggles the partition of the link between them.
func performAction(ctx context.Context, p Playground, r *http.Request) error {
	if err := r.ParseForm(); err != nil {
		return err
	}

	nodes := p.Nodes()
	node, err := strconv.Atoi(r.PostForm.Get("node"))
	other, otherErr := strconv.Atoi(r.PostForm.Get("other"))
	exists := func(i int, err error) bool { return err == nil && i >= 0 && i < len(nodes) }

	switch action := r.PostForm.Get("do"); {
	case action == "write":
		return writeKey(ctx, nodes, r.PostForm.Get("key"), r.PostForm.Get("value"))
	case action == "stop" && exists(node, err):
		return p.Stop(node)
	case action == "start" && exists(node, err):
		return p.Start(ctx, node)
	case action == "cut" && exists(node, err) && exists(other, otherErr) && node < other:
		wasCut := slices.Contains(p.Cuts(), [2]int{node, other})
		p.Cut(node, other, !wasCut)
		return nil
	}
	return errors.New("unknown action or node")
}

// writeKey writes a key through the leader. Without a leader it uses any running node, which waits for
// an election.
func writeKey(ctx context.Context, nodes []*skiff.Node, key, value string) error {
	running := slices.DeleteFunc(slices.Clone(nodes), func(n *skiff.Node) bool { return !isRunningState(n.State()) })
	if len(running) == 0 {
		return errors.New("no node is running: start one")
	}

	leader := slices.IndexFunc(running, func(n *skiff.Node) bool { return n.State() == skiff.StateLeader })
	err := running[max(leader, 0)].DB().WithContext(ctx).Put([]byte(key), []byte(value), nil)
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("not committed: no quorum; it may commit later")
	}
	return err
}

func isRunningState(s skiff.State) bool {
	return s != skiff.StateStopped && s != skiff.StateFailed && s != skiff.StateRemoved
}

// pollPlayground returns the situation of a playground. It sends no requests, since all nodes are
// in this process.
func pollPlayground(ctx context.Context, p Playground) situation {
	s := situation{now: time.Now(), playground: true, cuts: p.Cuts()}
	for i, n := range p.Nodes() {
		m := member{
			name:        [3]string{"", fmt.Sprintf("node %d", i+1), ""}, // prefix, short name, suffix
			Address:     n.Address(),
			LastContact: -1, // unknown
		}
		if stats := n.Stats(); isRunningState(stats.State) {
			m.Stats = &stats
			m.Role = stats.State
			m.Version = stats.Version
			m.Connected = true
			m.keys = newestKeys(ctx, n)
		}
		s.members = append(s.members, m)
	}

	s.judge() // finds the leader
	leader := s.leader()
	peers := s.latestPeers()
	for i := range s.members {
		m := &s.members[i]
		at := slices.IndexFunc(peers, func(p skiff.Member) bool { return p.Address == m.Address })
		m.removed = at < 0 && len(peers) > 0
		m.Voter = !m.removed && (at < 0 || peers[at].Voter)
		if m.isRunning() && leader != nil {
			m.Lag = int64(max(leader.Stats.LastIndex, m.Stats.LastIndex) - m.Stats.LastIndex)
			s.applyCuts(m, leader)
		}
	}
	return s
}

// applyCuts gives a running member the status that its partitions would cause after some seconds.
func (s *situation) applyCuts(m, leader *member) {
	m.LastContact = 0
	if s.isCut(m, leader) {
		m.LastContact, m.Stats.Uptime = time.Hour, time.Hour
		return
	}
	for _, other := range s.filter((*member).isRunning) {
		if m != leader && s.isCut(m, other) && !s.isCut(other, leader) {
			m.CannotReach = append(m.CannotReach, other.Address)
		}
	}
}

// latestPeers returns the membership according to the running node that has committed the most. It is
// empty if no node runs.
func (s *situation) latestPeers() []skiff.Member {
	running := s.filter((*member).isRunning)
	if len(running) == 0 {
		return nil
	}
	return slices.MaxFunc(running, func(a, b *member) int {
		return cmp.Compare(a.Stats.CommitIndex, b.Stats.CommitIndex)
	}).Stats.Peers
}

// A playground reads at most keysRead keys of a node per poll, and shows keysShown of them.
const keysRead, keysShown = 100, 3

// keyList is the part of a node's keys that a playground shows.
type keyList struct {
	newest [][2]string // keys and values, the latest write first
	total  int         // keysRead+1 stands for any higher number
}

// note returns a remark if the list is truncated, so that the node does not seem to have lost keys.
func (l keyList) note() string {
	switch {
	case l.total > keysRead:
		return fmt.Sprintf("%d of over %d keys", len(l.newest), keysRead)
	case l.total > len(l.newest):
		return fmt.Sprintf("latest %d of %d keys", len(l.newest), l.total)
	}
	return ""
}

// newestKeys returns the most recently written among the first keysRead keys of a node.
func newestKeys(ctx context.Context, n *skiff.Node) (l keyList) {
	type entry struct {
		texts   [2]string // not unique, since they are clipped
		version uint64
	}
	var entries []entry

	const maxBytes = 200
	const runesPerEnd = 18
	displayText := func(b []byte) string {
		return clip(strings.ToValidUTF8(string(b[:min(len(b), maxBytes)]), "�"), runesPerEnd)
	}

	db := n.DB().WithConsistency(skiff.StaleReads).WithContext(ctx)
	keys := db.NewKeyIterator(nil, nil)
	defer keys.Release()
	for keys.Next() {
		l.total++
		if l.total > keysRead {
			break
		}
		if value, version, err := db.GetVersioned(ctx, keys.Key()); err == nil { // it may just have been deleted
			entries = append(entries, entry{[2]string{displayText(keys.Key()), displayText(value)}, version})
		}
	}

	slices.SortStableFunc(entries, func(a, b entry) int { return cmp.Compare(b.version, a.version) })
	for _, e := range entries[:min(len(entries), keysShown)] {
		l.newest = append(l.newest, e.texts)
	}
	return l
}
