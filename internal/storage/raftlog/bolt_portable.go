//go:build riscv64 || loong64 || mips || mipsle || mips64 || mips64le

package raftlog

import (
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/storage/raftlog/portablebolt"
)

func openBoltFile(path string, options *bbolt.Options) (boltFile, error) {
	return portablebolt.Open(path, options)
}
