package repair

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// maxRepairs is the maximum number of repairs per day. More frequent corruption indicates a failing
// disk, and each repair costs another member a full export.
const maxRepairs = 3

// Allowed returns nil if the state store in a data directory may be repaired now, and otherwise the
// reason.
func Allowed(id datadir.Identity) error {
	switch {
	case id.ClusterID == "":
		return errors.New("the node has not joined a cluster yet")
	case id.Gone == datadir.Left, id.Gone == datadir.Removed: // Gone says why its membership ended
		return errors.New("the node is no longer a member")
	case id.Diverged > 0: // it has applied an entry that the cluster does not have
		return errors.New("the node has diverged from its cluster")
	case len(recentRepairs(id)) >= maxRepairs:
		return fmt.Errorf("it was repaired %d times within a day; replace the disk", maxRepairs)
	}
	return nil
}

// recentRepairs returns the Unix times in id.Repairs that are within 24 hours of now, in either
// direction. So times in the future expire too if the clock was set back.
func recentRepairs(id datadir.Identity) (recent []string) {
	for entry := range strings.FieldsSeq(id.Repairs) {
		if at, err := strconv.ParseInt(entry, 10, 64); err == nil && time.Since(time.Unix(at, 0)).Abs() < 24*time.Hour {
			recent = append(recent, entry)
		}
	}
	return recent
}

// recordRepair records a repair that has just succeeded, and clears the record of the corruption.
func recordRepair(id *datadir.Identity) {
	repairTimes := append(recentRepairs(*id), strconv.FormatInt(time.Now().Unix(), 10))
	id.Repairs = strings.Join(repairTimes, " ")
	id.DamagedState, id.Damage = "", ""
}
