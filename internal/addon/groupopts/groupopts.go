// Package groupopts derives the options of each Raft group's node from the options of the machine,
// whose groups share one port.
package groupopts

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// defaultPort is the default port of a machine's address, as in [skiff.NewNetwork].
const defaultPort = "9163"

// Check returns the canonical address of a machine, and a copy of its options in which MovedFrom,
// Peers and Join are canonical. It fails if an address names a single group or a unix socket.
func Check(addr string, o skiff.Options) (string, skiff.Options, error) {
	addr, err := canonical(addr)
	if err == nil && o.MovedFrom != "" {
		o.MovedFrom, err = canonical(o.MovedFrom)
	}

	o.Listen, o.Tags = slices.Clone(o.Listen), maps.Clone(o.Tags)
	for _, list := range []*[]string{&o.Peers, &o.Join} {
		*list = slices.Clone(*list)
		for i := 0; i < len(*list) && err == nil; i++ {
			(*list)[i], err = canonical((*list)[i])
		}
	}
	return addr, o, err
}

// canonical returns the canonical address of a machine, with the default port if it has none.
func canonical(text string) (string, error) {
	c, err := address.Canonical(address.WithPort(text, defaultPort))
	if err != nil {
		return "", err
	}

	machine, group := address.SplitGroup(c)
	switch {
	case group != "":
		return "", fmt.Errorf("%s is the address of one group; name the machine: %s", text, address.Short(machine))
	case strings.HasPrefix(machine, "/unix/"):
		return "", fmt.Errorf("%s is a unix socket, which groups cannot share; name HOST:PORT", text)
	}
	return machine, nil
}

// Machine returns the canonical address of the machine in an address, which may name a group or omit
// the default port. It returns any other text unchanged.
func Machine(text string) string {
	c, err := address.Canonical(address.WithPort(text, defaultPort))
	if err != nil {
		return text
	}

	machine, _ := address.SplitGroup(c)
	return machine
}

// CheckName returns an error unless name is valid for a group and for its subdirectory.
func CheckName(name string) error {
	if datadir.IsIdentityFile(name) { // CheckDir would fail on it at the next start
		return fmt.Errorf("%q is not the name of a group: it is reserved for a file of a data directory", name)
	}
	return address.CheckGroup(name)
}

// ErrOneNode means that a directory is the data directory of a single node, and cannot be the
// parent directory for groups.
var ErrOneNode = errors.New("has the data of one node")

// CheckDir returns ErrOneNode if dir is the data directory of a single node. That node's data would
// be ignored, and the groups would start empty.
func CheckDir(dir string) error {
	id, err := datadir.ReadIdentity(dir)
	if errors.Is(err, datadir.ErrNone) {
		return nil
	}
	if err == nil {
		err = fmt.Errorf("%s %w, %s; name a directory for the folders of all groups",
			dir, ErrOneNode, address.Short(id.Address))
	}
	return err
}

// Network returns the options of the port that the nodes share.
func Network(o skiff.Options) skiff.NetworkOptions {
	return skiff.NetworkOptions{
		Listen:       o.Listen,
		TLS:          o.TLS,
		Insecure:     o.Insecure,
		Transport:    o.Transport,
		Logger:       o.Logger,
		MaxClients:   o.MaxClients,
		ClientMemory: o.ClientMemory,
	}
}

// Group returns the options of a group's node. Its data is in a subdirectory of o.Dir.
func Group(o skiff.Options, network *skiff.Network, group string) skiff.Options {
	inGroup := func(machines []string) (all []string) {
		for _, m := range machines {
			all = append(all, address.WithGroup(m, group))
		}
		return all
	}

	o.Network = network
	// The shared Network has these options, so they must be empty for a node that uses it.
	o.Listen = nil
	o.TLS = nil
	o.Insecure = false
	o.Transport = nil
	o.MaxClients = 0
	o.ClientMemory = 0

	o.Peers = inGroup(o.Peers)
	o.Join = inGroup(o.Join)
	if o.MovedFrom != "" {
		o.MovedFrom = address.WithGroup(o.MovedFrom, group)
	}
	if o.Dir != "" {
		o.Dir = filepath.Join(o.Dir, group)
	}
	return o
}
