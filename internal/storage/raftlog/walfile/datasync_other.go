//go:build !linux

package walfile

import "os"

func suitsDataSync(*os.File) bool { return false }

type dataOnly struct{ *os.File }
