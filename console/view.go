package console

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/bytesize"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// view is the JSON state that page.js renders. The server produces its texts.
type view struct {
	diagnosis
	Seen       string       // names the node that serves the page
	Group      string       // the name of that node's group, if any
	Now        int64        // time of the poll, in Unix seconds
	Offset     int          // UTC offset of the times in the texts, in seconds
	Caption    string       // caption of the cluster diagram
	Figures    [][2]string  // names and values, see raftMetrics
	Members    []memberView // those that the diagram draws
	Folded     string       // describes the other members; see foldMembers
	Leader     int          // index in Members, or -1 without a leader
	Term       uint64
	Written    uint64 // the leader's commit index
	Voters     int
	Majority   int
	Cuts       [][2]int   // partitioned links of a playground, as indices in Members
	Playground bool       // the cluster is an in-process demo
	Hint       string     // suggests the next action in a playground
	Table      [][]string // the member table, header first
	Notes      []note     // the event list
	Samples    []sample   // request rates and latencies over time
	Unmeasured bool       // the page's node is not running, so Samples has nothing current
	Disk       *diskView
	Also       [][2]string // the features in use, see addonSummary
}

// memberView is one member in the page's cluster diagram.
type memberView struct {
	Name        [3]string // prefix, short name and suffix
	Title       string    // the full address
	Role, State string
	Error       string // why it is unreachable, or has failed
	Zone        string
	Votes       bool // it is a voter
	Runs        bool // it responds to this node, or is known to be running behind a partition
	Reached     bool // the leader's entries reach it
	Slow        bool
	Full        float64     // fill level of its circle in the diagram: how far it has caught up, 0 to 1
	Transfer    bool        // it is receiving a snapshot
	Keys        [][2]string // its latest keys and values; only in a playground
	KeysNote    string      // a remark if Keys is truncated
}

// diskView is the page's disk usage bar.
type diskView struct {
	Head  string
	Parts []float64 // shares of the disk: log, state and other files; none if its size is unknown
	Text  string
}

// newView renders a situation and the history into the page's state. It locks h.
func newView(s *situation, loads map[string]load, h *history, addonLines [][2]string) *view {
	s.judge()
	leader := s.leader()
	drawn, folded := s.foldMembers()
	_, offset := s.now.Zone()
	_, group := address.SplitGroup(s.self.Address)
	v := &view{
		diagnosis:  s.diagnose(),
		Group:      group,
		Now:        s.now.Unix(),
		Offset:     offset,
		Caption:    s.caption(),
		Folded:     folded,
		Leader:     slices.Index(drawn, leader),
		Voters:     len(s.voters()),
		Majority:   s.majority(),
		Cuts:       s.cuts,
		Playground: s.playground,
		Unmeasured: !s.playground && !isRunningState(s.self.State),
		Figures:    s.raftMetrics(),
		Table:      s.memberTable(loads),
		Disk:       s.disk(),
		Also:       addonLines,
	}

	v.Seen = "demo on this machine"
	if !s.playground {
		v.Seen = "seen from " + hostPort(s.self.Address) + ", version " + s.self.Version +
			"; times in " + s.now.Format("MST")
	} else {
		v.Hint = s.hint()
	}
	if leader != nil {
		v.Term = leader.Stats.Term
		v.Written = leader.Stats.CommitIndex
	}

	for _, m := range drawn {
		v.Members = append(v.Members, s.memberView(m))
	}

	displayNames := map[string]string{}
	for _, m := range s.members {
		displayNames[m.Address] = m.shortName()
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	v.Samples = append([]sample{}, h.samples...)
	for _, n := range h.notes {
		n.Text = strings.TrimSpace(cmp.Or(displayNames[n.Peer], hostPort(n.Peer)) + " " + n.Text)
		if n.count > 1 {
			n.Text += fmt.Sprintf(" (%d times%s)", n.count, s.sinceSuffix(n.firstAt))
		}
		v.Notes = append(v.Notes, n)
	}
	// outages are backdated to their start
	slices.SortStableFunc(v.Notes, func(a, b note) int { return cmp.Compare(a.At, b.At) })
	return v
}

// memberView returns the data for one member in the page's cluster diagram. The fill level of the
// member's circle shows how far it has caught up, from 0 to 1.
func (s *situation) memberView(m *member) memberView {
	role, state := s.roleAndState(m)
	fillLevel := m.transferProgress
	if m.isRunning() && m.transferProgress == noTransfer && m.Lag > behindThreshold {
		fillLevel = max(0.1, 1-math.Log10(float64(m.Lag))/6) // logarithmic: half full at a lag of 1,000
	}

	return memberView{
		Name:     m.name,
		Title:    hostPort(m.Address),
		Role:     role,
		State:    state,
		Error:    m.errorText(),
		Zone:     zone(m),
		Votes:    m.Voter,
		Runs:     m.isRunning() || m.cutOffFromHere,
		Reached:  !m.down() && !m.has(skiff.ProblemPartitioned) && !m.isStalled(),
		Slow:     m.slow || m.failsToKeepUp(),
		Full:     fillLevel,
		Transfer: m.isReceivingSnapshot(),
		Keys:     m.keys.newest,
		KeysNote: m.keys.note(),
	}
}

// disk describes the disk with the least free space.
func (s *situation) disk() *diskView {
	measured := s.filter(func(m *member) bool { return m.isRunning() && m.knowsDisk() })
	if len(measured) == 0 || s.playground {
		return nil
	}

	fullest := slices.MinFunc(measured, func(a, b *member) int {
		return cmp.Compare(a.Stats.DiskFree, b.Stats.DiskFree)
	})
	stats := fullest.Stats
	d := &diskView{
		Head: "Disk",
		Text: "log " + bytesize.Format(stats.LogSize) + ", state " + bytesize.Format(stats.StateSize),
	}
	if len(s.members) > 1 {
		d.Head = "Fullest disk: " + fullest.shortName()
	}

	if diskSize := float64(stats.DiskSize); diskSize > 0 {
		used := max(stats.DiskSize-stats.DiskFree, 0)
		// Sparse and compressed files take less than their size.
		state := min(stats.StateSize, used)
		log := min(stats.LogSize, used-state)
		other := used - state - log
		d.Parts = []float64{float64(log) / diskSize, float64(state) / diskSize, float64(other) / diskSize}
		d.Text = fmt.Sprintf("%.0f%% of %s used: %s, other files %s",
			math.Ceil(100*float64(used)/diskSize), bytesize.Format(stats.DiskSize), d.Text, bytesize.Format(other))
	}
	d.Text += "; " + bytesize.Format(stats.DiskFree) + " free"
	return d
}
