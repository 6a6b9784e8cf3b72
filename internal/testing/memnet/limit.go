package memnet

// OnWrite calls fn before each write, on the writing goroutine. fn may cut links, which blocks this
// write too.
func (n *Network) OnWrite(fn func(from, to string, bytes int)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.onWrite = fn
}

// callOnWrite calls the OnWrite hook. It releases the lock during the call.
func (n *Network) callOnWrite(p *path, bytes int) {
	if fn := n.onWrite; fn != nil {
		n.mu.Unlock()
		defer n.mu.Lock()
		fn(p.from, p.to, bytes)
	}
}

// Limit resets each connection on which one host writes more than max bytes to another without a
// reply in between. It simulates a link on which longer messages time out, but without the wait.
func (n *Network) Limit(from, to string, max int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.path(from, to)
	p.limited, p.limit = true, max
}

// Exceeded returns how many connections were reset because of a Limit.
func (n *Network) Exceeded() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.exceeded
}

// exceeds counts a write, and reports whether it exceeds the link's limit.
func (c *conn) exceeds(bytes int) bool {
	c.peer.unanswered = 0
	c.unanswered += bytes
	p := c.out.path
	if !p.limited || c.unanswered <= p.limit {
		return false
	}
	c.network.exceeded++
	return true
}

// SetBuffers limits the number of unread bytes per connection. Linux lets socket buffers grow to
// several MiB. On a low-bandwidth link, all buffered data is sent before later data on other
// connections.
func (n *Network) SetBuffers(bytes int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.buffers = bytes
}
