package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"time"
)

// process is the parent's handle of a child process. It is not safe for concurrent use. The caller
// must finally call kill, even if the process was already stopped or killed.
type process struct {
	command *exec.Cmd
	stdin   io.WriteCloser
	begun   time.Time
	lines   chan line // closed after the process has exited and err is set
	err     error
	exited  bool // set by kill
}

// line is a line of output, with the time of its arrival.
type line struct {
	text string
	at   time.Time
}

// startMember starts this program as a member. It does not wait until the member serves.
func startMember(o memberOptions) (*process, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	return startProcess(program, o.args())
}

func startProcess(program string, args []string) (p *process, err error) {
	p = &process{command: exec.Command(program, args...), lines: make(chan line, 2)}
	p.command.Stderr = os.Stderr
	if p.stdin, err = p.command.StdinPipe(); err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	stdout, err := p.command.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	p.begun = time.Now()
	if err := p.command.Start(); err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	go p.listen(stdout)
	return p, nil
}

func (p *process) listen(stdout io.Reader) {
	in := bufio.NewScanner(stdout)
	for in.Scan() {
		p.lines <- line{in.Text(), time.Now()}
	}
	p.err = p.command.Wait()
	close(p.lines)
}

// next waits for the next line of output.
func (p *process) next() (line, error) {
	select {
	case l, ok := <-p.lines:
		if !ok {
			return l, p.exitError()
		}
		return l, nil
	case <-time.After(memberTimeout):
		return line{}, fmt.Errorf("the process has not answered for %v", memberTimeout)
	}
}

func (p *process) exitError() error {
	return fmt.Errorf("the process has exited: %w", errors.Join(io.ErrUnexpectedEOF, p.err))
}

// awaitStage waits until the process reports a startup stage, and returns the time since the exec.
func (p *process) awaitStage(stage string) (time.Duration, error) {
	l, err := p.next()
	if err == nil && l.text != stage {
		err = fmt.Errorf("the process says %q", l.text)
	}
	if err != nil {
		return 0, fmt.Errorf("wait until a process is %s: %w", stage, err)
	}
	return l.at.Sub(p.begun), nil
}

// pollStage reports whether the process has reported a startup stage since the last call. It does
// not wait, and skips earlier stages.
func (p *process) pollStage(stage string) (bool, error) {
	for {
		select {
		case l, ok := <-p.lines:
			if !ok {
				return false, p.exitError()
			}
			if l.text == stage {
				return true, nil
			}
		default:
			return false, nil
		}
	}
}

// awaitServing waits for both startup stages of a member, and returns the time to each.
func (p *process) awaitServing() (local, linearizable time.Duration, err error) {
	if local, err = p.awaitStage("local"); err == nil {
		linearizable, err = p.awaitStage("linearizable")
	}
	return local, linearizable, err
}

func (p *process) ask(command string) (string, error) {
	if _, err := fmt.Fprintln(p.stdin, command); err != nil {
		return "", fmt.Errorf("send %s: %w", command, err)
	}
	l, err := p.next()
	if err != nil {
		return "", fmt.Errorf("send %s: %w", command, err)
	}
	return l.text, nil
}

// askJSON sends a command with an argument in JSON, and decodes the reply into result.
func (p *process) askJSON(verb string, argument, result any) error {
	encoded, err := json.Marshal(argument)
	if err != nil {
		return err
	}
	answer, err := p.ask(verb + " " + string(encoded))
	if err == nil && json.Unmarshal([]byte(answer), result) != nil {
		err = fmt.Errorf("command %s failed: %s", verb, answer)
	}
	return err
}

// exec sends a command, and returns its duration in seconds, as measured by the member.
func (p *process) exec(command string) (float64, error) {
	answer, err := p.ask(command)
	if err != nil {
		return 0, err
	}
	seconds, err := strconv.ParseFloat(answer, 64)
	if err != nil {
		return 0, fmt.Errorf("member command %s failed: %s", command, answer)
	}
	return seconds, nil
}

func (p *process) leads() (bool, error) {
	answer, err := p.ask("leads")
	return answer == "true", err
}

func (p *process) use() (procUse, error) { return useOf(p.command.Process.Pid) }

func (p *process) resetPeak() error { return resetPeak(p.command.Process.Pid) }

// kill kills the process with SIGKILL, and waits until it has exited.
func (p *process) kill() {
	_ = p.command.Process.Kill() // fails if the process has already exited
	for range p.lines {
		continue
	}
	p.exited = true
}

// stop shuts the process down gracefully, and kills it if that fails.
func (p *process) stop() error {
	defer p.kill()
	if _, err := fmt.Fprintln(p.stdin, "stop"); err != nil {
		return fmt.Errorf("stop a process: %w", err)
	}
	for {
		_, err := p.next()
		switch {
		case err == nil:
		case errors.Is(err, io.ErrUnexpectedEOF) && p.err == nil:
			return nil
		default:
			return fmt.Errorf("stop a process: %w", err)
		}
	}
}
