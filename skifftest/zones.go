package skifftest

import (
	"slices"
	"strings"

	"github.com/skiffdb/skiff"
)

// WithZones assigns the nodes to zones round-robin: node i is in zones[i%len(zones)]. "eu/a" is
// zone a in region eu, and "a" is a zone without a region. See [skiff.Placement] and
// [Cluster.InZone].
func WithZones(zones ...string) Option {
	if len(zones) == 0 {
		return func(c *Cluster) { c.t.Fatal("WithZones needs at least one zone") }
	}

	zones = slices.Clone(zones)
	return WithOptions(func(i int, o *skiff.Options) {
		region, zone, found := strings.Cut(zones[i%len(zones)], "/")
		if !found {
			region, zone = "", region // without a slash, the whole text is the zone
		}
		o.Region, o.Zone = region, zone
	})
}

// InZone returns the members in a zone, such as "eu/a", or in a whole region, "eu/". To simulate a
// zone outage, kill or partition all of them.
func (c *Cluster) InZone(zone string) []int {
	c.t.Helper()
	return slices.DeleteFunc(c.Members(), func(i int) bool {
		o := c.options(i)
		location := strings.TrimPrefix(o.Region+"/"+o.Zone, "/")
		inRegion := strings.HasSuffix(zone, "/") && strings.HasPrefix(location, zone)
		return location != zone && !inRegion
	})
}
