package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

// Each system runs in its own process, so that its heap and goroutines do not affect other systems.
// The parent sends each request as a line of JSON, and the child replies with a line of JSON.

// hostOptions configure the process of one system.
type hostOptions struct {
	System  string
	Dir     string
	Data    dataset
	Profile string // file for a CPU profile, or empty
}

// args returns the arguments that start this program as the process of a system.
func (o hostOptions) args() []string {
	encoded, _ := json.Marshal(o) // plain fields cannot fail
	return []string{"contest", string(encoded)}
}

// host opens the system that args describe, serves the parent's requests, and closes it.
func host(args []string) (err error) {
	var o hostOptions
	if len(args) != 1 || json.Unmarshal([]byte(args[0]), &o) != nil {
		return errors.New("only the benchmark itself starts this command; see -help")
	}
	s, err := systemNamed(o.System)
	if err != nil {
		return err
	}

	c := &cluster{}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := s.open(o.Dir, c); err != nil {
		return fmt.Errorf("open %s: %w", s.name, err)
	}
	return serveSubject(o, c)
}

type request struct {
	Method string // a method of subject
	Case   benchCase
	Slice  time.Duration
}

type reply struct {
	Error       string
	Unsupported bool
	Measurement measurement
}

// serveSubject stores the keys, prints "ready", and serves the parent's requests until "stop" or
// EOF on standard input.
func serveSubject(o hostOptions, c *cluster) error {
	if err := o.Data.store(c); err != nil {
		return err
	}

	stop, err := startProfile(o.Profile)
	if err != nil {
		return err
	}
	defer stop()

	fmt.Println("ready")
	r := &runner{cluster: c, dir: o.Dir, keys: o.Data.Keys}
	defer r.release()
	in, out := bufio.NewScanner(os.Stdin), json.NewEncoder(os.Stdout)
	for in.Scan() && in.Text() != "stop" {
		if err := out.Encode(dispatch(r, in.Bytes())); err != nil {
			return err
		}
	}
	return in.Err()
}

func dispatch(c subject, line []byte) (r reply) {
	var q request
	err := json.Unmarshal(line, &q)
	switch {
	case err != nil:
	case q.Method == "begin":
		err = c.begin(q.Case, q.Slice)
	case q.Method == "slice":
		err = c.slice()
	case q.Method == "end":
		r.Measurement, err = c.end()
	default:
		err = fmt.Errorf("unknown method %q", q.Method)
	}
	if err != nil {
		r.Error, r.Unsupported = err.Error(), err == errUnsupported
	}
	return r
}

// remote is the parent's proxy for a subject in a child process.
type remote struct{ *process }

func (r remote) call(q request) (measurement, error) {
	encoded, err := json.Marshal(q)
	if err != nil {
		return measurement{}, err
	}
	line, err := r.ask(string(encoded))
	if err != nil {
		return measurement{}, err
	}

	var answer reply
	switch err := json.Unmarshal([]byte(line), &answer); {
	case err != nil:
		return measurement{}, fmt.Errorf("decode the reply %q: %w", line, err)
	case answer.Unsupported:
		return measurement{}, errUnsupported
	case answer.Error != "":
		return measurement{}, errors.New(answer.Error)
	}
	return answer.Measurement, nil
}

func (r remote) begin(c benchCase, slice time.Duration) error {
	_, err := r.call(request{Method: "begin", Case: c, Slice: slice})
	return err
}

func (r remote) slice() error {
	_, err := r.call(request{Method: "slice"})
	return err
}

func (r remote) end() (measurement, error) { return r.call(request{Method: "end"}) }
