// Package freeport finds free TCP ports for local servers that stop and restart.
package freeport

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// Find uses the ports from firstPort up to endPort, exclusive. They lie below the default ephemeral
// ports of Linux (from 32768), macOS and Windows (from 49152). Otherwise an outgoing connection
// could take a server's port while the server is down.
const firstPort, endPort = 12000, 32768

var (
	mu sync.Mutex
	// reservations contains the UDP sockets that reserve the returned ports until the process
	// exits. A UDP socket does not block the TCP port of the same number, but makes Find skip that
	// port in every process on this machine.
	reservations []net.PacketConn
)

// Find returns n TCP ports that were free on 127.0.0.1 at the time of the call. While this process
// runs, no other call of Find returns these ports, even in another process.
func Find(n int) ([]int, error) {
	var ports []int
	for tries := 0; len(ports) < n; tries++ {
		port := firstPort + rand.IntN(endPort-firstPort)
		// Skip a port that is in use, but give up after as many tries as the range has ports.
		switch err := reserve(port); {
		case err == nil:
			ports = append(ports, port)
		case !errors.Is(err, syscall.EADDRINUSE) || tries == endPort-firstPort:
			return nil, fmt.Errorf("find a free port: %w", err)
		}
	}
	return ports, nil
}

// reserve checks that a TCP port is free, and reserves it with a UDP socket; see reservations.
// It binds only loopback, since any other address makes the firewall of macOS raise a dialog.
func reserve(port int) error {
	address := fmt.Sprintf("127.0.0.1:%d", port)
	holder, err := net.ListenPacket("udp4", address)
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp4", address)
	if err == nil {
		err = l.Close()
	}
	if err != nil {
		return errors.Join(err, holder.Close())
	}
	mu.Lock()
	defer mu.Unlock()
	reservations = append(reservations, holder)
	return nil
}

// Addresses returns n multiaddrs on loopback, see [Find].
func Addresses(n int) ([]string, error) {
	ports, err := Find(n)
	addresses := make([]string, len(ports))
	for i, port := range ports {
		addresses[i] = fmt.Sprintf("/ip4/127.0.0.1/tcp/%d", port)
	}
	return addresses, err
}
