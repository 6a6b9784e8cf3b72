package skiffprom

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skiffdb/skiff"
)

// NewMemberInfo returns a collector for skiff_member_info{member,voter}, the older name of
// skiff_peer_info. Register it in addition to [New] if your alerts or dashboards use that name. It
// is not part of New, because a program that adds a label called member could not register it.
func NewMemberInfo(node *skiff.Node) prometheus.Collector {
	return &memberInfo{node, prometheus.NewDesc("skiff_member_info", "A member that this node knows; the value is 1.",
		[]string{"member", "voter"}, prometheus.Labels{"node": labelValue(node.Address())})}
}

type memberInfo struct {
	node *skiff.Node
	desc *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *memberInfo) Describe(ch chan<- *prometheus.Desc) { ch <- c.desc }

// Collect implements prometheus.Collector.
func (c *memberInfo) Collect(ch chan<- prometheus.Metric) {
	if s := c.node.Stats(); isRunning(s) {
		for _, m := range s.Peers {
			sendGauge(ch, c.desc, 1, m.Address, strconv.FormatBool(m.Voter))
		}
	}
}
