package skiff

import (
	"testing"
	"time"
)

func TestDefaultTrailingTime(t *testing.T) {
	for name, test := range map[string]struct {
		options Options
		want    time.Duration
	}{
		"a disk":           {options: Options{Dir: "data"}, want: 2 * time.Hour},
		"in memory":        {options: Options{InMemory: true}},
		"a Network":        {options: Options{Dir: "data", Network: new(Network)}},
		"own TrailingLogs": {options: Options{Dir: "data", Storage: Storage{TrailingLogs: 10}}},
		"negative":         {options: Options{Dir: "data", Storage: Storage{TrailingTime: -1}}},
		"own": {
			options: Options{InMemory: true, Storage: Storage{TrailingTime: time.Hour}},
			want:    time.Hour,
		},
	} {
		o := test.options.withDefaults("/ip4/127.0.0.1/tcp/1")
		if got := o.retention().Time; got != test.want {
			t.Errorf("%s: the log keeps %v, want %v", name, got, test.want)
		}
	}
}
