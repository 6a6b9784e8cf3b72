package memnet

// Partition cuts all links between hosts of different groups, and all links of hosts in no group.
// It first heals all earlier cuts.
func (n *Network) Partition(hosts []string, groups ...[]string) {
	group := map[string]int{}
	for i, g := range groups {
		for _, h := range g {
			group[h] = i + 1
		}
	}
	cut := map[direction]bool{}
	for _, a := range hosts {
		for _, b := range hosts {
			if a != b && (group[a] == 0 || group[a] != group[b]) {
				cut[direction{a, b}] = true
			}
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.healExcept(cut)
	for d := range cut {
		n.path(d.from, d.to).sever()
	}
}

// Cut cuts one direction of a link, in addition to earlier cuts. Packets in transit are lost.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.path(from, to).sever()
}

// Shield puts a host behind a firewall that blocks incoming connections, until Heal. Dials to the
// host block, and the connections that it has accepted are reset. The host can still dial other
// hosts.
func (n *Network) Shield(name string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.host(name)
	h.shielded = true
	for c := range n.conns {
		if c.host == h && c.accepted && c.peer.host != h {
			c.abort()
		}
	}
}

// SetMTU makes a host's links silently drop packets larger than bytes, until Heal. A connection
// with a single larger write is stuck from then on, as with TCP.
func (n *Network) SetMTU(name string, bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.host(name).mtu = bytes
}

// tooLarge reports whether a write of this size exceeds the MTU of either host.
func (c *conn) tooLarge(bytes int) bool {
	drops := func(h *host) bool { return h.mtu > 0 && bytes > h.mtu }
	return c.host != c.peer.host && (drops(c.host) || drops(c.peer.host))
}

// Heal restores all links to perfect quality, and removes all firewalls and MTU limits. It resets
// connections that were cut or stuck.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, h := range n.hosts {
		h.shielded, h.mtu = false, 0
	}
	for c := range n.conns {
		if c.stuck {
			c.abort()
		}
	}
	n.healExcept(nil)
	n.link = Link{}
	for _, p := range n.paths {
		p.link, p.dialErr = nil, nil
		p.relink()
	}
}

func (p *path) sever() {
	p.cut = true
	for _, s := range p.network.streamsOver(p) {
		s.dropInFlight()
	}
}

// healExcept restores all cut links that are not in but, and resets their connections.
func (n *Network) healExcept(but map[direction]bool) {
	for d, p := range n.paths {
		if !p.cut || but[d] {
			continue
		}
		p.cut = false
		for _, s := range n.streamsOver(p) {
			s.source.abort()
		}
	}
	n.wakeDials()
}
