package consensus

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// MaxToken is the maximum size in bytes of a snapshot token. The token is the only snapshot data
// that raft's transport carries. It refers to a state that was sent earlier; see [Snapshot].
const MaxToken = 64

// CheckRequest rejects malformed requests, which no leader of this version sends. They would make
// raft panic immediately, when the entry is committed, or at the next start. It rejects entries
// that are nil, not consecutive or of an unknown type, and configurations that fail to decode. It
// also rejects entries of a later term than the request, because a node with such an entry cannot
// restart.
func CheckRequest(request any) error {
	switch r := request.(type) {
	case *raft.AppendEntriesRequest:
		for i, l := range r.Entries {
			if l == nil || l.Index != r.PrevLogEntry+1+uint64(i) {
				return fmt.Errorf("malformed request: entry %d is not the one after %d", i, r.PrevLogEntry+uint64(i))
			}
			if l.Term > r.Term {
				return fmt.Errorf("malformed request: an entry of term %d in term %d", l.Term, r.Term)
			}
			if err := checkEntry(l); err != nil {
				return err
			}
		}
	case *raft.InstallSnapshotRequest:
		if r.SnapshotVersion != raft.SnapshotVersionMax {
			return fmt.Errorf("malformed request: snapshot version %d", r.SnapshotVersion)
		}
		if r.Size < 1 || r.Size > MaxToken {
			return fmt.Errorf("malformed request: a token of %d bytes", r.Size)
		}
		return checkConfiguration(r.Configuration)
	}
	return nil
}

// checkEntry rejects an entry of an unknown type, or with a configuration that fails to decode.
func checkEntry(l *raft.Log) error {
	switch l.Type {
	case raft.LogCommand, raft.LogNoop, raft.LogBarrier:
		return nil
	case raft.LogConfiguration:
		return checkConfiguration(l.Data)
	}
	return fmt.Errorf("malformed request: entry %d is of type %d", l.Index, l.Type)
}

func checkConfiguration(data []byte) error {
	if _, err := DecodeConfiguration(data); err != nil {
		return fmt.Errorf("malformed request: %w", err)
	}
	return nil
}

// DecodeConfiguration is raft.DecodeConfiguration, but returns an error instead of panicking.
func DecodeConfiguration(data []byte) (c raft.Configuration, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("membership: %v", p)
		}
	}()
	return raft.DecodeConfiguration(data), nil
}
