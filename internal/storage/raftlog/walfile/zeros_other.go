//go:build !linux

package walfile

import "os"

func overwritesInPlace(*os.File) bool { return false }

type dataOnly struct{ *os.File }
