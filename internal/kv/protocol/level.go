package protocol

import (
	"errors"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// DecodeLevel decodes the result of a MethodLevel request. It returns 0 for a node of 0.19.0, which
// lacks the method, and says so only in the text of its error.
func DecodeLevel(reply []byte, callErr error) (level uint64, err error) {
	remote, answered := errors.AsType[*wire.RemoteError](callErr)
	switch {
	case answered && remote.Message == Unknown(MethodLevel).Error():
		return 0, nil
	case callErr != nil:
		return 0, callErr
	}

	err = msgpackutil.Unmarshal(reply, &level)
	return level, err
}
