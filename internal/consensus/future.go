package consensus

import (
	"reflect"

	"github.com/hashicorp/raft"
)

// wait returns the error of one of raft's futures, or [raft.ErrRaftShutdown] after [Raft.Mute].
//
// A muted raft never resolves its open futures, not even when it is shut down. Their waiters would
// leak, and keep the whole node in memory. A future's Error also returns when its field ShutdownCh is
// closed, but raft sets that only in its internal futures. The field is exported and its type is not,
// hence the reflection. Only Error reads it.
func (r *Raft) wait(f raft.Future) error {
	if v := reflect.Indirect(reflect.ValueOf(f)); v.Kind() == reflect.Struct {
		muted := reflect.ValueOf(r.muted)
		if field := v.FieldByName("ShutdownCh"); field.CanSet() && field.Type() == muted.Type() {
			field.Set(muted)
		}
	}
	return f.Error()
}
