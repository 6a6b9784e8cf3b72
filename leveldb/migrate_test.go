package leveldb

import "testing"

// The next migration step depends on the reports of the initial members, and on which machine
// imports.
func TestNextStep(t *testing.T) {
	const a, b, c = "a", "b", "c"
	initial := []string{a, b, c}
	with, without := machineReport{Data: true}, machineReport{}

	tests := []struct {
		name  string
		known migrationState
		self  string
		want  step
	}{
		{"nobody has spoken", migrationState{}, a, stepWait},
		{"one is missing", migrationState{machines: map[string]machineReport{a: with, b: without}}, a, stepWait},
		{"nobody has data", migrationState{
			machines: map[string]machineReport{a: without, b: without, c: without},
		}, b, stepCreate},
		{"the cluster alone has data", migrationState{
			machines:    map[string]machineReport{a: without, b: without, c: without},
			hasUserKeys: true,
		}, b, stepCreate},
		{"this one has data", migrationState{
			machines: map[string]machineReport{a: with, b: without, c: without},
		}, a, stepImport},
		{"another one has data", migrationState{
			machines: map[string]machineReport{a: with, b: without, c: without},
		}, b, stepWait},
		{"two have data", migrationState{
			machines: map[string]machineReport{a: with, b: without, c: with},
		}, b, stepConflict},
		{"a machine and the cluster have data", migrationState{
			machines:    map[string]machineReport{a: with, b: without, c: without},
			hasUserKeys: true,
		}, a, stepConflict},
		{"this one copies", migrationState{origin: &origin{Machine: a}}, a, stepImport},
		{"another one copies", migrationState{origin: &origin{Machine: a}}, c, stepWait},
		{"everything is there", migrationState{origin: &origin{Machine: a, Done: true}}, c, stepUse},
		{"a machine outside the list has data", migrationState{
			machines: map[string]machineReport{a: without, b: without, c: without, "d": with},
		}, a, stepWait},
		{"nodes that no program runs have keys", migrationState{
			machines:    map[string]machineReport{a: without},
			hasUserKeys: true,
		}, a, stepCreate},
		{"a machine that joins uses what is there", migrationState{origin: &origin{Done: true}}, "d", stepUse},
	}

	for _, test := range tests {
		if got := test.known.nextStep(test.self, initial); got != test.want {
			t.Errorf("%s: step %d, want %d", test.name, got, test.want)
		}
	}
}
