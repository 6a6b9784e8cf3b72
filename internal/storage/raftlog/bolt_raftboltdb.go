//go:build !(riscv64 || loong64 || mips || mipsle || mips64 || mips64le || wasm)

package raftlog

import (
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

func openBoltFile(path string, options *bbolt.Options) (boltFile, error) {
	return raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options, NoSync: options.NoSync})
}
