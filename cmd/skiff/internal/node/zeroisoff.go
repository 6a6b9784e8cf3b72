package node

import "time"

// zeroIsOff is the value of a duration flag for an option in which zero means the default, and a
// negative value means off. On the command line, 0 means off too.
type zeroIsOff struct{ option *time.Duration }

func (zeroIsOff) Type() string { return "duration" }

func (v zeroIsOff) String() string { return max(*v.option, 0).String() }

func (v zeroIsOff) Set(text string) error {
	d, err := time.ParseDuration(text)
	if err != nil {
		return err
	}

	if d == 0 {
		d = -1
	}
	*v.option = d
	return nil
}
