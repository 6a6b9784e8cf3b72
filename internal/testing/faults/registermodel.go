package faults

import (
	"fmt"
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

// registerAction is the type of an operation on a key.
type registerAction int

const (
	writeRegister registerAction = iota
	readRegister
	swapRegister // write if the key has the expected value
	hasRegister  // read whether the key exists
)

// registerInput and registerOutput describe an operation on one key. The value "" stands for an
// absent key, so writing "" models a deletion. No value is written twice, so a condition on a
// version is equivalent to a condition on its value.
type registerInput struct {
	action registerAction
	key    int
	expect string // expected value of a swap
	value  string // value to write
}

type registerOutput struct {
	value   string // value returned by a read
	present bool   // result of hasRegister
	swapped bool
	unknown bool // the outcome of the swap is unknown
}

// registerModel models a key: a read returns the last written value.
var registerModel = porcupine.Model{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[int][]porcupine.Operation{}
		for _, op := range ops {
			key := op.Input.(registerInput).key
			byKey[key] = append(byKey[key], op)
		}
		return slices.Collect(maps.Values(byKey))
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		in, out, value := input.(registerInput), output.(registerOutput), state.(string)
		switch {
		case in.action == readRegister:
			return out.value == value, value
		case in.action == hasRegister:
			return out.present == (value != ""), value
		case in.action == writeRegister:
			return true, in.value
		case !out.unknown && out.swapped != (in.expect == value):
			return false, value
		case in.expect == value:
			return true, in.value
		}
		return true, value
	},
	DescribeOperation: func(input, output any) string {
		in, out := input.(registerInput), output.(registerOutput)
		switch in.action {
		case readRegister:
			return fmt.Sprintf("get %d → %q", in.key, out.value)
		case hasRegister:
			return fmt.Sprintf("has %d → %t", in.key, out.present)
		case writeRegister:
			return fmt.Sprintf("put %d %q", in.key, in.value)
		}
		return fmt.Sprintf("swap %d %q for %q → %t", in.key, in.value, in.expect, out.swapped)
	},
}
