package skiff

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// Bounds for option values. The maximums are fixed, because every node must accept the largest
// message that any other node can send.
const (
	maxBatchSizeLimit = 32 << 20
	maxReadSetLimit   = 32 << 20
	minClientMemory   = 16 << 20
	minTimeout        = 10 * time.Millisecond
	minViewTimeout    = 3 * client.RenewView // three keep-alive intervals of a client's read view
)

// maxHeartbeatTimeout refuses a HeartbeatTimeout of "never", with which no leader would be elected.
const maxHeartbeatTimeout = math.MaxInt64 / 2

// validate checks the options and canonicalizes their addresses. Defaults must already be filled
// in.
func (o *Options) validate() error {
	for _, check := range []func() error{
		o.validateStorage, o.validateAddresses, o.validateTimes, o.validateSizes, o.TLS.validate, o.Placement.validate,
	} {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

func (o *Options) validateStorage() error {
	switch {
	case o.Dir == "" && !o.InMemory:
		return &OptionError{"Dir", "is empty; name a data directory, or set InMemory"}
	case o.Dir != "" && o.InMemory:
		return &OptionError{"InMemory", "cannot be combined with Dir; set only one of them"}
	case o.BlockCache < 0:
		return &OptionError{"BlockCache", "is negative; set a size in bytes, or 0 for the default"}
	case o.LogStore != "" && o.LogStore != LogStoreBolt && o.LogStore != LogStoreWAL:
		return &OptionError{"LogStore", fmt.Sprintf("%q is not one of %q, %q", o.LogStore, LogStoreBolt, LogStoreWAL)}
	}

	s := o.StateOptions
	switch {
	case s == nil:
		return nil
	case s.Comparer != nil:
		return &OptionError{"StateOptions.Comparer", "must be nil; keys are ordered by their bytes"}
	case s.ErrorIfExist:
		return &OptionError{"StateOptions.ErrorIfExist", "must be false"}
	case s.ErrorIfMissing:
		return &OptionError{"StateOptions.ErrorIfMissing", "must be false"}
	case s.ReadOnly:
		return &OptionError{"StateOptions.ReadOnly", "must be false"}
	case s.NoSync:
		return &OptionError{"StateOptions.NoSync", "must be false; tables have to be on disk before the log is truncated"}
	}
	return nil
}

// validateAddresses canonicalizes Listen, Peers, Join and MovedFrom. It also checks the other
// options that concern membership: discovery, Nonvoter and the node's location.
func (o *Options) validateAddresses() error {
	if err := canonicalList("Listen", &o.Listen, canonicalListen); err != nil {
		return err
	}
	if err := canonicalList("Peers", &o.Peers, address.Canonical); err != nil {
		return err
	}
	if err := canonicalList("Join", &o.Join, address.Canonical); err != nil {
		return err
	}

	if err := o.validateJoining(); err != nil {
		return err
	}
	if err := o.validateLocation(); err != nil {
		return err
	}

	if o.MovedFrom != "" {
		canonical, err := address.Canonical(o.MovedFrom)
		if err != nil {
			return &OptionError{"MovedFrom", err.Error()}
		}
		o.MovedFrom = canonical
	}
	return nil
}

// validateJoining checks the options that say how a new node becomes a member.
func (o *Options) validateJoining() error {
	if len(o.Peers) > 0 && o.AwaitJoin {
		return &OptionError{"Peers",
			"bootstraps a new cluster, and cannot be combined with AwaitJoin; set only one of them"}
	}
	if err := o.validateDiscovery(); err != nil {
		return err
	}
	if o.Nonvoter && len(o.Join) == 0 && o.Discover == nil {
		return &OptionError{"Nonvoter", "needs Join; for a node with AwaitJoin, add it with AsNonvoter instead"}
	}
	return nil
}

// maxTagBytes is the maximum total size of the tags in bytes. Every status reply of the node includes
// them.
const maxTagBytes = 4 << 10

// validateLocation checks Region, Zone and Tags.
func (o *Options) validateLocation() error {
	for _, name := range []string{o.Region, o.Zone} {
		if len(name) > 64 || strings.ContainsAny(name, "/, \t\n") {
			return &OptionError{"Region or Zone",
				fmt.Sprintf("%.100q is longer than 64 bytes, or has a slash, comma or space", name)}
		}
	}

	size := 0
	for name, value := range o.Tags {
		size += len(name) + len(value)
		if name == "" {
			return &OptionError{"Tags", "must not have an empty name"}
		}
	}
	if size > maxTagBytes {
		return &OptionError{"Tags", fmt.Sprintf("have %d bytes; the limit is %d", size, maxTagBytes)}
	}
	return nil
}

// canonicalList canonicalizes a list of addresses, and drops empty items. A duplicate is an error,
// because another address is probably missing. A list with only empty items is also an error: a
// node that is meant to have peers must not bootstrap a single-node cluster.
func canonicalList(field string, list *[]string, parse func(string) (string, error)) error {
	all := make([]string, 0, len(*list))
	for i, a := range *list {
		if a == "" {
			continue
		}
		c, err := parse(a)
		switch {
		case err != nil:
			return &OptionError{fmt.Sprintf("%s[%d]", field, i), err.Error()}
		case slices.Contains(all, c):
			return &OptionError{fmt.Sprintf("%s[%d]", field, i), "is listed twice: " + c}
		}
		all = append(all, c)
	}

	if len(all) == 0 && len(*list) > 0 {
		return &OptionError{field, "has only empty items; name an address, or leave the list out"}
	}
	*list = all
	return nil
}

// canonicalListen canonicalizes a listen address. Unlike address.Canonical, it accepts addresses
// that cannot be dialed, such as wildcards.
func canonicalListen(a string) (string, error) {
	m, err := address.Parse(a)
	if err != nil {
		return "", err
	}
	if _, group := address.SplitGroup(m.String()); group != "" {
		return "", fmt.Errorf("%q includes a group, but all groups share the listener; remove the group name", a)
	}
	return m.String(), nil
}

func (o *Options) validateTimes() error {
	if o.HeartbeatTimeout > maxHeartbeatTimeout {
		return &OptionError{"HeartbeatTimeout",
			fmt.Sprintf("%v is too long: an election starts only after this time", o.HeartbeatTimeout)}
	}
	for _, t := range []struct {
		field string
		value time.Duration
	}{
		{"HeartbeatTimeout", o.HeartbeatTimeout}, {"ElectionTimeout", o.ElectionTimeout},
		{"LeaderLease", o.LeaderLease}, {"RPCTimeout", o.RPCTimeout},
		{"RequestTimeout", o.RequestTimeout}, {"SnapshotInterval", o.SnapshotInterval},
		{"InactivityTimeout", o.InactivityTimeout},
	} {
		if t.value < minTimeout {
			return &OptionError{t.field, fmt.Sprintf("%v is below %v", t.value, minTimeout)}
		}
	}

	switch {
	case o.ViewTimeout < minViewTimeout:
		return &OptionError{"ViewTimeout", fmt.Sprintf("%v is below %v", o.ViewTimeout, minViewTimeout)}
	case o.ElectionTimeout < o.HeartbeatTimeout:
		return &OptionError{"ElectionTimeout",
			fmt.Sprintf("%v is below HeartbeatTimeout, %v", o.ElectionTimeout, o.HeartbeatTimeout)}
	case o.LeaderLease > o.HeartbeatTimeout:
		return &OptionError{"LeaderLease",
			fmt.Sprintf("%v is above HeartbeatTimeout, %v", o.LeaderLease, o.HeartbeatTimeout)}
	case o.RetryWait < time.Millisecond:
		return &OptionError{"RetryWait", fmt.Sprintf("%v is below 1ms", o.RetryWait)}
	case o.ScrubInterval > 0 && o.ScrubInterval < time.Second:
		return &OptionError{"ScrubInterval", fmt.Sprintf("%v is below 1s", o.ScrubInterval)}
	case o.RetryCount < 0:
		return &OptionError{"RetryCount", fmt.Sprintf("%d is negative", o.RetryCount)}
	}
	return nil
}

func (o *Options) validateSizes() error {
	for _, s := range []struct {
		field      string
		value, max int
	}{
		{"MaxAppendEntries", o.MaxAppendEntries, 1024},
		{"MaxBatchSize", o.MaxBatchSize, maxBatchSizeLimit},
		{"MaxValueSize", o.MaxValueSize, o.MaxBatchSize},
		{"MaxKeySize", o.MaxKeySize, o.MaxBatchSize},
		{"MaxReadSet", o.MaxReadSet, maxReadSetLimit},
		{"TransferChunkSize", o.TransferChunkSize, 16 << 20},
	} {
		if s.value >= 1 && s.value <= s.max {
			continue
		}
		reason := fmt.Sprintf("%d is not between 1 and %d", s.value, s.max)
		if fitsBatch := s.field == "MaxValueSize" || s.field == "MaxKeySize"; fitsBatch && s.value > s.max {
			return &OptionError{s.field,
				fmt.Sprintf("%s; raise MaxBatchSize too, to at most %d", reason, maxBatchSizeLimit)}
		}
		return &OptionError{s.field, reason}
	}

	switch {
	case o.ReadyVoters < 0:
		return &OptionError{"ReadyVoters", fmt.Sprintf("%d is negative", o.ReadyVoters)}
	case o.MaxClients < 1:
		return &OptionError{"MaxClients", fmt.Sprintf("%d is not positive", o.MaxClients)}
	case o.ClientMemory < minClientMemory:
		return &OptionError{"ClientMemory", fmt.Sprintf("%d is below %d", o.ClientMemory, minClientMemory)}
	case o.SnapshotBytes < 1:
		return &OptionError{"SnapshotBytes", fmt.Sprintf("%d is not positive", o.SnapshotBytes)}
	case o.TransferRate < snapshot.MinRate:
		return &OptionError{"TransferRate", fmt.Sprintf("%d is below %d", o.TransferRate, snapshot.MinRate)}
	case o.TrailingBytes < 1:
		return &OptionError{"TrailingBytes", fmt.Sprintf("%d is not positive", o.TrailingBytes)}
	}
	return nil
}
