package netlab

import (
	"errors"
	"fmt"
)

// cutRules are the nftables rules that drop packets from the hosts in the set "from", and to the
// hosts in the set "to". Both sets start empty. Both ends of a link drop packets, so that a
// partition also applies to both connections through a proxy.
const cutRules = `
table inet cuts {
	set from { type ipv4_addr; }
	set to { type ipv4_addr; }
	chain mtu { type filter hook output priority 0; }
	chain input { type filter hook input priority 0; ip saddr @from drop; }
	chain output { type filter hook output priority 0; ip daddr @to drop; }
}`

// Cut drops all packets from one host to another, until [Lab.Heal]. Open connections are not reset.
func (l *Lab) Cut(from, to *Host) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return errors.Join(from.drop("to", to), to.drop("from", from))
}

// LimitPackets silently drops a host's outgoing packets larger than the given size, like a switch
// port whose MTU is too small, until [Lab.Heal].
func (l *Lab) LimitPackets(h *Host, bytes int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return h.nft(fmt.Sprintf("add rule inet cuts mtu meta length > %d drop", bytes))
}

// drop adds another host to a set. It does not change the rules of the machine itself; the other
// end drops the packets.
func (h *Host) drop(set string, other *Host) error {
	if h.number == Outside {
		return nil
	}
	return h.nft(fmt.Sprintf("add element inet cuts %s { %s, %s }", set, other.IP(), other.Alias()))
}

// Unplug disconnects the host's network interface, until [Lab.Heal].
func (l *Lab) Unplug(h *Host) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return ip("-n " + h.namespace + " link set eth0 down")
}

// Heal restores all links.
func (l *Lab) Heal() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	var errs []error
	for _, h := range l.hosts[Outside+1:] {
		errs = append(errs,
			h.nft("flush set inet cuts from; flush set inet cuts to; flush chain inet cuts mtu"),
			ip("-n "+h.namespace+" link set eth0 up"))
	}
	return errors.Join(errs...)
}
