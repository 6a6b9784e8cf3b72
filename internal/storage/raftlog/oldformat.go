package raftlog

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// oldFormatChecksum returns an entry's checksum in the format of commit 12eff52, whose entries had
// no other Extensions. offline.Upgrade reads such entries, and leaves trailing no-op and barrier
// entries in the log.
func oldFormatChecksum(l *raft.Log) uint32 {
	head := binary.BigEndian.AppendUint64(nil, l.Index)
	head = binary.BigEndian.AppendUint64(head, l.Term)
	return crc32.Update(crc32.Checksum(append(head, byte(l.Type)), castagnoli), castagnoli, l.Data)
}
